package api

import "github.com/trivium-mq/trivium/kernel/rules/access"

// The operations for rules.
var (
	ListAccess = declare[NoParameters, List[AccessRow]](sectionAccess, Declaration{
		Route:   "GET /api/access",
		Summary: "List the rules, patterns and tags of all users and roles",
		Role:    RoleAdministrator,
		Audit:   NotAudited,
	})

	ListUserAccess = declare[UserPath, List[AccessRow]](sectionAccess, Declaration{
		Route:   "GET /api/users/{user}/access",
		Summary: "List all that applies to a user, from every source",
		Role:    RoleAdministrator,
		Audit:   NotAudited,
	})

	ListRules = declare[NoParameters, List[RuleSet]](sectionAccess, Declaration{
		Route:   "GET /api/rules",
		Summary: "List rules",
		Role:    RoleAdministrator,
		Audit:   NotAudited,
	})

	ListUserRules = declare[UserPath, List[RuleSet]](sectionAccess, Declaration{
		Route:   "GET /api/users/{user}/rules",
		Summary: "List the rules of a user",
		Role:    RoleAdministrator,
		Audit:   NotAudited,
	})

	ListVHostRules = declare[TenantPath, List[RuleSet]](sectionAccess, Declaration{
		Route:   "GET /api/vhosts/{vhost}/rules",
		Summary: "List the rules of a tenant",
		Role:    RoleAdministrator,
		Tenant:  AnyTenant,
		Audit:   NotAudited,
	})

	GetRules = declare[TenantUserPath, *RuleSet](sectionAccess, Declaration{
		Route:   "GET /api/rules/{vhost}/{user}",
		Summary: "Get a user's rules in a tenant",
		Role:    RoleAdministrator,
		Tenant:  AnyTenant,
		Audit:   NotAudited,
		Columns: true,
	})

	PutRules = declare[RulesRequest, PutResult](sectionAccess, Declaration{
		Route:   "PUT /api/rules/{vhost}/{user}",
		Summary: "Replace a user's rules in a tenant",
		Role:    RoleAdministrator,
		Tenant:  AnyTenant,
		Audit:   AuditChange,
		DryRun:  ListsStops,
		MaxBody: rulesBody,

		Conditional: true,
	})

	AddRules = declare[RulesRequest, NoContent](sectionAccess, Declaration{
		Route:   "POST /api/rules/{vhost}/{user}",
		Summary: "Add to a user's rules in a tenant",
		Role:    RoleAdministrator,
		Tenant:  AnyTenant,
		Audit:   AuditChange,
		DryRun:  ListsStops,
		MaxBody: rulesBody,
	})

	RemoveRules = declare[RulesRequest, NoContent](sectionAccess, Declaration{
		Route:       "POST /api/rules/{vhost}/{user}/remove",
		Summary:     "Remove some of a user's rules in a tenant",
		Description: removalDescription,
		Role:        RoleAdministrator,
		Tenant:      AnyTenant,
		Audit:       AuditChange,
		DryRun:      ListsStops,
		MaxBody:     rulesBody,
	})

	DeleteRules = declare[DeleteRulesRequest, NoContent](sectionAccess, Declaration{
		Route:   "DELETE /api/rules/{vhost}/{user}",
		Summary: "Delete a user's rules in a tenant",
		Role:    RoleAdministrator,
		Tenant:  AnyTenant,
		Audit:   AuditChange,
		DryRun:  ListsStops,
	})

	AddRoleRules = declare[RoleRulesRequest, NoContent](sectionAccess, Declaration{
		Route:   "POST /api/roles/{name}/rules/{vhost}",
		Summary: "Add to a role's rules in a tenant, creating the role if necessary",
		Role:    RoleAdministrator,
		Tenant:  AnyTenant,
		Audit:   AuditChange,
		DryRun:  ListsStops,
		MaxBody: rulesBody,
	})

	RemoveRoleRules = declare[RoleRulesRequest, NoContent](sectionAccess, Declaration{
		Route:       "POST /api/roles/{name}/rules/{vhost}/remove",
		Summary:     "Remove some of a role's rules in a tenant",
		Description: removalDescription,
		Role:        RoleAdministrator,
		Tenant:      AnyTenant,
		Audit:       AuditChange,
		DryRun:      ListsStops,
		MaxBody:     rulesBody,
	})

	DeleteRoleRules = declare[DeleteRoleRulesRequest, NoContent](sectionAccess, Declaration{
		Route:   "DELETE /api/roles/{name}/rules/{vhost}",
		Summary: "Delete a role's rules in a tenant",
		Role:    RoleAdministrator,
		Tenant:  AnyTenant,
		Audit:   AuditChange,
		DryRun:  ListsStops,
	})

	TestRules = declare[TestRulesRequest, []RuleCheck](sectionAccess, Declaration{
		Route:   "GET /api/rules/{vhost}/{user}/test",
		Summary: "Test a user's rules",
		Role:    RoleAdministrator,
		Tenant:  AnyTenant,
		Audit:   NotAudited,
	})
)

// rulesBody limits a request with rules, in bytes.
const rulesBody = 4 * (access.MaxMQTTBytes + access.MaxACLBytes)

const removalDescription = "A rule without an effect stands for both effects, and one without exceptions for any. " +
	"If one of the rules does not exist, none is removed."

// RulesRequest sets, adds or removes rules of a user. The names in the path override those in the body.
type RulesRequest struct {
	TenantUserPath
	Body RuleSet
}

// DeleteRulesRequest deletes the rules of a user.
type DeleteRulesRequest struct {
	TenantUserPath
	OnlyMQTT bool `query:"only_mqtt"` // Deletes only the MQTT rules.
}

// RoleRulesRequest adds or removes rules of a role.
type RoleRulesRequest struct {
	RoleTenantPath
	Body Rules
}

// Rules is the body of a RoleRulesRequest.
type Rules struct {
	MQTT []MQTTRule `json:"mqtt,omitempty"`
	ACLs []ACL      `json:"acls,omitempty"`
}

// DeleteRoleRulesRequest deletes the rules of a role. Its patterns stay.
type DeleteRoleRulesRequest struct {
	RoleTenantPath
	OnlyMQTT bool `query:"only_mqtt"` // Deletes only the MQTT rules.
}

// TestRulesRequest asks what a user may do to an MQTT topic, or to a resource with a name.
type TestRulesRequest struct {
	TenantUserPath
	Topic    string   `query:"topic"`     // An MQTT topic name or filter.
	ClientID string   `query:"client_id"` // Replaces {client_id} in MQTT rules.
	Resource *string  `query:"resource"`  // queue, exchange, topic, group, transactional_id or cluster.
	Name     string   `query:"name"`      // The name of the resource.
	Roles    []string `query:"role"`      // The roles of an external identity, unless its CA gives all identities the same roles.
}

// RuleCheck is the result of TestRules for one kind of access.
type RuleCheck struct {
	Access  string    `json:"access"`
	Allowed bool      `json:"allowed"`
	Reason  string    `json:"reason"`
	Rule    *MQTTRule `json:"rule,omitempty"`
	ACL     *ACL      `json:"acl,omitempty"`
	Role    string    `json:"role,omitempty"`
}

// AccessRow is a line in the table of all that users and roles may do: a rule, a pattern, a topic permission or a tag.
type AccessRow struct {
	VHost    string `json:"vhost"`
	User     string `json:"user,omitempty"`
	Role     string `json:"role,omitempty"`
	Effect   string `json:"effect"` // allow, deny, or narrow for a topic permission
	Access   string `json:"access"`
	Resource string `json:"resource"`
	// Match says in words what the other fields select.
	Match string `json:"match"`

	Filter   string   `json:"filter,omitempty"`
	Except   []string `json:"except,omitempty"`
	Others   bool     `json:"others,omitempty"`
	Name     string   `json:"name,omitempty"`
	Prefix   string   `json:"prefix,omitempty"`
	Pattern  string   `json:"pattern,omitempty"`
	Exchange string   `json:"exchange,omitempty"`
}

// MQTTRule describes a kernel.MQTTRule.
type MQTTRule struct {
	Effect string   `json:"effect"`
	Access string   `json:"access"`
	Filter string   `json:"filter,omitempty"`
	Except []string `json:"except,omitempty"`
	Others bool     `json:"others,omitempty"` // denies every topic that no MQTT rule allows; its access may be omitted
}

// UnmarshalJSON refuses unknown fields, so that no rule means something else than was written.
func (r *MQTTRule) UnmarshalJSON(text []byte) error {
	type plain MQTTRule
	return decodeStrictly(text, (*plain)(r))
}

// ACL describes a kernel.ACL.
type ACL struct {
	Effect   string `json:"effect"`
	Access   string `json:"access"`
	Resource string `json:"resource"`
	Name     string `json:"name"` // may be omitted for the cluster
	Prefix   bool   `json:"prefix,omitempty"`
}

// UnmarshalJSON refuses unknown fields, so that no rule means something else than was written.
func (a *ACL) UnmarshalJSON(text []byte) error {
	type plain ACL
	return decodeStrictly(text, (*plain)(a))
}

// RuleSet describes a kernel.RuleSet.
type RuleSet struct {
	User  string     `json:"user"`
	VHost string     `json:"vhost"`
	MQTT  []MQTTRule `json:"mqtt"`
	ACLs  []ACL      `json:"acls"`
}
