package definitions

import (
	"errors"
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/users"
)

var errLastAdministrator = errors.New("it would remove the last administrator; give a user with a password `tags: [administrator]`")

// keepAdministrator takes an administrator and its roles out of the plan of an import that would leave none. That is a
// problem with the file, except at a start, which an operator's change of the users must not fail.
func (p *Plan) keepAdministrator() {
	if len(p.users)+len(p.roles) == 0 {
		return
	}
	administrator, err := p.b.User(users.LostAdministrator(p.b.View.State(), p.after.View.State()))
	if err != nil {
		return
	}

	leaveOut := func(kind, name string, isAffected bool) bool {
		switch {
		case isAffected && p.b.AtStart:
			p.warn(kind, "", name, "it is skipped, because "+errLastAdministrator.Error())
		case isAffected:
			p.check(kind, "", name, errLastAdministrator)
		}
		return isAffected
	}
	p.users = slices.DeleteFunc(p.users, func(u users.UserSpec) bool {
		return leaveOut(userKind.name, u.Name, u.Name == administrator.Name)
	})
	p.roles = slices.DeleteFunc(p.roles, func(r kernel.Role) bool {
		return leaveOut(roleKind.name, r.Name, slices.Contains(administrator.Roles, r.Name))
	})
}
