package accounts

import (
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/users"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/definitions"
	"github.com/trivium-mq/trivium/protocols/admin/match"
	"github.com/trivium-mq/trivium/protocols/admin/objects"
	"github.com/trivium-mq/trivium/protocols/admin/request"
)

func matchRules(c *request.Caller, req *api.RulesRequest) (*api.MatchReport, error) {
	c.RefusalRecorded = true
	req.Body.VHost, req.Body.User = req.VHost, req.User
	set, err := definitions.ParseRuleSet(&req.Body)
	if err != nil {
		return nil, err
	}
	return reportMatches(c, set, ""), nil
}

func matchRoleRules(c *request.Caller, req *api.RoleRulesRequest) (*api.MatchReport, error) {
	c.RefusalRecorded = true
	set, err := parseRoleRules(req)
	if err != nil {
		return nil, err
	}
	return reportMatches(c, set, req.Name), nil
}

func reportMatches(c *request.Caller, set kernel.RuleSet, role string) *api.MatchReport {
	return new(match.Rules(c.Ctx, c.Broker.View, match.RuleQuery{
		Rules:          set,
		Role:           role,
		Authenticators: c.Broker.Authenticators(),
		Stored:         objects.StoredObjects{Caller: c},
		Topology:       c.Topology,
	}))
}

func matchRevocation(c *request.Caller, req *api.UserPath) (*api.MatchReport, error) {
	if err := users.CheckExternalUser(req.User); err != nil {
		return nil, err
	}

	has, err := objects.StoredObjects{Caller: c}.Activity(req.User)
	if err != nil {
		return nil, err
	}
	return new(match.Revocation(c.Ctx, c.Broker.View, req.User, c.Broker.Authenticators(), has)), nil
}
