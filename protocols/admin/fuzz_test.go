package admin

import (
	"encoding/json"
	"testing"

	"github.com/trivium-mq/trivium/kernel/rules/fieldtable"
)

// FuzzPolicy checks that decoding a policy body never panics, and that accepted input
// survives a round trip.
func FuzzPolicy(f *testing.F) {
	for _, s := range []string{
		`{"pattern":"^a","definition":{"max-length":5},"priority":1,"apply-to":"queues"}`, `{"pattern":"(","definition":[]}`,
		`{"pattern":"","definition":{"a":{"b":[1,1.5,1e400,9223372036854775808,null]}},"priority":"7"}`,
		`{"definition":{"x":-0}}`, `[]`, `{`,
	} {
		f.Add([]byte(s))
	}
	f.Fuzz(func(t *testing.T, in []byte) {
		var o fieldtable.Object
		if json.Unmarshal(in, &o) != nil {
			return
		}
		once, err := json.Marshal(o)
		if err != nil {
			t.Fatalf("%v cannot be written: %v", o, err)
		}
		var again fieldtable.Object
		if err := json.Unmarshal(once, &again); err != nil {
			t.Fatalf("%s cannot be read: %v", once, err)
		}
		twice, err := json.Marshal(again)

		if err != nil || string(once) != string(twice) {
			t.Fatalf("%s, then %s, %v", once, twice, err)
		}
	})
}
