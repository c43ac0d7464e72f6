package mosquitto

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/access"
	"github.com/trivium-mq/trivium/metasvc/catalog"
)

// rightsOf translates the rules of user u, whose client ID is c.
func rightsOf(t rapid.TB, text string) (*ACL, *access.Rights) {
	acl, err := ParseACL(text)
	if err != nil {
		t.Fatal(err)
	}
	rules := Translate(acl.Users["u"], acl.Patterns)
	if err := access.CheckMQTTRules(rules); err != nil {
		t.Fatal(err)
	}
	state, _, err := new(catalog.State).Apply([]catalog.Op{
		catalog.PutTenant{Tenant: kernel.Tenant{Name: "/"}},
		catalog.PutUser{User: kernel.User{Name: "u"}},
		catalog.PutRuleSet{Set: kernel.RuleSet{Tenant: "/", User: "u", MQTT: append(rules, kernel.DenyOtherTopics)}},
	})
	if err != nil {
		t.Fatal(err)
	}
	return acl, access.NewDirectory(state, nil).MQTTRightsOf(kernel.Identity{User: "u", Tenant: "/"}, "c")
}

// matches implements section 4.7 of MQTT 5.
func matches(filter, name string) bool {
	if name[0] == '$' && (filter[0] == '#' || filter[0] == '+') {
		return false
	}
	want, got := strings.Split(filter, "/"), strings.Split(name, "/")
	for i, level := range want {
		if level == "#" {
			return true
		}
		if i == len(got) || level != "+" && level != got[i] {
			return false
		}
	}
	return len(want) == len(got)
}

// mosquittoAllows is the check of Mosquitto 2.0 for one message.
func mosquittoAllows(acl *ACL, access, name string) bool {
	for _, rules := range [][]Rule{acl.Users["u"], acl.Patterns} {
		for _, want := range []string{"deny", access} {
			for _, r := range rules {
				if r.Pattern {
					r.Filter = strings.ReplaceAll(r.Filter, "%", "")
				}
				if strings.Contains(r.Access, want) && matches(r.Filter, name) {
					return want != "deny"
				}
			}
		}
	}
	return false
}

func TestTranslationAllowsExactlyWhatTheACLDoes(t *testing.T) {
	levels := []string{"u", "c", "u.c", "*", "$s", "", "{username}"}
	var names, filters []string
	var extend func(prefix string, depth int)
	extend = func(prefix string, depth int) {
		for _, level := range append(levels, "+", "#") {
			if prefix+level != "" {
				filters = append(filters, prefix+level)
			}
			if depth > 1 && level != "#" {
				extend(prefix+level+"/", depth-1)
			}
		}
	}

	extend("", 3)
	names = slices.DeleteFunc(slices.Clone(filters), func(f string) bool { return strings.ContainsAny(f, "+#") })

	line := rapid.Custom(func(t *rapid.T) string {
		parts := rapid.SliceOfN(rapid.SampledFrom([]string{"+", "u", "%u", "%c", "u.c", "*", "$s", "{username}"}),
			0, 2).Draw(t, "levels")
		parts = append(parts, rapid.SampledFrom([]string{"#", "+", "c"}).Draw(t, "last"))
		return rapid.SampledFrom([]string{"topic ", "pattern "}).Draw(t, "kind") +
			rapid.SampledFrom([]string{"readwrite ", "deny ", "read ", "write "}).Draw(t, "access") + strings.Join(parts, "/")
	})

	rapid.Check(t, func(t *rapid.T) {
		text := "user u\n" + strings.Join(rapid.SliceOfN(line, 1, 6).Draw(t, "lines"), "\n")
		acl, rights := rightsOf(t, text)
		for _, name := range rapid.SliceOfN(rapid.SampledFrom(names), 100, 100).Draw(t, "names") {
			if got, want := rights.MQTT(kernel.Read, name).Allowed, mosquittoAllows(acl, "read", name); got != want {
				t.Fatalf("read %q: got %t, want %t", name, got, want)
			}
			if got, want := rights.MQTT(kernel.Write, name).Allowed, mosquittoAllows(acl, "write", name); got != want {
				t.Fatalf("write %q: got %t, want %t", name, got, want)
			}
		}

		for _, filter := range rapid.SliceOfN(rapid.SampledFrom(filters), 40, 40).Draw(t, "filters") {
			if !rights.MQTT(kernel.Read, filter).Allowed {
				continue
			}
			for _, name := range names {
				if matches(filter, name) && !mosquittoAllows(acl, "read", name) {
					t.Fatalf("filter %q is allowed and matches %q, want it refused", filter, name)
				}
			}
		}
	})
}

func TestFiltersWithinARuleAreAllowed(t *testing.T) {
	_, rights := rightsOf(t, "pattern read dev/%u/#\nuser u\ntopic #\ntopic deny $SYS/#\ntopic deny secret/+")
	for filter, want := range map[string]bool{
		"dev/u/#":    true,
		"a/+/b":      true,
		"+":          true,
		"secret/a/+": true,
		"#":          false,
		"+/a":        false,
		"secret/#":   false,
	} {
		if got := rights.MQTT(kernel.Read, filter).Allowed; got != want {
			t.Errorf("subscribe to %s: got %t, want %t", filter, got, want)
		}
	}
}

func TestLongACLWithDotsIsTranslatedCompletely(t *testing.T) {
	text := "user u\ntopic write spBv1.0/+/#\n"
	for i := range 600 {
		text += fmt.Sprintf("topic write a/%d/status\n", i)
	}
	_, rights := rightsOf(t, text)
	for name, want := range map[string]bool{
		"spBv1.0/10.0.0.5/x": true,
		"spBv1/0/x/y":        false,
		"a/599/status":       true,
		"a.599/status":       false,
	} {
		if got := rights.MQTT(kernel.Write, name).Allowed; got != want {
			t.Errorf("write %s: got %t, want %t", name, got, want)
		}
	}
}

func TestInvalidACLIsRefused(t *testing.T) {
	for _, text := range []string{"topic refuse a", "topic deny a/#/b", "topic deny a+", "topic", "user", "users anna"} {
		if _, err := ParseACL(text); err == nil {
			t.Errorf("ParseACL(%q): got no error, want one", text)
		}
	}
}
