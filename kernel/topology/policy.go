package topology

import (
	"cmp"
	"context"
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/controller"
	"github.com/trivium-mq/trivium/kernel/policy"
	"github.com/trivium-mq/trivium/metasvc/catalog"
)

// maxPolicies limits a tenant's policies and operator policies, because each of its queues is
// matched against all of them.
const maxPolicies = 1000

// Policies lists the policies and operator policies of all tenants, by tenant
// and name, policies first.
func (s *Service) Policies() []kernel.Policy {
	var list []kernel.Policy
	s.view.State().Policies(func(p *kernel.Policy) { list = append(list, *p) })
	slices.SortStableFunc(list, func(x, y kernel.Policy) int {
		order := func(p *kernel.Policy) int {
			if p.Operator {
				return 1
			}
			return 0
		}
		return cmp.Or(cmp.Compare(x.Tenant, y.Tenant), order(&x)-order(&y), cmp.Compare(x.Name, y.Name))
	})
	return list
}

// Policy returns a policy, or operator policy: CodeNotFound.
func (s *Service) Policy(tenant string, operator bool, name string) (kernel.Policy, error) {
	if p, ok := s.view.State().Policy(tenant, operator, name); ok {
		return *p, nil
	}
	return kernel.Policy{}, noPolicy(tenant, name)
}

func noPolicy(tenant, name string) error {
	return kernel.Errorf(kernel.CodeNotFound, "policy", name, "there is no policy '%s' in vhost '%s'", name, tenant)
}

// CheckPolicy returns CodeInvalid, or CodeInvalidName, unless p can be put.
func CheckPolicy(p *kernel.Policy) error { return policy.Check(p) }

// PutPolicy creates or replaces a policy. On return it is durable and applied by every reachable
// leader. Errors: CodeInvalid, CodeInvalidName, CodeNotFound (tenant), CodeLimit.
func (s *Service) PutPolicy(ctx context.Context, p kernel.Policy) error {
	p.Definition = slices.Clone(p.Definition)
	policy.Sort(p.Definition)
	if err := policy.Check(&p); err != nil {
		return err
	}
	return s.changePolicies(ctx, p.Tenant, catalog.PutPolicy{Policy: p}, func(state *catalog.State) error {
		others := 0
		state.Policies(func(o *kernel.Policy) {
			if o.Tenant == p.Tenant && (o.Name != p.Name || o.Operator != p.Operator) {
				others++
			}
		})
		if others >= maxPolicies {
			return kernel.Errorf(kernel.CodeLimit, "policy", p.Name, "too many policies in the vhost (limit %d)", maxPolicies)
		}
		return nil
	})
}

// DropPolicy deletes a policy or operator policy and updates the objects it matched.
// Errors: CodeNotFound.
func (s *Service) DropPolicy(ctx context.Context, tenant string, operator bool, name string) error {
	return s.changePolicies(ctx, tenant, catalog.DropPolicy{Tenant: tenant, Operator: operator, Name: name}, func(state *catalog.State) error {
		if _, ok := state.Policy(tenant, operator, name); !ok {
			return noPolicy(tenant, name)
		}
		return nil
	})
}

// changePolicies commits op if check allows it, and waits for the leaders.
func (s *Service) changePolicies(ctx context.Context, tenant string, op catalog.Op, check func(*catalog.State) error) error {
	err := s.updateTenant(ctx, tenant, func(tx *controller.Tx, t *kernel.Tenant) error {
		if t == nil {
			return NoTenant(tenant)
		}
		tx.Add(op)
		return check(tx.State)
	})
	if err == nil {
		s.syncAll(ctx)
	}
	return err
}
