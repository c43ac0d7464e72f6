package migration

import (
	"strings"
	"testing"

	"github.com/trivium-mq/trivium/kernel"
)

// parseACL reads "PRINCIPAL OPERATION RESOURCE NAME". A name that ends in a dot is a prefix.
func parseACL(text string, deny bool, host string) ACL {
	f := strings.Fields(text)
	return ACL{
		Principal: f[0],
		Host:      host,
		ACL: kernel.ACL{
			Deny:      deny,
			Operation: kernel.ParseOperation(f[1]),
			Resource:  kernel.ParseResourceType(f[2]),
			Name:      f[3],
			Prefix:    strings.HasSuffix(f[3], "."),
		},
	}
}

func TestLostDenialWithholdsTheAllowRulesThatItOverlaps(t *testing.T) {
	for _, c := range []struct {
		deny, allow string
		imported    bool
	}{
		{"User:a read topic x", "User:a read topic x", false},
		{"User:a read topic x", "User:* read topic x", false},
		{"User:* read topic x", "User:a all topic *", false},
		{"Group:g read topic x", "User:a read topic x", false},
		{"User:a all topic x.", "User:a write topic x.y", false},
		{"User:a read topic x.y.", "User:a read topic x.", false},
		{"User:a read topic *", "User:a read topic x.", false},
		{"User:a describe topic x", "User:a write topic x", false},
		{"User:a describe_configs topic x", "User:a alter_configs topic x", false},
		{"User:a read topic x", "User:b read topic x", true},
		{"User:a read topic x", "User:a write topic x", true},
		{"User:a read topic x", "User:a read group x", true},
		{"User:a read topic x", "User:a read topic x.", true},
		{"User:a read topic x.", "User:a read topic y.", true},
	} {
		p := new(tenantAccess).plan([]ACL{parseACL(c.allow, false, anyHost), parseACL(c.deny, true, "10.0.0.1")})
		rules, omitted := p.rules, p.omitted
		if got := len(rules) == 1; got != c.imported || len(rules)+len(omitted) != 2 {
			t.Errorf("allow %s, deny %s: got the rules %v and left out %q, want imported = %t",
				c.allow, c.deny, rules, omitted, c.imported)
		}
	}
}

func TestACLsOnUnrelatedTopicsAreLeftOut(t *testing.T) {
	acls := []ACL{
		parseACL("User:a read topic mine", false, anyHost),
		parseACL("User:a read topic *", false, anyHost),
		parseACL("User:a read topic pay.", false, anyHost),
		parseACL("User:a read topic pay.roll", false, anyHost),
		parseACL("User:a all cluster "+kernel.ClusterName, false, anyHost),
		parseACL("User:b write topic *", true, anyHost),
		parseACL("User:b write topic mine", false, anyHost),
	}

	here := tenantAccess{unrelated: []string{"pay.roll"}}
	if p := here.plan(acls); len(p.added) != 1 || aclOf(p.added[0]) != acls[0] {
		t.Errorf("the imported ACLs: got %v, want only %v", p.added, acls[0])
	}

	here.all = true
	if p := here.plan(acls); len(p.added) != len(acls) {
		t.Errorf("the imported ACLs with all: got %v, want %v", p.added, acls)
	}
}

func TestImportedAllowThatOverlapsALaterLostDenialIsAnObstacle(t *testing.T) {
	allow := parseACL("User:a read topic x", false, anyHost)
	first := new(tenantAccess).plan([]ACL{allow})
	here := tenantAccess{rules: first.added, imported: first.imported}
	p := here.plan([]ACL{allow, parseACL("User:a read topic x", true, "10.0.0.1")})
	if got, want := strings.Join(p.obstacles, "; "), "trivium rule remove a read topic x"; !strings.Contains(got, want) {
		t.Errorf("the obstacles: got %q, want %q among them", got, want)
	}
}
