package auth

import (
	"net/netip"
	"slices"
	"testing"

	"github.com/trivium-mq/trivium/kernel"
)

func roleSource() *source {
	own := `^dev\.{username}\.`
	return &source{
		tenants: map[string]bool{"/": true, "shop": true, "bank": true}, users: map[string]bool{"anna": true},
		permissions: map[[2]string]*kernel.Permission{{"/", "anna"}: {Read: ".*"}},
		revocations: map[string]*kernel.Revocation{},
		roles: map[string]*kernel.Role{
			"device": {Rules: []kernel.Rule{{
				Tenant: "*", Write: `^amq\.topic$`, Read: `^(amq\.topic|{username}-in|{client_id}-in)$`,
				Topics: []kernel.TopicRule{{Exchange: kernel.ExchangeTopic, Write: own, Read: own}},
			}}},
			"jobs": {Rules: []kernel.Rule{{Tenant: "/", Write: "^jobs$", Read: "^jobs$"}}},
			"ops":  {Tags: []string{"administrator", "monitoring"}},
		},
	}
}

func external(name string, allow Allowed, claims Claims) kernel.Identity {
	link := Link{Name: "idp", Allow: allow}
	return kernel.Identity{User: kernel.ExternalUser("idp", name), Tenant: "/", Grant: link.Grant(&claims, netip.Addr{})}
}

var allowAll = Allowed{Tenants: []string{"*"}, Roles: []string{"*"}, Tags: []string{"*"}}

func TestVariablesOfRolesAreLiteral(t *testing.T) {
	d := NewDirectory(roleSource())
	for _, value := range []string{".*", "+", "#", "*", "d1|", "d.", "(d1)", "{client_id}", "d1/cmd"} {
		r := d.RightsOf(external(value, allowAll, Claims{Roles: []string{"device"}}), value)
		if !r.May(kernel.Read, value+"-in") || r.May(kernel.Read, "d1-in") {
			t.Errorf("%q: want read on its own queue and not on that of d1", value)
		}
		for _, name := range []string{"dev/d1/cmd/x", "dev/+/cmd", "dev/#"} {
			if r.MayName(kernel.Read, name) {
				t.Errorf("%q may subscribe to %s, want a refusal", value, name)
			}
		}
		if r.MayKey(kernel.Read, kernel.ExchangeTopic, "dev.*.cmd") || r.MayKey(kernel.Read, kernel.ExchangeTopic, "dev.#.cmd") {
			t.Errorf("%q may bind with a wildcard, want a refusal", value)
		}
	}
}

func TestUnrelatedRoleLiftsNoTopicRestriction(t *testing.T) {
	r := NewDirectory(roleSource()).RightsOf(external("d1", allowAll, Claims{Roles: []string{"device", "jobs"}}), "")
	if !r.May(kernel.Write, "jobs") || !r.MayName(kernel.Write, "dev/d1/x") {
		t.Error("want the permissions of both roles")
	}
	if r.MayName(kernel.Write, "dev/d2/x") {
		t.Error("d1 may publish as d2, want a refusal")
	}
}

func TestKeysOfOneRuleDoNotApplyToAnotherExchange(t *testing.T) {
	rule := func(exchange, key string) kernel.Rule {
		return kernel.Rule{Tenant: "/", Write: exchange, Topics: []kernel.TopicRule{{Exchange: kernel.AnyExchange, Write: key}}}
	}
	r := NewDirectory(roleSource()).RightsOf(external("u", allowAll, Claims{Rules: []kernel.Rule{rule("^a$", "^x$"), rule("^b$", "^y$")}}), "")
	if !r.MayKey(kernel.Write, "a", "x") || !r.MayKey(kernel.Write, "b", "y") || r.MayKey(kernel.Write, "a", "y") {
		t.Error("want key x only at exchange a, and y only at b")
	}
}

func TestLinkGrantsOnlyWhatIsAllowed(t *testing.T) {
	d := NewDirectory(roleSource())
	id := external("u", Allowed{Tenants: []string{"/", "s*p"}, Roles: []string{"dev*", "ops"}, Tags: []string{"m*"}}, Claims{
		Roles: []string{"device", "jobs", "ops"}, Tags: []string{"administrator", "management"}, Rules: []kernel.Rule{{Tenant: "bank", Read: ".*"}},
	})
	for _, id := range []kernel.Identity{id, ParseSubject(Subject(id), "/")} {
		if got := d.Tags(id); !slices.Equal(got, []string{"management", "monitoring"}) {
			t.Errorf("tags = %v, want management and monitoring", got)
		}
		if d.RightsOf(id, "").May(kernel.Read, "jobs") {
			t.Error("role jobs applies, want it ignored")
		}
		for tenant, want := range map[string]bool{"/": true, "shop": true, "bank": false} {
			id.Tenant = tenant
			if got := d.MayEnter(id); got != want {
				t.Errorf("may enter %s = %v, want %v", tenant, got, want)
			}
		}
	}
	if d.MayEnter(external("anna", Allowed{}, Claims{Roles: []string{"device"}})) {
		t.Error("a link without allowed tenants grants access, want none")
	}
}

func TestGrantStaysRevokedAfterRestore(t *testing.T) {
	src := roleSource()
	d := NewDirectory(src)
	old := external("u", allowAll, Claims{Roles: []string{"jobs", "ops"}})
	src.revocations[old.User] = &kernel.Revocation{Revision: 7, Lifted: true}
	if d.StoredRights(Subject(old), "/", "") != nil || len(d.Tags(old)) > 0 {
		t.Error("a grant from before the revocation has permissions or tags, want none")
	}
	old.Grant.Generation = 7
	if d.StoredRights(Subject(old), "/", "") == nil {
		t.Error("a grant from after the restore has no permissions, want those of its role")
	}
}
