package access

import (
	"testing"

	"github.com/trivium-mq/trivium/kernel"
)

func roleSource() *source {
	own := `^dev\.{username}\.`
	return &source{
		tenants:     map[string]bool{"/": true, "shop": true, "bank": true},
		users:       map[string]bool{"anna": true},
		permissions: map[[2]string]*kernel.Permission{{"/", "anna"}: {Read: ".*"}},
		revocations: map[string]*kernel.Revocation{},
		roles: map[string]*kernel.Role{
			"device": {Rules: []kernel.Rule{{
				Tenant: "*",
				Write:  `^amq\.topic$`,
				Read:   `^(amq\.topic|{username}-in|{client_id}-in)$`,
				Topics: []kernel.TopicRule{{Exchange: kernel.ExchangeTopic, Write: own, Read: own}},
			}}},
			"jobs": {Rules: []kernel.Rule{{Tenant: "/", Write: "^jobs$", Read: "^jobs$"}}},
			"ops":  {Tags: []string{"administrator", "monitoring"}},
		},
	}
}

func external(name string, grant kernel.Grant) kernel.Identity {
	grant.Tenants, grant.RoleTags = []string{"*"}, []string{"*"}
	return kernel.Identity{User: kernel.ExternalUser("idp", name), Tenant: "/", Grant: &grant}
}

func TestVariablesOfRolesAreLiteral(t *testing.T) {
	d := NewDirectory(roleSource(), nil)
	for _, value := range []string{".*", "+", "#", "*", "d1|", "d.", "(d1)", "{client_id}", "d1/cmd"} {
		r := d.RightsOf(external(value, kernel.Grant{Roles: []string{"device"}}), value)
		if !r.may(kernel.Read, value+"-in") || r.may(kernel.Read, "d1-in") {
			t.Errorf("%q: want read on its own queue and not on that of d1", value)
		}

		for _, name := range []string{"dev/d1/cmd/x", "dev/+/cmd", "dev/#"} {
			if r.mayName(kernel.Read, name) {
				t.Errorf("%q may subscribe to %s, want a refusal", value, name)
			}
		}

		if r.mayKey(kernel.Read, kernel.ExchangeTopic, "dev.*.cmd") || r.mayKey(kernel.Read, kernel.ExchangeTopic, "dev.#.cmd") {
			t.Errorf("%q may bind with a wildcard, want a refusal", value)
		}
	}
}

func TestUnrelatedRoleLiftsNoTopicRestriction(t *testing.T) {
	r := NewDirectory(roleSource(), nil).RightsOf(external("d1", kernel.Grant{Roles: []string{"device", "jobs"}}), "")
	if !r.may(kernel.Write, "jobs") || !r.mayName(kernel.Write, "dev/d1/x") {
		t.Error("want the permissions of both roles")
	}
	if r.mayName(kernel.Write, "dev/d2/x") {
		t.Error("d1 may publish as d2, want a refusal")
	}
}

func TestKeysOfOneRuleDoNotApplyToAnotherExchange(t *testing.T) {
	rule := func(exchange, key string) kernel.Rule {
		return kernel.Rule{Tenant: "/", Write: exchange, Topics: []kernel.TopicRule{{Exchange: kernel.AnyExchange, Write: key}}}
	}
	r := NewDirectory(roleSource(),
		nil).RightsOf(external("u", kernel.Grant{Rules: []kernel.Rule{rule("^a$", "^x$"), rule("^b$", "^y$")}}), "")
	if !r.mayKey(kernel.Write, "a", "x") || !r.mayKey(kernel.Write, "b", "y") || r.mayKey(kernel.Write, "a", "y") {
		t.Error("want key x only at exchange a, and y only at b")
	}
}

func TestGrantStaysRevokedAfterRestore(t *testing.T) {
	src := roleSource()
	d := NewDirectory(src, nil)

	old := external("u", kernel.Grant{Roles: []string{"jobs", "ops"}})
	src.revocations[old.User] = &kernel.Revocation{Revision: 7, Lifted: true}
	if d.OwnerRights(OwnerOf(old), "/", "") != nil || len(d.Tags(old)) > 0 {
		t.Error("a grant from before the revocation has permissions or tags, want none")
	}

	old.Grant.Generation = 7
	if d.OwnerRights(OwnerOf(old), "/", "") == nil {
		t.Error("a grant from after the restore has no permissions, want those of its role")
	}
}
