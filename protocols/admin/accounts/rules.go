package accounts

import (
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/users"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/definitions"
	"github.com/trivium-mq/trivium/protocols/admin/request"
	"github.com/trivium-mq/trivium/protocols/admin/rest"
)

// listRuleSets lists the rules of the users and tenants that match want.
func listRuleSets(c *request.Caller, want func(*kernel.RuleSet) bool) *rest.Rows[api.RuleSet] {
	rows := slices.DeleteFunc(c.Broker.RuleSets(), func(set kernel.RuleSet) bool { return !want(&set) })
	return rest.List(rows, func(set *kernel.RuleSet) string { return set.User }, definitions.DescribeRuleSet)
}

func listRules(c *request.Caller, _ *api.NoParameters) (*rest.Rows[api.RuleSet], error) {
	return listRuleSets(c, func(*kernel.RuleSet) bool { return true }), nil
}

func userRules(c *request.Caller, req *api.UserPath) (*rest.Rows[api.RuleSet], error) {
	return listRuleSets(c, func(set *kernel.RuleSet) bool { return set.User == req.User }), nil
}

func vhostRules(c *request.Caller, req *api.TenantPath) (*rest.Rows[api.RuleSet], error) {
	if !c.Topology.HasTenant(req.VHost) {
		return nil, rest.ErrNotFound
	}
	return listRuleSets(c, func(set *kernel.RuleSet) bool { return set.Tenant == req.VHost }), nil
}

func getRules(c *request.Caller, req *api.TenantUserPath) (*api.RuleSet, error) {
	set := c.Broker.RuleSet(req.VHost, req.User)
	if set.IsEmpty() {
		return nil, rest.ErrNotFound
	}
	return new(definitions.DescribeRuleSet(&set)), nil
}

func deleteRules(c *request.Caller, req *api.DeleteRulesRequest) (api.NoContent, error) {
	if set := c.Broker.RuleSet(req.VHost, req.User); set.IsEmpty() {
		return api.NoContent{}, rest.ErrNotFound
	}
	if req.OnlyMQTT {
		c.Audit(request.Fields{"only_mqtt": true})
	}
	return api.NoContent{}, changeRules(c, req.TenantUserPath, clearing(req.OnlyMQTT))
}

// changeRules changes the rules of a user atomically.
func changeRules(c *request.Caller, path api.TenantUserPath, edit ruleEdit) error {
	var refused error
	change := users.RuleChange{Tenant: path.VHost, User: path.User}
	change.Edit = func(set *kernel.RuleSet) {
		old := set.MQTT
		refused = edit(set)
		c.Warn(c.Config.Configured.TopicService.UserWarning(path.User, old, set.MQTT))
	}

	if err := c.Broker.ChangeRules(c.Ctx, change); err != nil {
		return permissionError(err)
	}
	return refused
}

// parseRules audits and returns the rules in a request for the path's user.
func parseRules(c *request.Caller, req *api.RulesRequest) (kernel.RuleSet, error) {
	req.Body.VHost, req.Body.User = req.VHost, req.User
	set, err := definitions.ParseRuleSet(&req.Body)
	if err == nil {
		c.Audit(definitions.RuleSetFields(&set))
	}
	return set, err
}

func putRules(c *request.Caller, req *api.RulesRequest) (api.PutResult, error) {
	set, err := parseRules(c, req)
	if err != nil {
		return api.PutResult{}, err
	}

	old := c.Broker.RuleSet(set.Tenant, set.User)
	replace := func(s *kernel.RuleSet) error {
		*s = set
		return nil
	}
	if err := changeRules(c, req.TenantUserPath, replace); err != nil {
		return api.PutResult{}, err
	}
	return api.PutResult{Created: old.IsEmpty()}, nil
}

func addRules(c *request.Caller, req *api.RulesRequest) (api.NoContent, error) {
	added, err := parseRules(c, req)
	if err != nil {
		return api.NoContent{}, err
	}
	return api.NoContent{}, changeRules(c, req.TenantUserPath, adding(added))
}

func removeRules(c *request.Caller, req *api.RulesRequest) (api.NoContent, error) {
	if set := c.Broker.RuleSet(req.VHost, req.User); set.IsEmpty() {
		return api.NoContent{}, rest.ErrNotFound
	}

	named := api.Rules{MQTT: req.Body.MQTT, ACLs: req.Body.ACLs}
	edit, err := removing(req.User, named)
	if err != nil {
		return api.NoContent{}, err
	}

	c.Audit(request.Fields{"tenant": req.VHost, "name": req.User, "mqtt": named.MQTT, "acls": named.ACLs})
	return api.NoContent{}, changeRules(c, req.TenantUserPath, edit)
}
