package match

import (
	"strings"
	"testing"
)

func TestTopicKeysAreExplained(t *testing.T) {
	for _, c := range []struct{ key, matches, warning string }{
		{"home/+/temperature", "such as 'home/x/temperature'", ""},
		{"home.*.temperature", "topics 'home/+/temperature'", ""},
		{"spBv1.0/#", "such as 'spBv1.0/y/z'", ""},
		{"#", "such as 'y/z'", ""},
		{"a.b", "only the MQTT topic 'a/b'", ""},
		{"home/*/temperature", "nothing", "mean 'home/+/temperature'"},
		{"home.+.temperature", "nothing", "mean 'home/+/temperature'"},
		{"home/#/temperature", "nothing", "whole level"},
		{"home/kitchen.*", "nothing", "whole level"},
		{"sensor*", "nothing", "whole level"},
	} {
		got := ExplainTopicKey(c.key)
		if !strings.Contains(got.Matches, c.matches) ||
			!strings.Contains(got.Warning, c.warning) || (got.Warning == "") != (c.warning == "") {
			t.Errorf("key %s: got %+v, want %q and the warning %q", c.key, got, c.matches, c.warning)
		}
	}
}
