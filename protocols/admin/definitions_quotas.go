package admin

import (
	"context"
	"maps"
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/delivery/quota"
)

// quotaDefinition is an entry of the section "quotas". An import accepts any quota there. An export
// lists those that RabbitMQ's sections have no place for.
type quotaDefinition struct {
	quotaScope
	Limits limitsTable `json:"limits"`
}

// publishQuotas would make RabbitMQ refuse the limits of a virtual host or user.
var publishQuotas = []string{kernel.QuotaMessageRate, kernel.QuotaByteRate, kernel.QuotaStoredBytes}

// splitQuotas separates the quotas of a virtual host or local user by their section.
func splitQuotas(q kernel.Quotas) (limits, own kernel.Quotas) {
	limits, own = q.With(nil), q.With(nil)
	maps.DeleteFunc(limits, func(name string, _ int64) bool { return slices.Contains(publishQuotas, name) })
	maps.DeleteFunc(own, func(name string, _ int64) bool { return !slices.Contains(publishQuotas, name) })
	return limits, own
}

// exportQuotas returns the section "quotas" of a virtual host, or of the broker if vhost is empty.
func (s *Server) exportQuotas(vhost string) []quotaDefinition {
	list := []quotaDefinition{}
	s.broker.Quotas.Each(func(scope quota.Scope, q kernel.Quotas) {
		if vhost != "" && scope.Tenant != vhost {
			return
		}
		if scope.NeedsUser() || scope.User == "" && !scope.EachUser {
			_, q = splitQuotas(q)
		}
		if vhost != "" {
			scope.Tenant = ""
		}
		if len(q) > 0 {
			list = append(list, quotaDefinition{describeScope(scope), limitsTable(q)})
		}
	})
	return list
}

// restrictQuotas is definitions.restrictTo for the section "quotas".
func (d *definitions) restrictQuotas(vhost string) {
	wholeBroker := d.VHosts != nil
	d.Quotas = slices.DeleteFunc(d.Quotas, func(q quotaDefinition) bool { return q.User != "" || wholeBroker && q.VHost == "" })
	for i := range d.Quotas {
		d.Quotas[i].VHost = vhost
	}
}

func (p *importPlan) addQuotas(d *quotaDefinition) error {
	scope := d.scope()
	if err := scope.Check(kernel.Quotas(d.Limits)); err != nil {
		return err
	}
	if _, planned := p.defaultTypes[d.VHost]; d.VHost != "" && !planned && !p.s.topology.HasTenant(d.VHost) {
		return topology.NoTenant(d.VHost)
	}
	if _, exists := p.s.broker.View.State().User(d.User); scope.NeedsUser() && !exists && !p.userNames[d.User] {
		return kernel.Errorf(kernel.CodeNotFound, "user", d.User, "the user does not exist")
	}
	if scope == (quota.Scope{Tenant: d.VHost}) {
		return p.addVHostLimits(d.VHost, d.Limits)
	}
	p.userQuotas = append(p.userQuotas, *d)
	return nil
}

// applyUserQuotas sets the quotas that are not those of a virtual host.
func (p *importPlan) applyUserQuotas(ctx context.Context, entry *auditEntry) error {
	for _, d := range p.userQuotas {
		err := retry(ctx, func() error {
			return p.s.broker.Quotas.Set(ctx, d.scope(), func(q kernel.Quotas) kernel.Quotas { return q.With(kernel.Quotas(d.Limits)) })
		})
		if err != nil {
			return withObject("quotas of", d.scope().String(), err)
		}
		entry.write("quota.set", fields{"name": d.scope().String(), "limits": d.Limits})
		p.progress.step()
	}
	return nil
}
