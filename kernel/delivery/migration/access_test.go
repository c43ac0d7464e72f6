package migration

import (
	"strings"
	"testing"

	"github.com/trivium-mq/trivium/kernel"
)

// parseACL reads "PRINCIPAL OPERATION RESOURCE NAME". A name that ends in a dot is a prefix.
func parseACL(text string, deny bool, host string) ACL {
	f := strings.Fields(text)
	return ACL{Principal: f[0], Host: host, ACL: kernel.ACL{
		Deny: deny, Operation: kernel.ParseOperation(f[1]), Resource: kernel.ParseResourceType(f[2]), Name: f[3], Prefix: strings.HasSuffix(f[3], "."),
	}}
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
		rules, omitted := convertACLs([]ACL{parseACL(c.allow, false, anyHost), parseACL(c.deny, true, "10.0.0.1")})
		if got := len(rules) == 1; got != c.imported || len(rules)+len(omitted) != 2 {
			t.Errorf("allow %s, deny %s: got the rules %v and left out %q, want imported = %t", c.allow, c.deny, rules, omitted, c.imported)
		}
	}
}
