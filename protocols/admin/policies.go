package admin

import (
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/access"
	"github.com/trivium-mq/trivium/kernel/rules/fieldtable"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/definitions"
	"github.com/trivium-mq/trivium/protocols/admin/match"
	"github.com/trivium-mq/trivium/protocols/admin/rest"
)

func (s *Server) policyInfo(p *kernel.Policy) api.Policy {
	return api.Policy{
		VHost:      p.Tenant,
		Name:       p.Name,
		Pattern:    p.Pattern,
		ApplyTo:    string(p.ApplyTo),
		Definition: fieldtable.ObjectOf(p.Definition),
		Priority:   p.Priority,
	}
}

// listPolicies lists the policies of the virtual host in the path, or of all that the user
// may see.
func listPolicies(operator bool) handler[api.TenantPath, *rest.Rows[api.Policy]] {
	return func(c *caller, req *api.TenantPath) (*rest.Rows[api.Policy], error) {
		vhosts := c.selectedVHosts(req.VHost)
		rows := slices.DeleteFunc(c.s.topology.Policies(), func(p kernel.Policy) bool {
			return p.Operator != operator || !slices.Contains(vhosts, p.Tenant)
		})
		name := func(p *kernel.Policy) string { return p.Name }
		return rest.List(rows, name, func(p *kernel.Policy) api.Policy { return c.s.policyInfo(p) }), nil
	}
}

func getPolicy(operator bool) handler[api.ObjectPath, *api.Policy] {
	return func(c *caller, req *api.ObjectPath) (*api.Policy, error) {
		p, err := c.s.topology.Policy(req.VHost, operator, req.Name)
		if err != nil {
			return nil, rest.ErrNotFound
		}
		return new(c.s.policyInfo(&p)), nil
	}
}

// policyAuthor returns the kernel.Policy.Author of a policy that the caller sets.
func (c *caller) policyAuthor(tenant string) kernel.Owner {
	if c.hasRole(api.RoleAdministrator) { // an administrator could grant itself any permission
		return kernel.Unrestricted
	}
	return access.OwnerOf(c.user.Identity(tenant))
}

func putPolicy(operator bool) handler[api.PutPolicyRequest, api.PutResult] {
	return func(c *caller, req *api.PutPolicyRequest) (api.PutResult, error) {
		p, err := req.Body.Policy(req.VHost, operator, req.Name)
		if err != nil {
			return api.PutResult{}, err
		}

		p.Author = c.policyAuthor(p.Tenant)
		c.Audit(definitions.PolicyFields(&p))
		if err := c.s.topology.CheckPolicyDenials(p); err != nil {
			return api.PutResult{}, err
		}
		if err := c.guardPolicy(req.LossGuard, p); err != nil {
			return api.PutResult{}, err
		}

		_, absent := c.s.topology.Policy(p.Tenant, operator, p.Name)
		if err := c.s.topology.PutPolicy(c.ctx, p); err != nil {
			return api.PutResult{}, err
		}
		return api.PutResult{Created: absent != nil}, nil
	}
}

func deletePolicy(operator bool) handler[api.DeletePolicyRequest, api.NoContent] {
	return func(c *caller, req *api.DeletePolicyRequest) (api.NoContent, error) {
		drop := func(d *match.Draft) { d.DropPolicy(req.VHost, operator, req.Name) }
		if err := c.guardChange(req.LossGuard, req.VHost, drop); err != nil {
			return api.NoContent{}, err
		}

		err := c.s.topology.DropPolicy(c.ctx, req.VHost, operator, req.Name)
		if err != nil && kernel.CodeOf(err) == kernel.CodeNotFound {
			return api.NoContent{}, rest.ErrNotFound
		}
		return api.NoContent{}, err
	}
}
