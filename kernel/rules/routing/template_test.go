package routing

import (
	"strings"
	"testing"

	"github.com/trivium-mq/trivium/kernel"
)

func TestTemplateKeepsValuesInTheirLevel(t *testing.T) {
	const refused = ""
	for _, c := range []struct {
		mqtt                bool
		template, key, want string
	}{
		{true, "dev/{key}/cmd", "d1", "dev/d1/cmd"},
		{true, "dev/{key}/cmd", "d1.x*", "dev/d1.x*/cmd"},
		{true, "{header.site}/{key}", "$d", "last/$d"},
		{true, "dev/{key...}", "a/b", "dev/a/b"},
		{true, "dev/{key}/cmd", "a/b", refused},
		{true, "dev/{key}/cmd", "+", refused},
		{true, "dev/{key...}", "a/#", refused},
		{true, "dev/{key}/cmd", "", refused},
		{true, "dev/{key}/cmd", "a\x00", refused},
		{true, "dev/{key}/cmd", "\xff", refused},
		{true, "dev/{key}/cmd", "\uffff", refused},
		{true, "{key...}", "$SYS/broker", refused},
		{true, "$sparkplug/certificates/{key...}", "spBv1.0/a", "$sparkplug/certificates/spBv1.0/a"},
		{true, "$SYS/broker/connection/{key}/state", "a", "$SYS/broker/connection/a/state"},
		{true, "dev/{header.missing}", "d1", refused},
		{true, "dev/{key}", strings.Repeat("x", 65532), refused},
		{false, "dev.{key}.cmd", "d1", "dev.d1.cmd"},
		{false, "{key...}", "order.created", "order.created"},
		{false, "dev.{key}.cmd", "a.b", refused},
		{false, "dev.{key}.cmd", "a/b", refused},
		{false, "dev.{key...}", "*", refused},
		{false, "dev.{key...}", "a/b", refused},
		{false, "spBv1.0/{key...}", "a/b", "spBv1.0/a/b"},
		{false, "dev.{key}", strings.Repeat("x", 252), refused},
	} {
		template, err := ParseTemplate(c.template, c.mqtt)
		if err != nil {
			t.Fatalf("ParseTemplate(%q): %v", c.template, err)
		}
		headers := []kernel.Header{{Key: "site", Value: []byte("first")}, {Key: "site", Value: []byte("last")}}
		got, err := template.Expand(nil, &kernel.Record{Key: []byte(c.key), Headers: headers})

		if (err != nil) != (c.want == refused) || err == nil && string(got) != c.want {
			t.Errorf("%s with key %.20q: got %.20q, %v; want %q", c.template, c.key, got, err, c.want)
		}
	}
}

func TestInvalidTemplates(t *testing.T) {
	for _, text := range []string{
		"", "dev/+/{key}", "dev/#", "$SYS/{key}", "dev/{key", "dev/key}", "{}", "{value}", "{header.}", "a\x00",
		"${key}", "$S{key}/a", "$share/g/{key}", "$queue/{key}", "$SYS/broker/connection/{key}", "$delayed/soon/{key}", "$delayed/5/$a",
	} {
		if _, err := ParseTemplate(text, true); err == nil {
			t.Errorf("ParseTemplate(%q) succeeded, want an error", text)
		}
	}
}

func TestFilterOfATemplateMatchesAllItsAddresses(t *testing.T) {
	for _, c := range []struct {
		template string
		mqtt     bool
		want     string
	}{
		{"dev/{key}/cmd", true, "dev/+/cmd"},
		{"dev/a{header.x/y}/cmd.v1", true, "dev/+/cmd.v1"},
		{"dev/a{key...}/cmd", true, "dev/#"},
		{"dev.{key}.cmd", false, "dev/+/cmd"},
		{"dev.a/{key}", false, "dev.a/+"},
	} {
		template, err := ParseTemplate(c.template, c.mqtt)
		if err != nil {
			t.Fatal(err)
		}
		if got := template.Filter(); got != c.want {
			t.Errorf("the filter of %s: got %s, want %s", c.template, got, c.want)
		}
	}
}
