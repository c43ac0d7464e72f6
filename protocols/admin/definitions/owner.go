package definitions

import (
	"cmp"
	"fmt"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/access"
	"github.com/trivium-mq/trivium/protocols/admin/api"
)

// DescribeKept returns the KeptPermissions of an owner, or nil if the owner is not orphaned and so uses its user's
// current permissions.
func DescribeKept(owner kernel.Owner) api.KeptPermissions {
	if !owner.Orphaned() {
		return nil
	}
	return describeRules(access.KeptRules(owner))
}

func describeRules(rules []kernel.Rule) []api.RolePermission {
	return DescribeRole(&kernel.Role{Rules: rules}).Permissions
}

func parseRules(rules []api.RolePermission) ([]kernel.Rule, error) {
	role, err := ParseRole((&api.RoleDefinition{Name: "kept", Permissions: rules}))
	return role.Rules, err
}

// Ownership says whose rules limit a binding, a queue's dead letters or a policy. It is empty for the operator.
// RabbitMQ ignores its fields.
type Ownership struct {
	User     string              `json:"user,omitempty"`
	Orphaned api.Bool            `json:"orphaned,omitempty"` // the user was deleted
	Kept     api.KeptPermissions `json:"kept_permissions,omitempty"`
	Grant    *Grant              `json:"grant,omitempty"`   // only for an external identity
	ByRule   api.Bool            `json:"by_rule,omitempty"` // only an MQTT rule has allowed the object
}

// Grant is what the authenticator of an external identity has verified; see kernel.Grant.
type Grant struct {
	Tenants     []string             `json:"tenants"`
	Roles       []string             `json:"roles,omitempty"`
	Permissions []api.RolePermission `json:"permissions,omitempty"`
	Delegated   bool                 `json:"delegated,omitempty"`
}

// DescribeOwnership returns the Ownership of an object.
func DescribeOwnership(dir *access.Directory, owner kernel.Owner, byRule bool) Ownership {
	o := Ownership{User: owner.User(), Orphaned: api.Bool(owner.Orphaned()), Kept: DescribeKept(owner), ByRule: api.Bool(byRule)}
	id := access.ParseSubject(owner.Subject(), "")
	if g := id.Grant; g != nil && !owner.Orphaned() {
		o.Grant = &Grant{Tenants: orEmpty(g.Tenants), Roles: g.Roles, Permissions: describeRules(g.Rules), Delegated: g.Delegated}
		if dir.Revoked(id) { // the export does not have a revocation that was lifted
			o.Grant.Tenants = []string{}
		}
	}
	return o
}

// parseOwnership returns the owner of a binding, a queue or a policy, which is zero if o names none. It warns of a user
// who will not exist. Apply makes such an owner an orphan; see departureOf.
func (p *Plan) parseOwnership(kind, vhost, name string, o *Ownership) (kernel.Owner, error) {
	if o.User == "" {
		return kernel.Owner{}, nil
	}
	if err := kernel.CheckName("user", o.User); err != nil {
		return kernel.Owner{}, err
	}

	switch {
	case kernel.IsExternal(o.User):
		g := cmp.Or(o.Grant, &Grant{})
		rules, err := parseRules(g.Permissions)
		grant := &kernel.Grant{Tenants: g.Tenants, Roles: g.Roles, Rules: rules, Delegated: g.Delegated}
		return access.OwnerOf(kernel.Identity{User: o.User, Grant: grant}), err
	case bool(o.Orphaned) || len(o.Kept) > 0:
		rules, err := parseRules(o.Kept)
		return access.Orphan(o.User, rules), err
	case !p.hasUser(o.User):
		p.warn(kind, vhost, name, fmt.Sprintf("its owner '%s' does not exist, so it is imported as orphaned", o.User))
	}
	return kernel.NewOwner(o.User), nil
}

// hasUser reports whether a local user will exist.
func (p *Plan) hasUser(name string) bool {
	_, exists := p.b.View.State().User(name)
	_, isPlanned := p.after.View.State().User(name)
	return exists || isPlanned
}

// departureOf returns an access.Departure that turns owner into an orphan if its user will not exist, and otherwise
// leaves owner unchanged. Call it after the rules of the file have been applied, because a name may have denials even
// without a user.
func (p *Plan) departureOf(owner kernel.Owner) *access.Departure {
	user := owner.User()
	return p.b.View.Directory().Departure(user, user != "" && !p.hasUser(user))
}

// transferOwner checks the user of an imported exchange log, route or shovel, and returns its owner. An orphan's user
// need not exist. An object that names no user keeps its stored owner, or belongs to the operator if there is none.
func (p *Plan) transferOwner(vhost string, o Ownership, stored kernel.Owner) (kernel.Owner, error) {
	switch {
	case o.User == "":
		return cmp.Or(stored, kernel.Unrestricted), nil
	case len(o.Kept) > 0:
		rules, err := parseRules(o.Kept)
		return access.KeptOwner(o.User, rules), cmp.Or(p.needVHost(vhost), kernel.CheckName("user", o.User), err)
	case bool(o.Orphaned):
		return access.Orphan(o.User, nil), cmp.Or(p.needVHost(vhost), kernel.CheckName("user", o.User))
	}
	return kernel.NewOwner(o.User), p.checkGrant(o.User, vhost)
}
