package definitions

import (
	"context"
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/delivery/quota"
)

// Quotas is an entry of the section "quotas". An import accepts any quota there. An export
// lists those that RabbitMQ's sections have no place for.
type Quotas struct {
	QuotaScope
	Limits Limits `json:"limits"`
}

// restrictQuotas is RestrictTo for the section "quotas".
func (f *File) restrictQuotas(vhost string) {
	wholeBroker := f.VHosts != nil
	f.Quotas = slices.DeleteFunc(f.Quotas, func(q Quotas) bool { return q.User != "" || (wholeBroker && q.VHost == "") })
	for i := range f.Quotas {
		f.Quotas[i].VHost = vhost
	}
}

func (p *Plan) addQuotas(d *Quotas) error {
	scope := d.Scope()
	if err := scope.Check(kernel.Quotas(d.Limits)); err != nil {
		return err
	}
	if _, planned := p.defaultTypes[d.VHost]; d.VHost != "" && !planned && !p.b.Topology.HasTenant(d.VHost) {
		return topology.NoTenant(d.VHost)
	}
	if _, exists := p.b.View.State().User(d.User); scope.NeedsUser() && !exists && !p.userNames[d.User] {
		return kernel.Errorf(kernel.CodeNotFound, "user", d.User, "the user does not exist")
	}
	if scope == (quota.Scope{Tenant: d.VHost}) {
		return p.addVHostLimits(d.VHost, d.Limits)
	}
	p.userQuotas = append(p.userQuotas, *d)
	return nil
}

// applyUserQuotas sets the quotas that are not those of a virtual host.
func (p *Plan) applyUserQuotas(ctx context.Context) error {
	for _, d := range p.userQuotas {
		err := retry(ctx, func() error {
			return p.b.Quotas.Set(ctx, d.Scope(), func(q kernel.Quotas) kernel.Quotas { return q.With(kernel.Quotas(d.Limits)) })
		})
		if err != nil {
			return withObject("quotas of", d.Scope().String(), err)
		}
		p.by.record("quota.set", fields{"name": d.Scope().String(), "limits": d.Limits})
		p.by.step()
	}
	return nil
}

// QuotaScope is the JSON form of quota.Scope.
type QuotaScope struct {
	VHost    string `json:"vhost,omitempty"`
	User     string `json:"user,omitempty"`
	EachUser Bool   `json:"each_user,omitempty"`
}

// DescribeScope returns the JSON form of a scope.
func DescribeScope(s quota.Scope) QuotaScope {
	return QuotaScope{VHost: s.Tenant, User: s.User, EachUser: Bool(s.EachUser)}
}

// Scope returns the scope that s describes.
func (s QuotaScope) Scope() quota.Scope {
	return quota.Scope{Tenant: s.VHost, User: s.User, EachUser: bool(s.EachUser)}
}
