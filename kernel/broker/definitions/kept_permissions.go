package definitions

import (
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/auth"
)

// KeptPermissions are the permissions that an exchange log, a route or a shovel has kept from the
// administrator who set it. A definitions file has them only if they differ from that user's current
// ones, as after the user was deleted.
type KeptPermissions []Rule

// DescribeKept returns the KeptPermissions of an object that acts in some tenants.
func DescribeKept(dir *auth.Directory, user, subject string, tenants ...string) KeptPermissions {
	if subject == "" || subject == dir.KeptSubject(user, tenants...) {
		return nil
	}
	return DescribeRole(&kernel.Role{Rules: auth.RulesOfSubject(subject)}).Permissions
}

// ownerSubject checks the user of an imported object, and returns the auth.Subject of its kept
// permissions, or "" if it has none. With them, the user need not exist.
func (p *Plan) ownerSubject(user, vhost string, kept KeptPermissions) (string, error) {
	if user == "" {
		return "", nil
	}
	if len(kept) == 0 {
		return "", p.checkGrant(user, vhost)
	}

	if err := p.needVHost(vhost); err != nil {
		return "", err
	}
	role, err := (&Role{Name: "kept", Permissions: kept}).Parse()
	return auth.SubjectWithRules(user, role.Rules), err
}
