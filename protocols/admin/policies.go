package admin

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
)

// policyInfo describes a policy or an operator policy.
type policyInfo struct {
	VHost      string         `json:"vhost,omitempty"`
	Name       string         `json:"name"`
	Pattern    string         `json:"pattern"`
	ApplyTo    string         `json:"apply-to"`
	Definition map[string]any `json:"definition"`
	Priority   int            `json:"priority"`
}

func (s *Server) policyInfo(p *kernel.Policy) policyInfo {
	return policyInfo{p.Tenant, p.Name, p.Pattern, string(p.ApplyTo), s.cfg.Mapper.Values(p.Definition), p.Priority}
}

// policyBody is the body of PUT /api/policies/{vhost}/{name}.
type policyBody struct {
	Pattern    *string    `json:"pattern"`
	ApplyTo    string     `json:"apply-to"`
	Definition *jsonTable `json:"definition"`
	Priority   flexInt    `json:"priority"`
}

// policy converts and validates a policyBody.
func (s *Server) policy(vhost string, operator bool, name string, b *policyBody) (kernel.Policy, error) {
	p := kernel.Policy{Tenant: vhost, Name: name, Operator: operator, ApplyTo: kernel.PolicyTarget(b.ApplyTo), Priority: int(b.Priority)}
	if err := requireKeys("pattern", b.Pattern == nil, "definition", b.Definition == nil); err != nil {
		return p, err
	}
	if b.ApplyTo == "" {
		p.ApplyTo = kernel.PolicyAll
	}
	p.Pattern = *b.Pattern
	var err error
	if p.Definition, err = s.cfg.Mapper.Arguments(*b.Definition); err != nil {
		return p, err
	}
	if err := broker.CheckPolicy(&p); err != nil {
		return p, badRequest("Validation failed\n\n" + err.Error() + "\n")
	}
	return p, nil
}

// listPolicies lists the policies of the virtual host in the path, or of all that the user
// may see.
func listPolicies(operator bool) handler {
	return func(c *call) error {
		vhosts := c.args
		if len(vhosts) == 0 {
			vhosts = c.visibleVHosts()
		}
		rows := slices.DeleteFunc(c.s.node.Policies(), func(p kernel.Policy) bool {
			return p.Operator != operator || !slices.Contains(vhosts, p.Tenant)
		})
		return list(c, rows, func(p *kernel.Policy) string { return p.Name }, func(p *kernel.Policy) any { return c.s.policyInfo(p) })
	}
}

// getPolicy is GET /api/policies/{vhost}/{name}.
func getPolicy(operator bool) handler {
	return func(c *call) error {
		p, err := c.s.node.Policy(c.args[0], operator, c.args[1])
		if err != nil {
			return errNotFound
		}
		return writeObject(c, c.s.policyInfo(&p))
	}
}

// putPolicy is PUT /api/policies/{vhost}/{name}.
func putPolicy(operator bool) handler {
	return func(c *call) error {
		var body policyBody
		if err := c.read(&body); err != nil {
			return err
		}
		p, err := c.s.policy(c.args[0], operator, c.args[1], &body)
		if err != nil {
			return err
		}
		auditOf(c.r).add(c.s.policyFields(&p))
		_, absent := c.s.node.Policy(p.Tenant, operator, p.Name)
		if err := c.s.node.PutPolicy(c.r.Context(), p); err != nil {
			return err
		}
		return c.createdOrUpdated(absent != nil)
	}
}

// deletePolicy is DELETE /api/policies/{vhost}/{name}.
func deletePolicy(operator bool) handler {
	return func(c *call) error {
		err := c.s.node.DropPolicy(c.r.Context(), c.args[0], operator, c.args[1])
		if err != nil && kernel.CodeOf(err) == kernel.CodeNotFound {
			return errNotFound
		}
		if err != nil {
			return err
		}
		return c.noContent()
	}
}

// operatorPolicies is the parameter component under which RabbitMQ exports operator
// policies.
const operatorPolicies = "operator_policy"

// operatorPolicy is an operator policy in a definitions file.
type operatorPolicy struct {
	VHost     string              `json:"vhost,omitempty"`
	Component string              `json:"component"`
	Name      string              `json:"name"`
	Value     operatorPolicyValue `json:"value"`
}

type operatorPolicyValue struct {
	Pattern    string         `json:"pattern"`
	ApplyTo    string         `json:"apply-to"`
	Definition map[string]any `json:"definition"`
	Priority   int            `json:"priority"`
}

// policies exports the policies of the given virtual hosts. Operator policies are exported
// as parameters.
func (e *exporter) policies(within map[string]bool, named bool) {
	var own, operator []policyInfo
	for _, p := range e.c.s.node.Policies() {
		if !within[p.Tenant] {
			continue
		}
		info := e.c.s.policyInfo(&p)
		if !named {
			info.VHost = ""
		}
		if p.Operator {
			operator = append(operator, info)
		} else {
			own = append(own, info)
		}
	}
	e.array("parameters", func(add func(any)) {
		for _, p := range operator {
			add(operatorPolicy{p.VHost, operatorPolicies, p.Name, operatorPolicyValue{p.Pattern, p.ApplyTo, p.Definition, p.Priority}})
		}
	})
	e.array("policies", func(add func(any)) {
		for _, p := range own {
			add(p)
		}
	})
}

// policyImport is a policy in a definitions file.
type policyImport struct {
	Name  string `json:"name"`
	VHost string `json:"vhost"`
	policyBody
}

// parameterImport is a parameter in a definitions file. Only operator policies are
// supported.
type parameterImport struct {
	Name      string     `json:"name"`
	VHost     string     `json:"vhost"`
	Component string     `json:"component"`
	Value     policyBody `json:"value"`
}

// preparePolicies validates the policies and parameters.
func (i *importer) preparePolicies() error {
	add := func(vhost string, operator bool, name string, b *policyBody) error {
		p, err := i.c.s.policy(vhost, operator, name, b)
		if err != nil {
			return withObject("policy", name, err)
		}
		i.policies = append(i.policies, p)
		return nil
	}
	for n := range i.d.Policies {
		p := &i.d.Policies[n]
		if err := add(p.VHost, false, p.Name, &p.policyBody); err != nil {
			return err
		}
	}
	var others []string
	for _, p := range i.d.Parameters {
		if p.Component != operatorPolicies && len(others) < 20 {
			others = append(others, fmt.Sprintf("%.60s of component %.60s", p.Name, p.Component))
		}
	}
	if len(others) > 0 {
		return badRequest("parameters are not supported: " + strings.Join(others, ", "))
	}
	for n := range i.d.Parameters {
		p := &i.d.Parameters[n]
		if err := add(p.VHost, true, p.Name, &p.Value); err != nil {
			return err
		}
	}
	return nil
}

// applyPolicies stores the policies. It runs before the queues are declared.
func (i *importer) applyPolicies(ctx context.Context) error {
	for _, p := range i.policies {
		if err := i.c.s.node.PutPolicy(ctx, p); err != nil {
			return withObject("policy", p.Name, err)
		}
		auditOf(i.c.r).write("policy.set", i.c.s.policyFields(&p))
	}
	return nil
}
