package objects

import (
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/rules/access"
	"github.com/trivium-mq/trivium/kernel/rules/fieldtable"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/definitions"
	"github.com/trivium-mq/trivium/protocols/admin/request"
	"github.com/trivium-mq/trivium/protocols/admin/rest"
)

func policyInfo(s *request.Backend, p *kernel.Policy) api.Policy {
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
func listPolicies(operator bool) request.Handler[api.TenantPath, *rest.Rows[api.Policy]] {
	return func(c *request.Caller, req *api.TenantPath) (*rest.Rows[api.Policy], error) {
		vhosts := c.SelectedVHosts(req.VHost)
		rows := slices.DeleteFunc(c.Topology.Policies(), func(p kernel.Policy) bool {
			return p.Operator != operator || !slices.Contains(vhosts, p.Tenant)
		})
		name := func(p *kernel.Policy) string { return p.Name }
		return rest.List(rows, name, func(p *kernel.Policy) api.Policy { return policyInfo(c.Backend, p) }), nil
	}
}

func getPolicy(operator bool) request.Handler[api.ObjectPath, *api.Policy] {
	return func(c *request.Caller, req *api.ObjectPath) (*api.Policy, error) {
		p, err := c.Topology.Policy(req.VHost, operator, req.Name)
		if err != nil {
			return nil, rest.ErrNotFound
		}
		return new(policyInfo(c.Backend, &p)), nil
	}
}

// policyAuthor returns the kernel.Policy.Author of a policy that the caller sets.
func policyAuthor(c *request.Caller, tenant string) kernel.Owner {
	if c.HasRole(api.RoleAdministrator) { // an administrator could grant itself any permission
		return kernel.Unrestricted
	}
	return access.OwnerOf(c.User.Identity(tenant))
}

func putPolicy(operator bool) request.Handler[api.PutPolicyRequest, api.PutResult] {
	return func(c *request.Caller, req *api.PutPolicyRequest) (api.PutResult, error) {
		p, err := definitions.ParsePolicy(&req.Body, req.VHost, operator, req.Name)
		if err != nil {
			return api.PutResult{}, err
		}

		p.Author = policyAuthor(c, p.Tenant)
		c.Audit(definitions.PolicyFields(&p))
		if err := c.Topology.CheckPolicyDenials(p); err != nil {
			return api.PutResult{}, err
		}

		_, absent := c.Topology.Policy(p.Tenant, operator, p.Name)
		err = changeGuarded(c, req.LossGuard, p.Tenant, func(s *topology.Service) error { return s.PutPolicy(c.Ctx, p) })
		return api.PutResult{Created: absent != nil}, err
	}
}

func deletePolicy(operator bool) request.Handler[api.DeletePolicyRequest, api.NoContent] {
	return func(c *request.Caller, req *api.DeletePolicyRequest) (api.NoContent, error) {
		err := changeGuarded(c, req.LossGuard, req.VHost, func(s *topology.Service) error {
			return s.DropPolicy(c.Ctx, req.VHost, operator, req.Name)
		})
		if err != nil && kernel.CodeOf(err) == kernel.CodeNotFound {
			return api.NoContent{}, rest.ErrNotFound
		}
		return api.NoContent{}, err
	}
}
