package admin

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/trivium-mq/trivium/kernel/rules/fieldtable"
	"github.com/trivium-mq/trivium/protocols/admin/api"
)

func TestLenientJSONTypes(t *testing.T) {
	var f api.Bool
	for text, want := range map[string]bool{`true`: true, `"true"`: true, `false`: false, `"false"`: false, `null`: false} {
		if err := json.Unmarshal([]byte(text), &f); err != nil || bool(f) != want {
			t.Errorf("%s: %v %v", text, f, err)
		}
	}

	for _, text := range []string{`1`, `"yes"`, `{}`} {
		if json.Unmarshal([]byte(text), &f) == nil {
			t.Errorf("%s was accepted as a boolean", text)
		}
	}

	var o fieldtable.Object
	if err := json.Unmarshal([]byte(`{"a":1,"b":1.5,"c":[2,{"d":9007199254740993}],"e":"x","f":1e400}`), &o); err != nil {
		t.Fatal(err)
	}
	want := `fieldtable.Object{"a":1, "b":1.5, "c":[]interface {}{2, map[string]interface {}{"d":9007199254740993}}, "e":"x", "f":"1e400"}`
	if got := fmt.Sprintf("%#v", o); got != want {
		t.Errorf("%s\nwant\n%s", got, want)
	}

	var tags api.Tags
	for text, want := range map[string]string{`"a, b,,"`: "a b", `["a","b"]`: "a b", `""`: "", `[]`: ""} {
		if err := json.Unmarshal([]byte(text), &tags); err != nil || strings.Join(tags, " ") != want {
			t.Errorf("%s: %q %v", text, tags, err)
		}
	}
}
