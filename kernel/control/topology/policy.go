package topology

import (
	"cmp"
	"context"
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/account"
	"github.com/trivium-mq/trivium/kernel/rules/metacache"
	"github.com/trivium-mq/trivium/kernel/rules/policy"
	"github.com/trivium-mq/trivium/kernel/rules/queuesettings"
	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/metasvc/controller"
)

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

// Policy returns a policy, or an operator policy if operator is set. Errors: CodeNotFound.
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
// leader. Errors: CodeInvalid, CodeInvalidName, CodeNotFound (tenant), CodeLimit, CodePrecondition
// (a queue of a spread topic would need one leader).
func (s *Service) PutPolicy(ctx context.Context, p kernel.Policy) error {
	return s.PutPolicies(ctx, p.Tenant, []kernel.Policy{p})
}

// PutPolicies is PutPolicy for policies of one tenant. It also deletes the policies in dropped, which need not exist.
// All changes are one commit, so no queue gets a policy that it has neither before nor afterwards.
func (s *Service) PutPolicies(ctx context.Context, tenant string, policies []kernel.Policy, dropped ...catalog.DropPolicy) error {
	var ops []catalog.Op
	for _, op := range dropped {
		ops = append(ops, op)
	}
	for _, p := range policies {
		p.Definition = slices.Clone(p.Definition)
		policy.Sort(p.Definition)
		if err := policy.Check(&p); err != nil {
			return err
		}
		ops = append(ops, catalog.PutPolicy{Policy: p})
	}

	return s.changePolicies(ctx, tenant, ops, func(state *catalog.State) error {
		totals := policyTotals(state, tenant, dropped)
		for i := range policies {
			if err := totals.Put(&policies[i]); err != nil {
				return err
			}
		}
		return nil
	})
}

// deletingSettings are the keys of a policy that delete a queue or its messages.
var deletingSettings = []string{
	queuesettings.Expires, queuesettings.MessageTTL, queuesettings.MaxLength, queuesettings.MaxLengthBytes, queuesettings.MaxAge,
	queuesettings.RetentionAge, queuesettings.RetentionBytes,
}

// CheckPolicyDenials returns CodeAccessRefused if a policy matches an existing queue, and an ACL denies the
// policy's author changing the settings of that queue, or deleting what the policy would delete.
func (s *Service) CheckPolicyDenials(p kernel.Policy) (err error) {
	tenant, ok := s.view.Tenant(p.Tenant)
	if !ok || p.Author == kernel.Unrestricted {
		return nil
	}

	ops := []kernel.Operation{kernel.OpAlterConfigs}
	if slices.ContainsFunc(p.Definition, func(a kernel.Argument) bool { return slices.Contains(deletingSettings, a.Name) }) {
		ops = append(ops, kernel.OpDelete)
	}

	state, author, set := s.view.State(), s.Actor(tenant, p.Author), policy.New([]*kernel.Policy{&p})
	state.TopicsOf(p.Tenant, func(t *kernel.Topic) {
		state.ShareGroupsOf(t.ID, func(g *catalog.ShareGroup) {
			q, name := metacache.Declaration(t, g), metacache.QueueName(g.Address)
			for _, op := range ops {
				if err == nil && q != nil && set.Matches(policy.Subject{Kind: policy.Queue, Name: name, Type: q.Type}) {
					err = author.refusal(author.Rights().UnlessQueueDenied(op, name))
				}
			}
		})
	})
	return err
}

// PolicyTotals checks the limits on all policies of one tenant.
type PolicyTotals = policy.Totals

// PolicyTotals returns the totals of a tenant's current policies, without the dropped ones. The caller owns the result.
func (s *Service) PolicyTotals(tenant string, dropped []catalog.DropPolicy) *PolicyTotals {
	return policyTotals(s.view.State(), tenant, dropped)
}

func policyTotals(state *catalog.State, tenant string, dropped []catalog.DropPolicy) *PolicyTotals {
	totals := new(PolicyTotals)
	state.PoliciesOf(tenant, func(p *kernel.Policy) {
		if !slices.Contains(dropped, catalog.DropPolicy{Tenant: tenant, Name: p.Name, Operator: p.Operator}) {
			_ = totals.Put(p) // stored policies are within the limits
		}
	})
	return totals
}

// DropPolicy deletes a policy or operator policy and updates the objects it matched.
// Errors: CodeNotFound, and CodePrecondition as for PutPolicy.
func (s *Service) DropPolicy(ctx context.Context, tenant string, operator bool, name string) error {
	ops := []catalog.Op{catalog.DropPolicy{Tenant: tenant, Operator: operator, Name: name}}
	return s.changePolicies(ctx, tenant, ops, func(state *catalog.State) error {
		if _, ok := state.Policy(tenant, operator, name); !ok {
			return noPolicy(tenant, name)
		}
		return nil
	})
}

// changePolicies commits ops if check allows them, and waits for the leaders.
func (s *Service) changePolicies(ctx context.Context, tenant string, ops []catalog.Op, check func(*catalog.State) error) error {
	err := s.updateTenant(ctx, tenant, func(tx *controller.Tx, t *kernel.Tenant) error {
		if t == nil {
			return NoTenant(tenant)
		}

		tx.Add(ops...)
		if err := check(tx.State); err != nil {
			return err
		}

		after, res, _ := tx.State.Apply(ops) // the controller reports an operation that is refused
		if err := checkPolicyLimits(after, tenant); err != nil {
			return err
		}
		return s.view.Accounts().Of(tenant).Admit(account.Catalog, metacache.Growth(tx.State, after, res.Changes))
	})

	if err == nil {
		s.syncAll(ctx)
	}
	return err
}
