package api

import (
	"net/http"

	"github.com/trivium-mq/trivium/kernel/rules/fieldtable"
)

// The operations for bindings.
var (
	ListBindings = declare[TenantPath, List[Binding]](sectionExchanges, Declaration{
		Route:   "GET /api/bindings[/{vhost}]",
		Summary: "List bindings",
		Role:    RoleManagement,
		Tenant:  OwnTenant,
		Audit:   NotAudited,
		Lenient: true,
	})

	ListSourceBindings = declare[ObjectPath, List[Binding]](sectionExchanges, Declaration{
		Route:   "GET /api/exchanges/{vhost}/{name}/bindings/source",
		Summary: "List the bindings from an exchange",
		Role:    RoleManagement,
		Tenant:  OwnTenant,
		Audit:   NotAudited,
		Lenient: true,
	})

	ListDestinationBindings = declare[ObjectPath, List[Binding]](sectionExchanges, Declaration{
		Route:   "GET /api/exchanges/{vhost}/{name}/bindings/destination",
		Summary: "List the bindings to an exchange",
		Role:    RoleManagement,
		Tenant:  OwnTenant,
		Audit:   NotAudited,
		Lenient: true,
	})

	ListQueueBindings = declare[ObjectPath, List[Binding]](sectionExchanges, Declaration{
		Route:   "GET /api/queues/{vhost}/{name}/bindings",
		Summary: "List the bindings of a queue",
		Role:    RoleManagement,
		Tenant:  OwnTenant,
		Audit:   NotAudited,
		Lenient: true,
	})

	ListTopicBindings = declare[ObjectPath, List[Binding]](sectionExchanges, Declaration{
		Route:   "GET /api/topics/{vhost}/{name}/bindings",
		Summary: "List the bindings of a topic",
		Role:    RoleManagement,
		Tenant:  OwnTenant,
		Audit:   NotAudited,
	})

	ListBindingsToQueue = declare[BindingsPath, List[Binding]](sectionExchanges, Declaration{
		Route:   "GET /api/bindings/{vhost}/e/{source}/q/{destination}",
		Summary: "List the bindings between an exchange and a queue",
		Role:    RoleManagement,
		Tenant:  OwnTenant,
		Audit:   NotAudited,
		Lenient: true,
	})

	BindQueue = declare[BindRequest, NoContent](sectionExchanges, Declaration{
		Route:    "POST /api/bindings/{vhost}/e/{source}/q/{destination}",
		Summary:  "Bind a queue to an exchange",
		Role:     RoleManagement,
		Tenant:   OwnTenant,
		Audit:    AuditChange,
		Lenient:  true,
		Statuses: []int{http.StatusCreated},
	})

	GetBindingToQueue = declare[BindingPath, *Binding](sectionExchanges, Declaration{
		Route:   "GET /api/bindings/{vhost}/e/{source}/q/{destination}/{key}",
		Summary: "Get a binding",
		Role:    RoleManagement,
		Tenant:  OwnTenant,
		Audit:   NotAudited,
		Lenient: true,
		Columns: true,
	})

	UnbindQueue = declare[BindingPath, NoContent](sectionExchanges, Declaration{
		Route:   "DELETE /api/bindings/{vhost}/e/{source}/q/{destination}/{key}",
		Summary: "Delete a binding",
		Role:    RoleManagement,
		Tenant:  OwnTenant,
		Audit:   AuditChange,
		Lenient: true,
	})

	ListBindingsToExchange = declare[BindingsPath, List[Binding]](sectionExchanges, Declaration{
		Route:   "GET /api/bindings/{vhost}/e/{source}/e/{destination}",
		Summary: "List the bindings between two exchanges",
		Role:    RoleManagement,
		Tenant:  OwnTenant,
		Audit:   NotAudited,
		Lenient: true,
	})

	BindExchange = declare[BindRequest, NoContent](sectionExchanges, Declaration{
		Route:    "POST /api/bindings/{vhost}/e/{source}/e/{destination}",
		Summary:  "Bind an exchange to another",
		Role:     RoleManagement,
		Tenant:   OwnTenant,
		Audit:    AuditChange,
		Lenient:  true,
		Statuses: []int{http.StatusCreated},
	})

	GetBindingToExchange = declare[BindingPath, *Binding](sectionExchanges, Declaration{
		Route:   "GET /api/bindings/{vhost}/e/{source}/e/{destination}/{key}",
		Summary: "Get a binding",
		Role:    RoleManagement,
		Tenant:  OwnTenant,
		Audit:   NotAudited,
		Lenient: true,
		Columns: true,
	})

	UnbindExchange = declare[BindingPath, NoContent](sectionExchanges, Declaration{
		Route:   "DELETE /api/bindings/{vhost}/e/{source}/e/{destination}/{key}",
		Summary: "Delete a binding",
		Role:    RoleManagement,
		Tenant:  OwnTenant,
		Audit:   AuditChange,
		Lenient: true,
	})
)

// BindingsPath names the bindings from an exchange to a queue or to another exchange.
type BindingsPath struct {
	TenantPath
	Source      string `path:"source"`
	Destination string `path:"destination"`
}

// BindingPath names a binding.
type BindingPath struct {
	BindingsPath
	Key string `path:"key"` // The binding's properties_key.
}

// BindRequest creates a binding. The Location header of the response has the path of the new binding.
type BindRequest struct {
	BindingsPath
	Body BindingSettings
}

// BindingSettings is the body of a BindRequest.
type BindingSettings struct {
	Key       string            `json:"routing_key"`
	Arguments fieldtable.Object `json:"arguments"`
}

// Binding describes a binding.
type Binding struct {
	Source          string         `json:"source"`
	VHost           string         `json:"vhost"`
	Destination     string         `json:"destination"`
	DestinationType string         `json:"destination_type"`
	RoutingKey      string         `json:"routing_key"`
	Arguments       map[string]any `json:"arguments"`
	PropertiesKey   string         `json:"properties_key"`
}
