package auth

import (
	"net/netip"
	"slices"
	"testing"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/access"
	"github.com/trivium-mq/trivium/metasvc/catalog"
)

func TestLinkGrantsOnlyWhatIsAllowed(t *testing.T) {
	state, _, err := new(catalog.State).Apply([]catalog.Op{
		catalog.PutTenant{Tenant: kernel.Tenant{Name: "/"}},
		catalog.PutTenant{Tenant: kernel.Tenant{Name: "shop"}},
		catalog.PutTenant{Tenant: kernel.Tenant{Name: "bank"}},
		catalog.PutRole{Role: kernel.Role{Name: "device", Rules: []kernel.Rule{{Tenant: "*", Write: `^amq\.topic$`}}}},
		catalog.PutRole{Role: kernel.Role{Name: "jobs", Rules: []kernel.Rule{{Tenant: "/", Read: "^jobs$"}}}},
		catalog.PutRole{Role: kernel.Role{Name: "ops", Tags: []string{"administrator", "monitoring"}}},
	})
	if err != nil {
		t.Fatal(err)
	}
	d := access.NewDirectory(state, nil)

	external := func(allow Allowed, claims Claims) kernel.Identity {
		link := Link{Name: "idp", Allow: allow}
		return kernel.Identity{User: kernel.ExternalUser("idp", "u"), Tenant: "/", Grant: link.Grant(&claims, netip.Addr{})}
	}

	id := external(Allowed{Tenants: []string{"/", "s*p"}, Roles: []string{"dev*", "ops"}, Tags: []string{"m*"}}, Claims{
		Roles: []string{"device", "jobs", "ops"},
		Tags: []string{"administrator",
			"management"},
		Rules: []kernel.Rule{{Tenant: "bank", Read: ".*"}},
	})

	for _, id := range []kernel.Identity{id, access.ParseSubject(access.Subject(id), "/")} {
		if got := d.Tags(id); !slices.Equal(got, []string{"management", "monitoring"}) {
			t.Errorf("tags = %v, want management and monitoring", got)
		}
		if checker := (access.Checker{Rights: d.RightsOf(id, "")}); checker.Operation(kernel.OpRead,
			access.KindQueue, "jobs").Allowed {
			t.Error("role jobs applies, want it ignored")
		}
		for tenant, want := range map[string]bool{"/": true, "shop": true, "bank": false} {
			id.Tenant = tenant
			if got := d.Enter(id, "").Allowed; got != want {
				t.Errorf("may enter %s = %v, want %v", tenant, got, want)
			}
		}
	}

	if d.Enter(external(Allowed{}, Claims{Roles: []string{"device"}}), "").Allowed {
		t.Error("a link without allowed tenants grants access, want none")
	}
}
