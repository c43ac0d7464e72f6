package catalog

import (
	"github.com/trivium-mq/trivium/kernel"
)

// PutPolicy creates a policy or replaces the one with the same name and Operator flag. It
// fails with CodeNotFound if the tenant is missing.
type PutPolicy struct{ Policy kernel.Policy }

// DropPolicy removes a policy. A missing policy is not an error.
type DropPolicy struct {
	Tenant, Name string
	Operator     bool
}

func policyKey(tenant string, operator bool, name string) string {
	sort := "p"
	if operator {
		sort = "o"
	}
	return join(tenant, sort, name)
}

func (op PutPolicy) apply(s *State, res *Result) error {
	p := op.Policy
	if !s.tenants.Has(p.Tenant) {
		return kernel.Errorf(kernel.CodeNotFound, "tenant", p.Tenant, "not found")
	}
	s.policies = s.policies.Put(policyKey(p.Tenant, p.Operator, p.Name), &p)
	return res.changed(op)
}

func (op DropPolicy) apply(s *State, res *Result) error {
	return remove(&s.policies, policyKey(op.Tenant, op.Operator, op.Name), op, res)
}

// Policy returns a policy or operator policy by name.
func (s *State) Policy(tenant string, operator bool, name string) (*kernel.Policy, bool) {
	return s.policies.Get(policyKey(tenant, operator, name))
}

// Policies calls fn for the policies and operator policies of all tenants, by
// tenant, operator policies first, and name.
func (s *State) Policies(fn func(*kernel.Policy)) { s.policies.Each(fn) }

// PoliciesOf calls fn for the policies of one tenant, in the same order as Policies.
func (s *State) PoliciesOf(tenant string, fn func(*kernel.Policy)) {
	each(s.policies, join(tenant, ""), fn)
}
