package admin

import (
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker/definitions"
	"github.com/trivium-mq/trivium/kernel/rules/access"
	"github.com/trivium-mq/trivium/kernel/rules/fieldtable"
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
	return policyInfo{p.Tenant, p.Name, p.Pattern, string(p.ApplyTo), fieldtable.ObjectOf(p.Definition), p.Priority}
}

// listPolicies lists the policies of the virtual host in the path, or of all that the user
// may see.
func listPolicies(operator bool) handler {
	return func(c *call) error {
		vhosts := c.args
		if len(vhosts) == 0 {
			vhosts = c.visibleVHosts()
		}
		rows := slices.DeleteFunc(c.s.topology.Policies(), func(p kernel.Policy) bool {
			return p.Operator != operator || !slices.Contains(vhosts, p.Tenant)
		})
		return list(c, rows, func(p *kernel.Policy) string { return p.Name }, func(p *kernel.Policy) any { return c.s.policyInfo(p) })
	}
}

// getPolicy is GET /api/policies/{vhost}/{name}.
func getPolicy(operator bool) handler {
	return func(c *call) error {
		p, err := c.s.topology.Policy(c.args[0], operator, c.args[1])
		if err != nil {
			return errNotFound
		}
		return writeObject(c, c.s.policyInfo(&p))
	}
}

// putPolicy is PUT /api/policies/{vhost}/{name}.
func putPolicy(operator bool) handler {
	return func(c *call) error {
		var body definitions.PolicySettings
		if err := c.read(&body); err != nil {
			return err
		}

		p, err := body.Policy(c.args[0], operator, c.args[1])
		if err != nil {
			return err
		}

		p.Author = access.OwnerOf(c.user.Identity(p.Tenant))
		if c.hasRole(roleAdministrator) { // an administrator could grant itself any permission
			p.Author = kernel.Unrestricted
		}

		auditOf(c.r).add(definitions.PolicyFields(&p))
		if err := c.s.topology.CheckPolicyDenials(p); err != nil {
			return err
		}

		_, absent := c.s.topology.Policy(p.Tenant, operator, p.Name)
		if err := c.s.topology.PutPolicy(c.r.Context(), p); err != nil {
			return err
		}
		return c.createdOrUpdated(absent != nil)
	}
}

// deletePolicy is DELETE /api/policies/{vhost}/{name}.
func deletePolicy(operator bool) handler {
	return func(c *call) error {
		err := c.s.topology.DropPolicy(c.r.Context(), c.args[0], operator, c.args[1])
		if err != nil && kernel.CodeOf(err) == kernel.CodeNotFound {
			return errNotFound
		}
		if err != nil {
			return err
		}
		return c.noContent()
	}
}
