package api

// The operations that say what a change would match. Each takes the same request as the change, and changes nothing.
var (
	MatchPolicy = declare[PutPolicyRequest, *MatchReport](sectionQueues, Declaration{
		Route:   "POST /api/policies/{vhost}/{name}/matches",
		Summary: "Say what a policy would get, pass over and take from other policies",
		Role:    RolePolicymaker,
		Tenant:  OwnTenant,
		Audit:   NotAudited,
	})

	MatchOperatorPolicy = declare[PutPolicyRequest, *MatchReport](sectionQueues, Declaration{
		Route:   "POST /api/operator-policies/{vhost}/{name}/matches",
		Summary: "Say what an operator policy would get, pass over and take from other operator policies",
		Role:    RoleAdministrator,
		Tenant:  OwnTenant,
		Audit:   NotAudited,
	})

	MatchRules = declare[RulesRequest, *MatchReport](sectionAccess, Declaration{
		Route:   "POST /api/rules/{vhost}/{user}/matches",
		Summary: "Say which users and objects some rules of a user would match",
		Role:    RoleAdministrator,
		Tenant:  AnyTenant,
		Audit:   NotAudited,
		MaxBody: rulesBody,
	})

	MatchRoleRules = declare[RoleRulesRequest, *MatchReport](sectionAccess, Declaration{
		Route:   "POST /api/roles/{name}/rules/{vhost}/matches",
		Summary: "Say which users and objects some rules of a role would match",
		Role:    RoleAdministrator,
		Tenant:  AnyTenant,
		Audit:   NotAudited,
		MaxBody: rulesBody,
	})

	MatchRevocation = declare[UserPath, *MatchReport](sectionAccess, Declaration{
		Route:   "GET /api/identities/{user}/revocation/matches",
		Summary: "Say which connections, sessions and queues the revocation of an identity would match",
		Role:    RoleAdministrator,
		Audit:   NotAudited,
	})
)

// MatchReport says what a change matches.
type MatchReport struct {
	Matches  []Match  `json:"matches"`
	Warnings []string `json:"warnings"` // Sentences without a capital letter or a period.
	// Partial means that not all objects were examined, or that lines were left out. Counts are then lower bounds.
	Partial bool `json:"partial"`
}

// Match is the objects of one kind that a change affects in the same way.
type Match struct {
	Kind    string   `json:"kind"`    // Such as queue, exchange, topic, group or user.
	Outcome string   `json:"outcome"` // For a policy gets, takes, passes_over, outranked or releases. Otherwise matches.
	Cause   string   `json:"cause"`   // The other policy, the unsuitable key, or the rule.
	Count   int      `json:"count"`
	Names   []string `json:"names"` // The first five in alphabetical order.
	Text    string   `json:"text"`  // All of the above in words.
}
