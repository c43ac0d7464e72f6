package broker

import (
	"context"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/users"
)

// The methods in this file are those of users.Manager for the connection's tenant. Those that change
// something require the administrator tag and write audit entries. The caller must authorize the others.

// ACLs lists the ACLs of the tenant's users.
func (c *Conn) ACLs() []users.UserACL { return c.b.ACLs(c.Tenant().Name()) }

// AddACLs is users.Manager.AddACLs.
func (c *Conn) AddACLs(ctx context.Context, list []users.UserACL) error {
	if err := c.AllowTag(kernel.TagAdministrator); err != nil {
		return err
	}
	return c.auditACLs("acl.create", list, c.b.AddACLs(ctx, c.Tenant().Name(), list))
}

// RemoveACLs is users.Manager.RemoveACLs.
func (c *Conn) RemoveACLs(ctx context.Context, list []users.UserACL) error {
	if err := c.AllowTag(kernel.TagAdministrator); err != nil {
		return err
	}
	return c.auditACLs("acl.delete", list, c.b.RemoveACLs(ctx, c.Tenant().Name(), list))
}

// auditACLs writes an entry for each user in list, and returns err.
func (c *Conn) auditACLs(action string, list []users.UserACL, err error) error {
	byUser := make(map[string][]string)
	for _, acl := range list {
		byUser[acl.User] = append(byUser[acl.User], acl.ACL.String())
	}
	for user, acls := range byUser {
		c.AuditChange(action, user, map[string]any{"acls": acls}, err)
	}
	return err
}

// Users lists the users of all tenants.
func (c *Conn) Users() []kernel.User { return c.b.Users() }

// ChangeScramKeys is users.Manager.ChangeScramKeys.
func (c *Conn) ChangeScramKeys(ctx context.Context, user string, deleted []string, set []kernel.ScramKey) error {
	if err := c.AllowTag(kernel.TagAdministrator); err != nil {
		return err
	}
	return c.Audited("user.set_scram", user, c.b.ChangeScramKeys(ctx, user, deleted, set))
}
