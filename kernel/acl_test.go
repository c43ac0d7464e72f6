package kernel

import (
	"maps"
	"strings"
	"testing"

	"pgregory.net/rapid"
)

func TestMatchingFindsExactlyTheACLsOfAName(t *testing.T) {
	name := rapid.StringOfN(rapid.SampledFrom([]rune("*ab!")), 1, 4, -1)
	resource := rapid.SampledFrom([]ResourceType{ResourceTopic, ResourceGroup, ResourceTransactionalID})
	acl := rapid.Custom(func(t *rapid.T) ACL {
		return ACL{
			Deny:      rapid.Bool().Draw(t, "deny"),
			Resource:  resource.Draw(t, "resource"),
			Operation: OpRead,
			Name:      name.Draw(t, "name"),
			Prefix:    rapid.Bool().Draw(t, "prefix"),
		}
	})

	rapid.Check(t, func(t *rapid.T) {
		list := rapid.SliceOfN(acl, 0, 200).Draw(t, "ACLs")
		kind, target := resource.Draw(t, "resource"), name.Draw(t, "target")
		want := map[ACL]bool{}
		for _, a := range list {
			literal := !a.Prefix && (a.Name == target || a.Name == AnyName)
			if a.Resource == kind && (literal || (a.Prefix && strings.HasPrefix(target, a.Name))) {
				want[a] = true
			}
		}

		got := map[ACL]bool{}
		for a := range NewACLs(list...).Matching(kind, target) {
			got[*a] = true
		}
		if !maps.Equal(got, want) {
			t.Fatalf("ACLs of %s %q: got %v, want %v", kind, target, got, want)
		}
	})
}
