package api

import (
	"encoding/json"
	"net/http"
)

// The operations for definitions.
var (
	ExportDefinitions = declare[TenantPath, Definitions](sectionDefinitions, Declaration{
		Route:   "GET /api/definitions[/{vhost}]",
		Summary: "Export the definitions",
		Role:    RoleAdministrator,
		Tenant:  OwnTenant,
		Audit:   AuditExport,
		Lenient: true,
	})

	ImportDefinitions = declare[ImportRequest, *ImportReport](sectionDefinitions, Declaration{
		Route:            "POST /api/definitions[/{vhost}]",
		Summary:          "Import definitions",
		Role:             RoleAdministrator,
		Tenant:           OwnTenant,
		Audit:            AuditChange,
		DryRun:           OwnDryRun,
		Lenient:          true,
		HandlerReadsBody: true,
		Statuses:         []int{http.StatusOK, http.StatusNoContent},
	})

	PutDefinitions = declare[ImportRequest, *ImportReport](sectionDefinitions, Declaration{
		Route:            "PUT /api/definitions[/{vhost}]",
		Summary:          "Import definitions",
		Role:             RoleAdministrator,
		Tenant:           OwnTenant,
		Audit:            AuditChange,
		DryRun:           OwnDryRun,
		Lenient:          true,
		HandlerReadsBody: true,
		Statuses:         []int{http.StatusOK, http.StatusNoContent},
	})

	DiffDefinitions = declare[CompareRequest, DefinitionsComparison](sectionDefinitions, Declaration{
		Route:            "POST /api/definitions-diff[/{vhost}]",
		Summary:          "Compare definitions with the cluster",
		Description:      "Changes nothing. The response has no secrets.",
		Role:             RoleAdministrator,
		Tenant:           OwnTenant,
		Audit:            AuditExport,
		HandlerReadsBody: true,
	})

	ApplyDefinitions = declare[ApplyRequest, DefinitionsComparison](sectionDefinitions, Declaration{
		Route:            "POST /api/definitions-apply[/{vhost}]",
		Summary:          "Change the cluster to what definitions say",
		Description:      "Changes nothing if a change is impossible or the file has problems (400), or if a risk is not confirmed (409).",
		Role:             RoleAdministrator,
		Tenant:           OwnTenant,
		Audit:            AuditChange,
		HandlerReadsBody: true,
	})

	ListGlobalParameters = declare[NoParameters, List[GlobalParameter]](sectionDefinitions, Declaration{
		Route:   "GET /api/global-parameters",
		Summary: "List global parameters",
		Role:    RolePolicymaker,
		Audit:   NotAudited,
		Lenient: true,
	})

	GetGlobalParameter = declare[NamePath, NoContent](sectionDefinitions, Declaration{
		Route:   "GET /api/global-parameters/{name}",
		Summary: "Not supported",
		Role:    RolePolicymaker,
		Audit:   NotAudited,
		Lenient: true,
	})

	PutGlobalParameter = declare[NamePath, NoContent](sectionDefinitions, Declaration{
		Route:   "PUT /api/global-parameters/{name}",
		Summary: "Not supported",
		Role:    RolePolicymaker,
		Audit:   AuditChange,
		Lenient: true,
	})

	DeleteGlobalParameter = declare[NamePath, NoContent](sectionDefinitions, Declaration{
		Route:   "DELETE /api/global-parameters/{name}",
		Summary: "Not supported",
		Role:    RolePolicymaker,
		Audit:   AuditChange,
		Lenient: true,
	})
)

// ImportRequest imports definitions, into one tenant if the path names one.
type ImportRequest struct {
	TenantPath
	LossGuard
	DryRun          bool `query:"dry_run"`          // Changes nothing, and lists the problems.
	SkipUnsupported bool `query:"skip_unsupported"` // Skips the objects with problems, and imports the rest.
	Body            Definitions
}

// DiffRequest compares definitions with the cluster, or with one tenant if the path names one.
type DiffRequest struct {
	TenantPath
	// The kinds of objects to delete if only the cluster has them, separated by commas: users, roles, rights,
	// policies, routes, shovels or bindings.
	Prune string `query:"prune"`
	Body  Definitions
}

// CompareRequest lists the changes of a DiffRequest without making them.
type CompareRequest struct {
	DiffRequest
	// Compares only the fields that the file gives, as an import does, and checks no change.
	KeepOmitted bool `query:"keep_omitted"`
}

// ApplyRequest makes the changes that a DiffRequest lists.
type ApplyRequest struct {
	DiffRequest
	// Confirmation is required if a change has a risk. Copy it from the response of the comparison.
	Confirmation string `query:"confirmation"`
}

// Definitions is JSON or YAML in RabbitMQ's format, with the further fields that http.md lists.
type Definitions json.RawMessage

// GlobalParameter is a runtime parameter of the whole broker.
type GlobalParameter struct {
	Name  string `json:"name"`
	Value any    `json:"value"`
}
