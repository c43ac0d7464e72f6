package users

import (
	"context"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/auth"
	"github.com/trivium-mq/trivium/metasvc/catalog"
)

// MQTTPermissions lists the MQTT rules of all users by tenant and user.
func (m *Manager) MQTTPermissions() []kernel.MQTTPermission {
	var list []kernel.MQTTPermission
	m.cfg.View.State().MQTTPermissions(func(p *kernel.MQTTPermission) { list = append(list, *p) })
	return list
}

// MQTTPermission returns a user's own MQTT rules in a tenant. Errors: CodeNotFound.
func (m *Manager) MQTTPermission(tenant, user string) (kernel.MQTTPermission, error) {
	if p, ok := m.cfg.View.State().MQTTPermission(tenant, user); ok {
		return *p, nil
	}
	return kernel.MQTTPermission{}, kernel.Errorf(kernel.CodeNotFound, "permission", user, "user '%s' has no MQTT rules in vhost '%s'", user, tenant)
}

// PutMQTTPermissions replaces the MQTT rules of users in one commit. The change is durable on return
// and applies to open connections immediately. Errors: CodeNotFound (tenant or user), CodeInvalid.
func (m *Manager) PutMQTTPermissions(ctx context.Context, list []kernel.MQTTPermission) error {
	ops := make([]catalog.Op, len(list))
	for i, p := range list {
		if err := auth.CheckMQTTRules(p.Rules); err != nil {
			return err
		}
		ops[i] = catalog.PutMQTTPermission{Permission: p}
	}
	return m.commit(ctx, ops...)
}

// DropMQTTPermission removes a user's own MQTT rules in a tenant. Errors: CodeNotFound.
func (m *Manager) DropMQTTPermission(ctx context.Context, tenant, user string) error {
	if _, err := m.MQTTPermission(tenant, user); err != nil {
		return err
	}
	return m.commit(ctx, catalog.DropMQTTPermission{Tenant: tenant, User: user})
}

// MQTTCheck says whether an identity may read or write an MQTT topic, and why.
type MQTTCheck struct {
	auth.Decision
	HasAccess bool // to the tenant
	HasRules  bool // otherwise permissions and topic permissions have decided
	Reserved  bool // no client may publish to the topic
}

// CheckMQTT reports whether an MQTT client may publish to a topic name (kernel.Write), or read all
// that a name or filter matches (kernel.Read).
func (m *Manager) CheckMQTT(id kernel.Identity, clientID string, act kernel.Action, name string) MQTTCheck {
	r := m.cfg.View.Directory().MQTTRightsOf(id, clientID)
	c := MQTTCheck{HasAccess: r != nil, HasRules: r.HasMQTTRules()}
	switch {
	case act == kernel.Write && (kernel.IsSystem(name) || kernel.IsShare(name) || kernel.HasWildcard(name)):
		c.Reserved = true
	case c.HasRules:
		c.Decision = r.Decide(act, name)
	default:
		c.Allowed = r.MayExchange(act, kernel.ExchangeTopic) && r.MayName(act, name)
	}
	return c
}
