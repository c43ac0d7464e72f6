package api

import "github.com/trivium-mq/trivium/protocols/admin/match"

// The operations that say what a change would match. Each takes the same request as the change, and changes nothing.
var (
	MatchPolicy = declare[PutPolicyRequest, *match.Report](sectionQueues, Declaration{
		Route:   "POST /api/policies/{vhost}/{name}/matches",
		Summary: "Say what a policy would get, pass over and take from other policies",
		Role:    RolePolicymaker,
		Tenant:  OwnTenant,
		Audit:   NotAudited,
	})

	MatchOperatorPolicy = declare[PutPolicyRequest, *match.Report](sectionQueues, Declaration{
		Route:   "POST /api/operator-policies/{vhost}/{name}/matches",
		Summary: "Say what an operator policy would get, pass over and take from other operator policies",
		Role:    RoleAdministrator,
		Tenant:  OwnTenant,
		Audit:   NotAudited,
	})

	MatchRules = declare[RulesRequest, *match.Report](sectionAccess, Declaration{
		Route:   "POST /api/rules/{vhost}/{user}/matches",
		Summary: "Say which users and objects some rules of a user would match",
		Role:    RoleAdministrator,
		Tenant:  AnyTenant,
		Audit:   NotAudited,
		MaxBody: rulesBody,
	})

	MatchRoleRules = declare[RoleRulesRequest, *match.Report](sectionAccess, Declaration{
		Route:   "POST /api/roles/{name}/rules/{vhost}/matches",
		Summary: "Say which users and objects some rules of a role would match",
		Role:    RoleAdministrator,
		Tenant:  AnyTenant,
		Audit:   NotAudited,
		MaxBody: rulesBody,
	})

	MatchRevocation = declare[UserPath, *match.Report](sectionAccess, Declaration{
		Route:   "GET /api/identities/{user}/revocation/matches",
		Summary: "Say which connections, sessions and queues the revocation of an identity would match",
		Role:    RoleAdministrator,
		Audit:   NotAudited,
	})
)
