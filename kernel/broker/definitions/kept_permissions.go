package definitions

import (
	"cmp"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/access"
)

// KeptPermissions are the permissions that an exchange log, a route or a shovel has kept from an
// administrator who was deleted or disabled.
type KeptPermissions []Rule

// DescribeKept returns the KeptPermissions of an owner, or nil if it has its user's current ones.
func DescribeKept(owner kernel.Owner) KeptPermissions {
	if !owner.Kept() {
		return nil
	}
	return DescribeRole(&kernel.Role{Rules: access.KeptRules(owner)}).Permissions
}

// owner checks the user of an imported object, and returns its owner. With kept permissions, the user need not
// exist. An object that names no user is the operator's.
func (p *Plan) owner(user, vhost string, kept KeptPermissions) (kernel.Owner, error) {
	if user == "" {
		return kernel.Unrestricted, nil
	}
	if len(kept) == 0 {
		return kernel.NewOwner(user), p.checkGrant(user, vhost)
	}

	role, err := (&Role{Name: "kept", Permissions: kept}).Parse()
	return access.KeptOwner(user, role.Rules), cmp.Or(p.needVHost(vhost), kernel.CheckName("user", user), err)
}
