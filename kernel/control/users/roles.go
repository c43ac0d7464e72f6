package users

import (
	"cmp"
	"context"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/access"
	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/metasvc/controller"
)

const (
	// maxRoleEntries limits a role's rules and topic rules together, its tags, and a user's roles.
	maxRoleEntries = 256
	// maxDescription is the longest description of a role in bytes.
	maxDescription = 1024
)

// Roles lists the roles by name.
func (m *Manager) Roles() []kernel.Role {
	var list []kernel.Role
	m.cfg.View.State().Roles(func(r *kernel.Role) { list = append(list, *r) })
	return list
}

// Role returns a role. Errors: CodeNotFound.
func (m *Manager) Role(name string) (kernel.Role, error) {
	if r, ok := m.cfg.View.State().Role(name); ok {
		return *r, nil
	}
	return kernel.Role{}, noRole(name)
}

func noRole(name string) error {
	return kernel.Errorf(kernel.CodeNotFound, "role", name, "no role '%s'", name)
}

// PutRoles creates or replaces roles in one commit. The change is durable on return and applies to
// open connections immediately. Errors: those of CheckRole.
func (m *Manager) PutRoles(ctx context.Context, roles []kernel.Role) error {
	return m.ChangeAccess(ctx, &AccessChange{Roles: roles})
}

// ChangeRole changes a role atomically, and with create adds it if it does not exist. edit gets a copy of the role,
// whose slices it must not modify, and may be called more than once. The change is durable on return and applies to
// open connections immediately. Errors: CodeNotFound, those of edit and those of CheckRole.
func (m *Manager) ChangeRole(ctx context.Context, name string, create bool, edit func(*kernel.Role) error) error {
	return m.update(ctx, func(tx *controller.Tx) error {
		role := kernel.Role{Name: name}
		if old, ok := tx.State.Role(name); ok {
			role = *old
		} else if !create {
			return noRole(name)
		}

		if err := edit(&role); err != nil {
			return err
		}
		if err := CheckRole(&role); err != nil {
			return err
		}
		tx.Add(catalog.PutRole{Role: role})
		return nil
	})
}

// DropRole deletes a role and takes it from all local users. Errors: CodeNotFound.
func (m *Manager) DropRole(ctx context.Context, name string) error {
	return m.update(ctx, func(tx *controller.Tx) error {
		if _, ok := tx.State.Role(name); !ok {
			return noRole(name)
		}
		tx.Add(catalog.DropRole{Name: name})
		return nil
	})
}

// CheckRole validates a role. Errors: CodeInvalidName, CodeInvalid.
func CheckRole(r *kernel.Role) error {
	if err := kernel.CheckName("role", r.Name); err != nil {
		return err
	}

	entries := len(r.Rules)
	var mqtt []kernel.MQTTRule
	var acls []kernel.ACLs
	for _, rule := range r.Rules {
		entries += len(rule.Topics)
		mqtt = append(mqtt, rule.MQTT...)
		acls = append(acls, rule.ACLs)
	}

	if err := cmp.Or(access.CheckMQTTRules(mqtt), access.CheckACLs(acls...)); err != nil {
		return err
	}
	if entries > maxRoleEntries || len(r.Tags) > maxRoleEntries || len(r.Description) > maxDescription {
		return kernel.Errorf(kernel.CodeInvalid, "role", r.Name,
			"a role has at most %d permissions, %[1]d tags and a description of %d bytes", maxRoleEntries, maxDescription)
	}

	for _, tag := range r.Tags {
		if err := kernel.CheckName("tag", tag); err != nil {
			return err
		}
	}

	for i := range r.Rules {
		if err := checkRule(&r.Rules[i]); err != nil {
			return err
		}
	}
	return nil
}

func checkRule(r *kernel.Rule) error {
	if err := cmp.Or(kernel.CheckName("tenant", r.Tenant), CheckPatterns(r.Configure, r.Write, r.Read)); err != nil {
		return err
	}

	seen := make(map[string]bool)
	for _, t := range r.Topics {
		if err := cmp.Or(kernel.CheckName("exchange", t.Exchange), CheckPatterns(t.Write, t.Read)); err != nil {
			return err
		}
		if seen[t.Exchange] {
			return kernel.Errorf(kernel.CodeInvalid, "exchange", t.Exchange, "exchange '%s' has two topic permissions",
				t.Exchange)
		}
		seen[t.Exchange] = true
	}
	return nil
}

// checkRoles returns CodeInvalid unless a user can be given the named roles.
func checkRoles(state *catalog.State, names []string) error {
	if len(names) > maxRoleEntries {
		return kernel.NewError(kernel.CodeInvalid, "a user has at most %d roles", maxRoleEntries)
	}
	for _, name := range names {
		if _, ok := state.Role(name); !ok {
			return kernel.Errorf(kernel.CodeInvalid, "role", shownName(name), "no role '%s'", shownName(name))
		}
	}
	return nil
}
