package definitions

import (
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/delivery/quota"
	"github.com/trivium-mq/trivium/protocols/admin/api"
)

// Quotas is an entry of the section "quotas". An import accepts any quota there. An export
// lists those that RabbitMQ's sections have no place for.
type Quotas struct {
	api.QuotaScope
	Limits Limits `json:"limits"`
}

// isOfNoTenant reports whether quotas are those of a user, or of each user of all tenants.
func (f *File) isOfNoTenant(q Quotas) bool { return q.User != "" || (f.VHosts != nil && q.VHost == "") }

// withLimits returns the change that gives stored quotas the limits of a file. An import keeps the other limits.
func (p *Plan) withLimits(limits kernel.Quotas) func(kernel.Quotas) kernel.Quotas {
	return func(stored kernel.Quotas) kernel.Quotas {
		if p.exact {
			return limits
		}
		return stored.With(limits)
	}
}

// replacesQueueLimit reports whether the plan sets or removes a virtual host's limit on queues.
func (p *Plan) replacesQueueLimit(vhost string) bool {
	limits, isPlanned := p.vhostLimits[vhost]
	_, isGiven := limits[kernel.QuotaQueues]
	return isGiven || (isPlanned && p.exact)
}

func (p *Plan) addQuotas(d *Quotas) error {
	scope := ParseScope(d.QuotaScope)
	if err := scope.Check(kernel.Quotas(d.Limits)); err != nil {
		return err
	}
	if d.VHost != "" && !p.after.Topology.HasTenant(d.VHost) {
		return topology.NoTenant(d.VHost)
	}
	if scope.NeedsUser() && !p.hasUser(d.User) {
		return kernel.Errorf(kernel.CodeNotFound, "user", d.User, "the user does not exist")
	}
	if scope == (quota.Scope{Tenant: d.VHost}) {
		p.vhostLimits[d.VHost] = p.vhostLimits[d.VHost].With(kernel.Quotas(d.Limits))
		return nil
	}
	p.userQuotas = append(p.userQuotas, *d)
	return nil
}

// DescribeScope returns the JSON form of a scope.
func DescribeScope(s quota.Scope) api.QuotaScope {
	return api.QuotaScope{VHost: s.Tenant, User: s.User, EachUser: api.Bool(s.EachUser)}
}

// ParseScope returns the scope that s describes.
func ParseScope(s api.QuotaScope) quota.Scope {
	return quota.Scope{Tenant: s.VHost, User: s.User, EachUser: bool(s.EachUser)}
}
