package access

import (
	"testing"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/metasvc/catalog"
)

// directoryWith returns a directory with the tenant "/", in which the administrator anna may do everything.
func directoryWith(t *testing.T, ops ...catalog.Op) *Directory {
	t.Helper()
	state, _, err := new(catalog.State).Apply(append([]catalog.Op{
		catalog.PutTenant{Tenant: kernel.Tenant{Name: "/"}},
		catalog.PutUser{User: kernel.User{Name: "anna", Tags: []string{kernel.TagAdministrator}}},
		catalog.PutPermission{Permission: kernel.Permission{Tenant: "/", User: "anna", Configure: ".*", Write: ".*", Read: ".*"}},
	}, ops...))
	if err != nil {
		t.Fatal(err)
	}
	return NewDirectory(state, nil)
}

func putACL(user string, acl kernel.ACL) catalog.Op {
	return catalog.PutRuleSet{Set: kernel.RuleSet{Tenant: "/", User: user, ACLs: kernel.NewACLs(acl)}}
}

func TestOnlyADenialOfReadingHidesTheContentOfTraces(t *testing.T) {
	for op, want := range map[kernel.Operation]bool{kernel.OpRead: false, kernel.OpAll: false, kernel.OpWrite: true} {
		d := directoryWith(t, putACL(kernel.AnyUser, kernel.ACL{
			Deny:      true,
			Resource:  kernel.ResourceTopic,
			Operation: op,
			Name:      "payroll",
		}))
		if got := d.Rights("anna", "/", "").MayReadAll(); got != want {
			t.Errorf("MayReadAll with a denial of %s: got %t, want %t", op, got, want)
		}
	}
}

func TestKeptOwnerHasEarlierAndLaterDenials(t *testing.T) {
	denial := putACL("anna", kernel.ACL{Deny: true, Resource: kernel.ResourceTopic, Operation: kernel.OpRead, Name: "payroll"})
	plain, denying := directoryWith(t), directoryWith(t, denial)
	kept := func(d *Directory) kernel.Owner {
		owner, _ := d.Keep(kernel.NewOwner("anna"), "/")
		return owner
	}

	for when, r := range map[string]*Rights{
		"earlier": plain.OwnerRights(kept(denying), "/", ""),
		"later":   denying.OwnerRights(kept(plain), "/", ""),
	} {
		if denied, other := r.may(kernel.Read, "payroll"), r.may(kernel.Read, "orders"); denied || !other {
			t.Errorf("reading with the %s denial: got %t for its queue and %t for another, want false and true",
				when, denied, other)
		}
	}
}

func TestExternalIdentityHasTheACLsOfItsNameOnlyInItsTenants(t *testing.T) {
	user := kernel.ExternalUser("oidc", "ben")
	d := directoryWith(t, putACL(user, kernel.ACL{Resource: kernel.ResourceTopic, Operation: kernel.OpRead, Name: "orders"}))
	for tenants, want := range map[string]bool{"*": true, "shop": false} {
		r := d.RightsOf(kernel.Identity{User: user, Tenant: "/", Grant: &kernel.Grant{Tenants: []string{tenants}}}, "")
		if got := r.Resource(kernel.OpRead, kernel.ResourceTopic, "orders").Allowed; got != want {
			t.Errorf("reading with an authenticator for the tenants %s: got %t, want %t", tenants, got, want)
		}
	}
}

func TestZeroOwnerMayDoNothing(t *testing.T) {
	d := directoryWith(t)
	for owner, want := range map[kernel.Owner]bool{
		{}:                         false,
		kernel.DecodeOwner("anna"): false,
		kernel.Unrestricted:        true,
		kernel.NewOwner("anna"):    true,
	} {
		reads, binds := d.OwnerRights(owner, "/", "").may(kernel.Read,
			"orders"), d.Author(owner, "/").Message("a/b", false).Allowed
		if reads != want || binds != want {
			t.Errorf("the owner %q: got %t for reading and %t for its binding, want %t", owner.Encode(), reads, binds, want)
		}
	}
}
