package accounts

import (
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/definitions"
	"github.com/trivium-mq/trivium/protocols/admin/request"
	"github.com/trivium-mq/trivium/protocols/admin/rest"
)

// These operations change a part of a role atomically, within the catalog commit. A client that instead reads the whole
// role and writes it back would undo what others have changed meanwhile.

// changeRole changes a role atomically, and audits the result. edit may modify the role's list of permissions,
// but not the slices of an element.
func changeRole(c *request.Caller, name string, create bool, edit func(*kernel.Role) error) error {
	var old, changed kernel.Role
	err := c.Broker.ChangeRole(c.Ctx, name, create, func(role *kernel.Role) error {
		old = *role
		role.Rules = slices.Clone(role.Rules)
		err := edit(role)
		changed = *role
		return err
	})

	if err == nil {
		c.Audit(definitions.RoleFields(&changed))
		c.Warn(c.Config.Configured.TopicService.RoleWarning(&old, &changed))
	}
	if kernel.CodeOf(err) == kernel.CodeNotFound {
		return rest.ErrNotFound
	}
	return err
}

// permissionIn returns the index of a role's permission in a tenant. It adds an empty permission if the role has none
// there.
func permissionIn(role *kernel.Role, tenant string) int {
	if i := slices.IndexFunc(role.Rules, func(p kernel.Rule) bool { return p.Tenant == tenant }); i >= 0 {
		return i
	}
	role.Rules = append(role.Rules, kernel.Rule{Tenant: tenant})
	return len(role.Rules) - 1
}

func patchRole(c *request.Caller, req *api.PatchRoleRequest) (api.NoContent, error) {
	patch := &req.Body
	return api.NoContent{}, changeRole(c, req.Name, true, func(role *kernel.Role) error {
		if patch.Description != nil {
			role.Description = *patch.Description
		}
		if patch.Tags != nil {
			role.Tags = *patch.Tags
		}

		for _, patterns := range patch.Permissions {
			i := permissionIn(role, patterns.VHost)
			setPatterns(&role.Rules[i], patterns)
		}
		return nil
	})
}

func setPatterns(p *kernel.Rule, patterns api.RolePatterns) {
	p.Configure, p.Write, p.Read = patterns.Configure, patterns.Write, patterns.Read
	for _, topic := range patterns.Topics {
		others := slices.DeleteFunc(slices.Clone(p.Topics), func(t kernel.TopicRule) bool { return t.Exchange == topic.Exchange })
		p.Topics = append(others, kernel.TopicRule(topic))
	}
}

func deleteRolePermission(c *request.Caller, req *api.RoleTenantPath) (api.NoContent, error) {
	return api.NoContent{}, changeRole(c, req.Name, false, func(role *kernel.Role) error {
		role.Rules = slices.DeleteFunc(role.Rules, func(p kernel.Rule) bool { return p.Tenant == req.VHost })
		return nil
	})
}

// changeRoleRules changes the rules of a role in a tenant atomically.
func changeRoleRules(c *request.Caller, path api.RoleTenantPath, create bool, edit ruleEdit) error {
	return changeRole(c, path.Name, create, func(role *kernel.Role) error {
		i := permissionIn(role, path.VHost)
		p := &role.Rules[i]
		set := kernel.RuleSet{MQTT: p.MQTT, ACLs: p.ACLs}
		if err := edit(&set); err != nil {
			return err
		}
		p.MQTT, p.ACLs = set.MQTT, set.ACLs

		// A permission that only had rules must not go on giving access to the tenant.
		if set.IsEmpty() && len(p.Topics) == 0 && p.Configure+p.Write+p.Read == "" {
			role.Rules = slices.Delete(role.Rules, i, i+1)
		}
		return nil
	})
}

// parseRoleRules returns the rules in a request, with its tenant.
func parseRoleRules(req *api.RoleRulesRequest) (kernel.RuleSet, error) {
	role := api.RoleDefinition{
		Name:        req.Name,
		Permissions: []api.RolePermission{{VHost: req.VHost, MQTT: req.Body.MQTT, ACLs: req.Body.ACLs}},
	}
	parsed, err := definitions.ParseRole(&role)
	if err != nil {
		return kernel.RuleSet{}, err
	}
	return kernel.RuleSet{Tenant: req.VHost, MQTT: parsed.Rules[0].MQTT, ACLs: parsed.Rules[0].ACLs}, nil
}

func addRoleRules(c *request.Caller, req *api.RoleRulesRequest) (api.NoContent, error) {
	added, err := parseRoleRules(req)
	if err != nil {
		return api.NoContent{}, err
	}
	return api.NoContent{}, changeRoleRules(c, req.RoleTenantPath, true, adding(added))
}

func removeRoleRules(c *request.Caller, req *api.RoleRulesRequest) (api.NoContent, error) {
	edit, err := removing(req.Name, req.Body)
	if err != nil {
		return api.NoContent{}, err
	}
	return api.NoContent{}, changeRoleRules(c, req.RoleTenantPath, false, edit)
}

func deleteRoleRules(c *request.Caller, req *api.DeleteRoleRulesRequest) (api.NoContent, error) {
	return api.NoContent{}, changeRoleRules(c, req.RoleTenantPath, false, clearing(req.OnlyMQTT))
}
