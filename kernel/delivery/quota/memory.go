package quota

import (
	"context"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/delivery/quota/quotapb"
	"github.com/trivium-mq/trivium/kernel/rules/account"
)

// slowedRate is how many bytes per second a tenant may publish on a node that slows it for its
// memory; see account.Ledger.Slowed.
const slowedRate = 1 << 20

// kindKey is the key of one kind of memory in a quotapb.Usage.
func kindKey(k account.Kind) string { return kernel.QuotaMemory + "/" + k.String() }

// addMemory adds what an account holds to a tenant's usage.
func addMemory(usage map[string]int64, a *account.Account) {
	u := a.Usage()
	usage[kernel.QuotaMemory] = u.Total
	for k, bytes := range u.ByKind {
		usage[kindKey(account.Kind(k))] = bytes
	}
}

// Memory returns the memory of each tenant on the node where it holds the most. Only Tenant, Total
// and ByKind are set. A node that does not answer is left out.
func (s *Service) Memory(ctx context.Context, tenants []string) []account.Usage {
	req := &quotapb.CountRequest{}
	list := make([]account.Usage, len(tenants))
	for i, name := range tenants {
		req.Subjects = append(req.Subjects, Subject{Tenant: name}.proto())
		list[i].Tenant = name
	}

	for _, answer := range s.count(ctx, req) {
		for i, usage := range answer.Usage {
			u, figures := &list[i], usage.GetByQuota()
			if figures[kernel.QuotaMemory] <= u.Total {
				continue
			}
			u.Total = figures[kernel.QuotaMemory]
			for k := range u.ByKind {
				u.ByKind[k] = figures[kindKey(account.Kind(k))]
			}
		}
	}
	return list
}
