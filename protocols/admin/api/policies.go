package api

import "github.com/trivium-mq/trivium/kernel/rules/fieldtable"

// The operations for policies.
var (
	ListPolicies = declare[TenantPath, List[Policy]](sectionQueues, Declaration{
		Route:   "GET /api/policies[/{vhost}]",
		Summary: "List policies",
		Role:    RoleManagement,
		Tenant:  OwnTenant,
		Audit:   NotAudited,
		Lenient: true,
	})

	GetPolicy = declare[ObjectPath, *Policy](sectionQueues, Declaration{
		Route:   "GET /api/policies/{vhost}/{name}",
		Summary: "Get a policy",
		Role:    RolePolicymaker,
		Tenant:  OwnTenant,
		Audit:   NotAudited,
		Lenient: true,
		Columns: true,
	})

	PutPolicy = declare[PutPolicyRequest, PutResult](sectionQueues, Declaration{
		Route:   "PUT /api/policies/{vhost}/{name}",
		Summary: "Create or change a policy",
		Role:    RolePolicymaker,
		Tenant:  OwnTenant,
		Audit:   AuditChange,
		Lenient: true,

		Conditional: true,
	})

	DeletePolicy = declare[DeletePolicyRequest, NoContent](sectionQueues, Declaration{
		Route:   "DELETE /api/policies/{vhost}/{name}",
		Summary: "Delete a policy",
		Role:    RolePolicymaker,
		Tenant:  OwnTenant,
		Audit:   AuditChange,
		Lenient: true,
	})

	ListOperatorPolicies = declare[TenantPath, List[Policy]](sectionQueues, Declaration{
		Route:   "GET /api/operator-policies[/{vhost}]",
		Summary: "List operator policies",
		Role:    RolePolicymaker,
		Tenant:  OwnTenant,
		Audit:   NotAudited,
		Lenient: true,
	})

	GetOperatorPolicy = declare[ObjectPath, *Policy](sectionQueues, Declaration{
		Route:   "GET /api/operator-policies/{vhost}/{name}",
		Summary: "Get an operator policy",
		Role:    RoleAdministrator,
		Tenant:  OwnTenant,
		Audit:   NotAudited,
		Lenient: true,
		Columns: true,
	})

	PutOperatorPolicy = declare[PutPolicyRequest, PutResult](sectionQueues, Declaration{
		Route:   "PUT /api/operator-policies/{vhost}/{name}",
		Summary: "Create or change an operator policy",
		Role:    RoleAdministrator,
		Tenant:  OwnTenant,
		Audit:   AuditChange,
		Lenient: true,

		Conditional: true,
	})

	DeleteOperatorPolicy = declare[DeletePolicyRequest, NoContent](sectionQueues, Declaration{
		Route:   "DELETE /api/operator-policies/{vhost}/{name}",
		Summary: "Delete an operator policy",
		Role:    RoleAdministrator,
		Tenant:  OwnTenant,
		Audit:   AuditChange,
		Lenient: true,
	})
)

// PutPolicyRequest creates or replaces a policy or an operator policy.
type PutPolicyRequest struct {
	ObjectPath
	LossGuard
	Body PolicySettings
}

// DeletePolicyRequest deletes a policy or an operator policy.
type DeletePolicyRequest struct {
	ObjectPath
	LossGuard
}

// Policy describes a policy or an operator policy.
type Policy struct {
	VHost      string         `json:"vhost,omitempty"`
	Name       string         `json:"name"`
	Pattern    string         `json:"pattern"`
	ApplyTo    string         `json:"apply-to"`
	Definition map[string]any `json:"definition"`
	Priority   int            `json:"priority"`
}

// PolicySettings is the part of a definition that is also the body of PUT /api/policies/{vhost}/{name}.
type PolicySettings struct {
	Pattern    *string            `json:"pattern"`
	ApplyTo    string             `json:"apply-to"`
	Definition *fieldtable.Object `json:"definition"`
	Priority   Int                `json:"priority"`
}
