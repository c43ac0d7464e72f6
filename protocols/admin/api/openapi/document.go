package main

import (
	"cmp"
	"net/http"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"unicode"

	"github.com/getkin/kin-openapi/openapi3"

	"github.com/trivium-mq/trivium/protocols/admin/api"
)

const jsonType = "application/json"

// document builds the description of the API.
type document struct {
	*openapi3.T
	schemas *schemas
}

func newDocument(root string) (*openapi3.T, error) {
	doc := &document{schemas: newSchemas(root)}
	doc.T = &openapi3.T{
		OpenAPI: "3.0.3",
		Info: &openapi3.Info{
			Title:   "Trivium HTTP API",
			Version: "0.1.0",
			Description: "The management API of RabbitMQ 4.2, with Trivium's extensions. http.md explains them. " +
				"No field of a response is marked as required, because the parameter columns can omit any. " +
				"Those with x-omitempty are also absent if they have no value.",
			License: &openapi3.License{Name: "Apache-2.0"},
		},
		Servers:  openapi3.Servers{{URL: "http://127.0.0.1:15672"}},
		Security: openapi3.SecurityRequirements{{"password": {}}, {"token": {}}},
		Paths:    openapi3.NewPaths(),
		Components: &openapi3.Components{
			Schemas:    doc.schemas.components,
			Parameters: openapi3.ParametersMap{},
			SecuritySchemes: openapi3.SecuritySchemes{
				"password": {Value: openapi3.NewSecurityScheme().WithType("http").WithScheme("basic")},
				"token":    {Value: openapi3.NewJWTSecurityScheme()},
			},
		},
	}

	failure := doc.response("The request has failed. http.md lists the status codes.", jsonType, reflect.TypeFor[api.Error]())
	stops := doc.response("With dry_run, the objects that the change would stop", jsonType, reflect.TypeFor[[]api.Owned]())
	preview := doc.response("With dry_run=count, what the request would discard", jsonType, reflect.TypeFor[api.DiscardPreview]())
	doc.Components.Responses = openapi3.ResponseBodies{"Error": failure, "Stops": stops, "DiscardPreview": preview}
	doc.Components.Headers = openapi3.Headers{api.ETagHeader: {Value: &openapi3.Header{Parameter: openapi3.Parameter{
		Description: "Covers the object's settings and secrets, but no counter. A write takes it in If-Match.",
		Schema:      openapi3.NewStringSchema().NewRef(),
	}}}}

	for _, d := range api.Declarations() {
		if doc.Tags.Get(string(d.Section)) == nil {
			doc.Tags = append(doc.Tags, &openapi3.Tag{Name: string(d.Section)})
		}
		for _, path := range d.Paths() {
			doc.AddOperation(path, d.Method(), doc.operation(d, path))
		}
	}

	slices.SortFunc(doc.Tags, func(a, b *openapi3.Tag) int { return strings.Compare(a.Name, b.Name) })
	return doc.T, doc.schemas.err
}

// operation describes an operation at one of its paths.
func (doc *document) operation(d *api.Declaration, path string) *openapi3.Operation {
	op := &openapi3.Operation{
		OperationID: operationID(d.Method(), path),
		Tags:        []string{string(d.Section)},
		Summary:     d.Summary,
		Description: describeOperation(d),
		Parameters:  doc.parameters(d, path),
		RequestBody: doc.requestBody(d.Request),
		Responses:   doc.responses(d),
	}

	if optional, ok := strings.CutPrefix(path, d.Paths()[0]+"/"); ok {
		op.Summary += ", for one " + strings.Replace(strings.Trim(optional, "{}"), api.TenantParameter, "tenant", 1)
	}
	if d.Role == api.RolePublic {
		op.Security = openapi3.NewSecurityRequirements()
	}
	return op
}

// operationID returns a name such as getQueuesByVhost.
func operationID(method, path string) string {
	path = strings.ReplaceAll(strings.TrimPrefix(path, "/api/"), "{", "by-")
	id := strings.ToLower(method)
	for word := range strings.FieldsFuncSeq(path, func(r rune) bool { return !unicode.IsLetter(r) }) {
		id += strings.ToUpper(word[:1]) + word[1:]
	}
	return id
}

var roleDescriptions = map[api.Role]string{
	api.RoleManagement:        "Needs the tag management.",
	api.RoleMonitoring:        "Needs the tag monitoring.",
	api.RoleNodeMonitoring:    "Needs the tag monitoring.",
	api.RolePolicymaker:       "Needs the tag policymaker.",
	api.RoleAdministrator:     "Needs the tag administrator.",
	api.RoleNodeAdministrator: "Needs the tag administrator.",
	api.RoleAnyUser:           "Needs no tag.",
	api.RolePublic:            "Needs no login.",
}

func describeOperation(d *api.Declaration) string {
	input := "Refuses unknown input."
	if d.Lenient {
		input = "Ignores unknown input."
	}
	return strings.TrimSpace(roleDescriptions[d.Role] + " " + input + " " + d.Description)
}

func (doc *document) parameters(d *api.Declaration, path string) (list openapi3.Parameters) {
	for _, p := range api.Parameters(d.Request) {
		isOmitted := p.In == api.InPath && !strings.Contains(path, "{"+p.Name+"}")
		switch {
		case isOmitted || p.Name == "Content-Type": // OpenAPI has that header in the body
		case p.In == api.InPath && p.Name == api.TenantParameter && d.Tenant == api.OwnTenant:
			list = append(list, doc.shared(doc.parameter(d.Request, p)))
		default:
			list = append(list, &openapi3.ParameterRef{Value: doc.parameter(d.Request, p)})
		}
	}

	for _, p := range api.Parameters(d.Options()) {
		list = append(list, doc.shared(doc.parameter(d.Options(), p)))
	}
	if !d.IsRead() && d.ConditionalPut() != nil {
		headers := reflect.TypeFor[api.Preconditions]()
		for _, p := range api.Parameters(headers) {
			list = append(list, doc.shared(doc.parameter(headers, p)))
		}
	}
	switch {
	case d.Discards:
		list = append(list, doc.discardParameters(d)...)
	case d.DryRun == api.ListsStops:
		p := openapi3.NewQueryParameter(api.DryRunParameter).WithSchema(openapi3.NewBoolSchema())
		list = append(list, doc.shared(p.WithDescription("Changes nothing, and lists what the change would stop.")))
	}
	return list
}

// discardParameters returns the parameters of an operation that discards.
func (doc *document) discardParameters(d *api.Declaration) (list openapi3.Parameters) {
	guard := reflect.TypeFor[api.DiscardGuard]()
	for _, p := range api.Parameters(guard) {
		list = append(list, doc.shared(doc.parameter(guard, p)))
	}

	values := openapi3.NewStringSchema().WithEnum(api.CountDryRun)
	description := "With count, changes nothing, and says what the request would discard."
	if d.DryRun == api.ListsStops {
		values.WithEnum(api.CountDryRun, "true", "false")
		description += " With true, changes nothing, and lists what the change would stop."
	}
	dryRun := openapi3.NewQueryParameter(api.DryRunParameter).WithSchema(values).WithDescription(description)
	return append(list, &openapi3.ParameterRef{Value: dryRun})
}

func (doc *document) parameter(request reflect.Type, p api.Parameter) *openapi3.Parameter {
	schema := doc.schemas.of(p.Field.Type)
	schema.Value.Nullable = false
	return &openapi3.Parameter{
		Name:        p.Name,
		In:          p.In,
		Required:    p.In == api.InPath,
		Description: doc.schemas.comments.ofField(request, p.Field),
		Schema:      schema,
	}
}

// shared makes a parameter a component, and returns the reference to it.
func (doc *document) shared(p *openapi3.Parameter) *openapi3.ParameterRef {
	doc.Components.Parameters[p.Name] = &openapi3.ParameterRef{Value: p}
	return &openapi3.ParameterRef{Ref: "#/components/parameters/" + p.Name}
}

func (doc *document) requestBody(request reflect.Type) *openapi3.RequestBodyRef {
	body, ok := request.FieldByName("Body")
	if !ok {
		return nil
	}

	schema, mediaType := doc.schemas.of(body.Type), jsonType
	if items, ok := request.FieldByName("Items"); ok {
		schema = anyOf(schema, doc.schemas.of(items.Type))
	}
	if body.Type == reflect.TypeFor[api.Bytes]() {
		mediaType = "*/*"
	}
	return &openapi3.RequestBodyRef{Value: openapi3.NewRequestBody().WithSchemaRef(schema, []string{mediaType})}
}

func (doc *document) responses(d *api.Declaration) *openapi3.Responses {
	responses := openapi3.NewResponses()
	responses.Set("default", &openapi3.ResponseRef{Ref: "#/components/responses/Error"})
	switch {
	case d.DryRun == api.ListsStops:
		responses.Set("200", &openapi3.ResponseRef{Ref: "#/components/responses/Stops"})
	case d.Discards:
		responses.Set("200", &openapi3.ResponseRef{Ref: "#/components/responses/DiscardPreview"})
	}

	statuses, hasBody := []int{http.StatusOK}, true
	switch d.Response {
	case reflect.TypeFor[api.NoContent]():
		statuses, hasBody = []int{http.StatusNoContent}, false
	case reflect.TypeFor[api.PutResult]():
		statuses, hasBody = []int{http.StatusCreated, http.StatusNoContent}, false
	}
	if d.Statuses != nil {
		statuses = d.Statuses
	}

	for _, status := range statuses {
		description := cmp.Or(statusDescriptions[status], http.StatusText(status))
		response := &openapi3.ResponseRef{Value: openapi3.NewResponse().WithDescription(description)}
		if hasBody && status != http.StatusNoContent {
			response = doc.response(description, cmp.Or(d.MediaType, jsonType), d.Response)
		}
		if d.Item() != nil {
			response.Value.WithJSONSchemaRef(doc.schemas.listOf(d.Item()))
		}
		if d.IsRead() && d.ConditionalPut() != nil {
			response.Value.Headers = openapi3.Headers{api.ETagHeader: {Ref: "#/components/headers/" + api.ETagHeader}}
		}
		responses.Set(strconv.Itoa(status), response)
	}
	return responses
}

var statusDescriptions = map[int]string{
	http.StatusAccepted:           "Accepted; the work goes on",
	http.StatusNoContent:          "Done",
	http.StatusServiceUnavailable: "The check has failed",
}

func (doc *document) response(description, mediaType string, body reflect.Type) *openapi3.ResponseRef {
	content := openapi3.NewContentWithSchemaRef(doc.schemas.of(body), []string{mediaType})
	return &openapi3.ResponseRef{Value: openapi3.NewResponse().WithDescription(description).WithContent(content)}
}
