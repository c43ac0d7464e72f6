package kernel

import "testing"

func TestDifferentArgumentsGiveDifferentKeys(t *testing.T) {
	seen := map[string]any{}
	for _, v := range []any{nil, true, false, int64(1), 1.0, "1", []byte("1"), Raw("1")} {
		key := string(AppendArguments(nil, []Argument{{Name: "a", Value: v}}))
		if other, ok := seen[key]; ok {
			t.Errorf("%#v and %#v have the same key", v, other)
		}
		seen[key] = v
	}
}
