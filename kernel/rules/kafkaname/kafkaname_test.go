package kafkaname

import (
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/trivium-mq/trivium/kernel"
)

func TestKafkaName(t *testing.T) {
	for _, c := range []struct{ name, want string }{
		{"orders", "orders"}, {"a.b_c-D9", "a.b_c-D9"}, {"sensors/1", "sensors_x2F1"},
		{"tax_xml", "tax_xml"}, {"a_x2F", "a_x5Fx2F"}, {"_x5Fx", "_x5Fx"}, {"é", "_xC3_xA9"},
		{".", "_x2E"}, {"..", "_x2E."}, {"...", "..."}, {"__/", "___x2F"}, {" ", "_x20"},
	} {
		got, ok := FromTopic(c.name)
		if got != c.want || !ok {
			t.Errorf("FromTopic(%q) = %q, %v, want %q", c.name, got, ok, c.want)
		}
	}
	if _, ok := FromTopic(strings.Repeat("a", 250)); ok {
		t.Error("a name of 250 bytes is not hidden")
	}
	if _, ok := FromTopic(strings.Repeat("/", 63)); ok {
		t.Error("a name of 63 escapes is not hidden")
	}
}

func TestTopicName(t *testing.T) {
	for k, want := range map[string]string{
		"orders":                 "orders",
		"sensors_x2F1":           "sensors/1",
		"tax_xml":                "tax_xml",
		"a_x5Fx2F":               "a_x2F",
		"a_x5Fxb":                "a_x5Fxb",
		"a_x64":                  "a_x64",
		"_x2f":                   "_x2f",
		"builds_x86_64":          "builds_x86_64",
		"a_x00":                  "a_x00",
		"a/b":                    "",
		".":                      "",
		"":                       "",
		strings.Repeat("a", 250): "",
	} {
		if got, ok := ToTopic(k); got != want || ok != (want != "") {
			t.Errorf("ToTopic(%q) = %q, %v, want %q", k, got, ok, want)
		}
	}
}

func TestEveryLegalNameIsItsOwnTopic(t *testing.T) {
	part := rapid.SampledFrom([]string{
		"_", "x", "_x2F", "_x5F", "x2F", "x5F", "_x64", "_x86", "_x00", "_x2E", "_xC3", "_xA9", "_x24share_x2F", "a.",
	})
	rapid.Check(t, func(t *rapid.T) {
		k := strings.Join(rapid.SliceOfN(part, 1, 8).Draw(t, "parts"), "")
		name, _ := ToTopic(k)
		if err := kernel.CheckNewTopicName(name); err != nil {
			t.Fatalf("%q stands for %q, which cannot be created: %v", k, name, err)
		}
		if listed, ok := FromTopic(name); listed != k || !ok {
			t.Fatalf("%q stands for %q, which is listed as %q, %v", k, name, listed, ok)
		}
	})
}

// Every listed name maps back to its own topic.
func TestNamesRoundTrip(t *testing.T) {
	part := rapid.SampledFrom([]string{"_", "x", "_x", "_x2F", "2F", "5F", "A", "/", ".", "é", "\x00", "-"})
	rapid.Check(t, func(t *rapid.T) {
		name := strings.Join(rapid.SliceOfN(part, 1, 30).Draw(t, "parts"), "")
		if rapid.Bool().Draw(t, "any") {
			name = string(rapid.SliceOfN(rapid.Byte(), 1, 100).Draw(t, "bytes"))
		}
		k, ok := FromTopic(name)
		if !ok {
			if len(k) <= MaxLength && kernel.CheckNewTopicName(name) == nil {
				t.Fatalf("%q is hidden, want it listed as %q", name, k)
			}
			return
		}

		if back, ok := ToTopic(k); back != name || !ok {
			t.Fatalf("%q is shown as %q, which reads %q, %v", name, k, back, ok)
		}
	})
}
