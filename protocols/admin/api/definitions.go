package api

import (
	"encoding/json"
	"net/http"

	"github.com/trivium-mq/trivium/kernel/broker/definitions"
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

	ImportDefinitions = declare[ImportRequest, *definitions.Report](sectionDefinitions, Declaration{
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

	PutDefinitions = declare[ImportRequest, *definitions.Report](sectionDefinitions, Declaration{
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

	ListGlobalParameters = declare[NoParameters, List[definitions.GlobalParameter]](sectionDefinitions, Declaration{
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
	DryRun          bool `query:"dry_run"`          // Changes nothing, and lists the problems.
	SkipUnsupported bool `query:"skip_unsupported"` // Imports all but the problems.
	Body            Definitions
}

// Definitions has RabbitMQ's format, with the further fields that http.md lists.
type Definitions json.RawMessage
