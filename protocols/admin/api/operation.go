// Package api declares the operations of the HTTP API, with their requests and responses. Package rest enforces
// the declarations, the command line sends requests with them, and `make generate` turns them into
// docs/reference/openapi.yaml. The comments on fields become the descriptions in that file.
//
// The package imports no broker code, so that a client of the API needs none. The packages that produce or parse these
// types import it.
//
// A request is a struct. Its fields with the tag path, query or header are parameters, and its field Body is
// the JSON body. If GET at the same path returns an array, the field Items takes that array as the body.
//
// A response is encoded as JSON. [NoContent], [PutResult] and [List] are special response types; see their
// documentation.
package api

import (
	"errors"
	"fmt"
	"net/http"
	"reflect"
	"slices"
	"strings"
)

// Declaration describes an operation. Route, Summary, Role and Audit must be set, and so must Tenant if the path
// names a tenant. The zero values of the other fields are the strictest ones.
type Declaration struct {
	// Route is the method and the path, as in "GET /api/queues[/{vhost}]". A segment in braces is a parameter,
	// and {vhost} is a tenant. The last segment is optional if it is in brackets.
	Route       string
	Summary     string
	Description string

	Role   Role
	Tenant TenantCheck
	Audit  Audit
	DryRun DryRun
	Needs  Readiness

	// Discards marks an operation whose purpose loses messages or removes what others depend on. It takes the
	// [DiscardGuard], and has a [DiscardPreview].
	Discards bool

	// Lenient ignores unknown fields and parameters, unless they resemble a dry run. It is for the operations that
	// RabbitMQ has too, because its tools send more than they need, and for those that probes and scrapers call.
	Lenient bool
	// Conditional is set for a PUT that takes [Preconditions]; see ConditionalPut for the other methods at its path.
	Conditional bool
	// Columns lets the parameter columns select fields of the response, as it does for every List.
	Columns bool
	// Unmetered exempts a request from the initial memory reservation, so that it never waits for other requests to
	// free memory.
	Unmetered bool

	// MaxBody limits the body in bytes. Zero means 64 KiB.
	MaxBody int64
	// HandlerReadsBody leaves the body to the handler, which may check a permission first.
	HandlerReadsBody bool

	// Statuses lists the statuses that are not errors, if they differ from the defaults for the response's type. A
	// response gets the first status, or 204 if the response is a nil pointer.
	Statuses []int
	// MediaType is the media type of a response that is not JSON.
	MediaType string

	// The function declare sets the rest.
	Section           Section
	Request, Response reflect.Type
}

// Role says who may call an operation. The tag administrator satisfies every role.
type Role uint8

// The roles. RoleNodeMonitoring and RoleNodeAdministrator are for operations that RabbitMQ does not have, and differ
// from RoleMonitoring and RoleAdministrator only in the text of the error.
const (
	RoleManagement    Role = iota + 1 // any of the four tags
	RoleMonitoring                    // the tag monitoring
	RolePolicymaker                   // the tag policymaker
	RoleAdministrator                 // the tag administrator
	RoleNodeMonitoring
	RoleNodeAdministrator
	RoleAnyUser // a login without a tag; the handler checks permissions
	RolePublic  // no login
)

// TenantCheck says what the caller needs in the tenant that the path names.
type TenantCheck uint8

const (
	// OwnTenant needs a permission in the tenant, which must exist. With the tag monitoring, a GET needs none.
	OwnTenant TenantCheck = iota + 1
	// AnyTenant needs nothing. It is for administrators, and for handlers that check permissions themselves.
	AnyTenant
)

// Audit is the event that the audit log records for a request of a known user.
type Audit uint8

// The events, as in package audit.
const (
	NotAudited Audit = iota + 1
	AuditChange
	AuditExport
	AuditBrowse
)

// DryRun says what an operation does if a request asks for a dry run.
type DryRun uint8

const (
	// RefusesDryRun answers 400.
	RefusesDryRun DryRun = iota
	// ListsStops takes the parameter dry_run, and then responds with the objects that the change would stop, as a list
	// of [Owned], instead of making the change. The handler then has only the users and the topology of a broker.Broker.Copy.
	ListsStops
	// OwnDryRun leaves the dry run to the handler. The request has a parameter or a field dry_run.
	OwnDryRun
)

// Readiness is the state that the node must be in. A request waits a few seconds for that state.
type Readiness uint8

const (
	// NeedsQuorum needs a node that is ready for clients. Otherwise its users and permissions may be out of date.
	NeedsQuorum Readiness = iota
	// NeedsOpenNode works without a quorum, so that operators can inspect and repair the cluster.
	NeedsOpenNode
	// NeedsNothing works as soon as the process listens. There are no users yet.
	NeedsNothing
)

// Section groups operations in the documentation.
type Section string

const (
	sectionHealth      Section = "Health"
	sectionCluster     Section = "Cluster"
	sectionBackups     Section = "Backups and tiered storage"
	sectionDefinitions Section = "Definitions"
	sectionAccess      Section = "Access"
	sectionQuotas      Section = "Quotas"
	sectionShovels     Section = "Routes and shovels"
	sectionExchanges   Section = "Exchanges and bindings"
	sectionQueues      Section = "Queues and topics"
	sectionGroups      Section = "Groups and transactions"
	sectionMessages    Section = "Messages"
	sectionMQTT        Section = "MQTT"
	sectionClients     Section = "Clients"
)

// Operation is a declaration with the types of its request and its response.
type Operation[Request, Response any] struct{ *Declaration }

var declarations []*Declaration

// declare adds an operation to the API. It panics if the declaration is incomplete.
func declare[Request, Response any](section Section, d Declaration) Operation[Request, Response] {
	d.Section = section
	d.Request = reflect.TypeFor[Request]()
	d.Response = reflect.TypeFor[Response]()
	if err := d.check(); err != nil {
		panic(fmt.Sprintf("declaration of %s: %v", d.Route, err))
	}

	declarations = append(declarations, &d)
	return Operation[Request, Response]{&d}
}

func (d *Declaration) check() error {
	switch {
	case d.Summary == "" || d.Role == 0 || d.Audit == 0:
		return errors.New("the summary, the role or the audit event is missing")
	case (d.Tenant != 0) != strings.Contains(d.Route, "{"+TenantParameter+"}"):
		return errors.New("a path has a tenant check if and only if it names a tenant")
	case d.Needs == NeedsNothing && d.Role != RolePublic:
		return errors.New("a login needs an open node")
	}

	var inPath int
	for _, p := range Parameters(d.Request) {
		if p.In != InPath {
			continue
		}
		if !strings.Contains(d.Route, "{"+p.Name+"}") {
			return fmt.Errorf("the path lacks the request's parameter %s", p.Name)
		}
		inPath++
	}
	if inPath != strings.Count(d.Route, "{") {
		return errors.New("the request lacks a parameter of the path")
	}
	return nil
}

// Declarations returns all operations. The caller must not change them.
func Declarations() []*Declaration { return slices.Clone(declarations) }

// Method returns the HTTP method.
func (d *Declaration) Method() string {
	method, _, _ := strings.Cut(d.Route, " ")
	return method
}

// IsRead reports whether the method is GET.
func (d *Declaration) IsRead() bool { return d.Method() == http.MethodGet }

// Paths returns the path without its optional segment, followed by the whole path if it has one.
func (d *Declaration) Paths() []string {
	_, path, _ := strings.Cut(d.Route, " ")
	short, optional, ok := strings.Cut(path, "[")
	if !ok {
		return []string{path}
	}
	return []string{short, short + strings.TrimSuffix(optional, "]")}
}

// Item returns the type of the elements if the response is a [List], and otherwise nil.
func (d *Declaration) Item() reflect.Type {
	if !d.Response.Implements(reflect.TypeFor[interface{ isList() }]()) {
		return nil
	}
	return d.Response.Elem()
}

// Options returns the type of the parameters that the operation has besides those of its request.
func (d *Declaration) Options() reflect.Type {
	switch {
	case d.Item() != nil:
		return reflect.TypeFor[ListOptions]()
	case d.Columns:
		return reflect.TypeFor[Selection]()
	}
	return reflect.TypeFor[NoParameters]()
}
