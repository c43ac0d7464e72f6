package main

import (
	"cmp"
	"encoding/json"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/getkin/kin-openapi/openapi3"
	"github.com/getkin/kin-openapi/openapi3gen"

	"github.com/trivium-mq/trivium/kernel/rules/predicate"
	"github.com/trivium-mq/trivium/protocols/admin/api"
)

// schemas derives schemas from Go types. Each named struct becomes a component.
type schemas struct {
	comments   *comments
	components openapi3.Schemas
	types      map[string]reflect.Type     // of the components
	named      map[*openapi3.Schema]string // the generated schemas that a component stands for
	err        error                       // of any call
}

func newSchemas(root string) *schemas {
	return &schemas{
		comments:   &comments{root: root, byName: map[string]string{}, parsed: map[string]bool{}},
		components: openapi3.Schemas{},
		types:      map[string]reflect.Type{},
		named:      map[*openapi3.Schema]string{},
	}
}

// of returns the schema of a type. A pointer is not nullable here, only within a struct.
func (s *schemas) of(t reflect.Type) *openapi3.SchemaRef {
	if t.Kind() == reflect.Pointer {
		t = t.Elem()
	}

	ref, err := openapi3gen.NewGenerator(openapi3gen.SchemaCustomizer(s.customize)).GenerateSchemaRef(t)
	if err != nil || s.comments.err != nil {
		s.err = fmt.Errorf("%v: %w", t, cmp.Or(err, s.comments.err))
		return openapi3.NewSchema().NewRef()
	}
	return s.link(ref)
}

// listOf returns the schema of an api.List, which is an array or a page.
func (s *schemas) listOf(item reflect.Type) *openapi3.SchemaRef {
	array := s.of(reflect.SliceOf(item))
	page := openapi3.NewSchema()
	items := openapi3.NewObjectSchema().WithPropertyRef("items", array)
	page.AllOf = openapi3.SchemaRefs{s.of(reflect.TypeFor[api.Page[any]]()), items.NewRef()}

	name := cmp.Or(componentName(item), "Empty") + "List"
	s.components[name] = (&openapi3.Schema{OneOf: openapi3.SchemaRefs{array, page.NewRef()}}).NewRef()
	return componentRef(name)
}

func componentRef(name string) *openapi3.SchemaRef {
	return openapi3.NewSchemaRef("#/components/schemas/"+name, nil)
}

func anyOf(choices ...*openapi3.SchemaRef) *openapi3.SchemaRef {
	return (&openapi3.Schema{AnyOf: choices}).NewRef()
}

// link returns a generated schema, or the reference to its component.
func (s *schemas) link(ref *openapi3.SchemaRef) *openapi3.SchemaRef {
	name, isComponent := s.named[ref.Value]
	switch {
	case !isComponent:
		return ref.Value.NewRef()
	case !ref.Value.Nullable && ref.Value.Description == "":
		return componentRef(name)
	}

	// A reference can have no other keywords beside it.
	wrapper := &openapi3.Schema{AllOf: openapi3.SchemaRefs{componentRef(name)}, Description: ref.Value.Description}
	if ref.Value.Nullable {
		null := &openapi3.Schema{Type: &openapi3.Types{openapi3.TypeObject}, Nullable: true, Enum: []any{nil}}
		wrapper.AllOf, wrapper.AnyOf, wrapper.Nullable = nil, append(wrapper.AllOf, null.NewRef()), true
	}
	return wrapper.NewRef()
}

// customSchema returns the schema of a type that has a JSON form of its own, or nil.
func customSchema(t reflect.Type) *openapi3.Schema {
	text := openapi3.NewStringSchema
	switch t {
	case reflect.TypeFor[api.Bytes]():
		return text().WithFormat("binary")
	case reflect.TypeFor[api.Definitions]():
		schema := openapi3.NewObjectSchema().WithAnyAdditionalProperties()
		schema.Description = "RabbitMQ's format, with the further fields that http.md lists."
		return schema
	case reflect.TypeFor[api.TextOrNumber]():
		return openapi3.NewOneOfSchema(text(), openapi3.NewIntegerSchema())
	case reflect.TypeFor[api.Tags]():
		return openapi3.NewOneOfSchema(openapi3.NewArraySchema().WithItems(text()), text())
	}
	return nil
}

// customize is called for each generated schema, after those of its parts.
func (s *schemas) customize(_ string, t reflect.Type, _ reflect.StructTag, schema *openapi3.Schema) error {
	if custom := customSchema(t); custom != nil {
		*schema = *custom
		return nil
	}

	isAnything := func(t reflect.Type) bool {
		return t.Kind() == reflect.Interface || t == reflect.TypeFor[json.RawMessage]()
	}
	switch {
	case isAnything(t):
		schema.Nullable = true
	case t.Kind() == reflect.Map && isAnything(t.Elem()):
		schema.WithAnyAdditionalProperties()
	case t.Kind() == reflect.Map:
		schema.AdditionalProperties.Schema = s.link(schema.AdditionalProperties.Schema)
	case schema.Items != nil:
		if t.Elem().Kind() == reflect.Pointer {
			schema.Items.Value.Nullable = false
		}
		schema.Items = s.link(schema.Items)
	case t.Kind() == reflect.Struct && t != reflect.TypeFor[time.Time]():
		return s.customizeStruct(t, schema)
	}
	return nil
}

func (s *schemas) customizeStruct(t reflect.Type, schema *openapi3.Schema) error {
	schema.Type = &openapi3.Types{openapi3.TypeObject}
	for _, field := range jsonFields(t) {
		name, options, _ := strings.Cut(field.Tag.Get("json"), ",")
		property := schema.Properties[name].Value
		if options == "string" {
			*property = *openapi3.NewStringSchema()
		}

		isOmitted := strings.HasPrefix(options, "omit")
		kind := field.Type.Kind()
		mayBeNil := kind == reflect.Pointer || kind == reflect.Slice || kind == reflect.Map || kind == reflect.Interface
		property.Nullable = mayBeNil && !isOmitted
		property.Description = s.comments.ofField(t, field)
		if isOmitted {
			property.Extensions = map[string]any{"x-omitempty": true}
		}
		schema.Properties[name] = s.link(schema.Properties[name])
	}

	name := componentName(t)
	if name == "" {
		return nil
	}
	if other, ok := s.types[name]; ok && other != t {
		return fmt.Errorf("%v and %v are both named %s; add one to componentNames", t, other, name)
	}

	component := *schema
	component.Nullable = false
	s.types[name], s.components[name], s.named[schema] = t, component.NewRef(), name
	return nil
}

// jsonFields returns the fields of a struct that have a JSON name, including those of embedded structs. Unlike
// reflect.VisibleFields, it includes the fields whose Go name is hidden by another field.
func jsonFields(t reflect.Type) (fields []reflect.StructField) {
	if t.Kind() == reflect.Pointer {
		t = t.Elem()
	}

	for field := range t.Fields() {
		if tag := field.Tag.Get("json"); tag != "" && tag != "-" {
			fields = append(fields, field)
		} else if field.Anonymous {
			for _, inner := range jsonFields(field.Type) {
				inner.Index = slices.Concat(field.Index, inner.Index)
				fields = append(fields, inner)
			}
		}
	}
	return fields
}

// componentNames has the names of the types whose component is not named as they are.
var componentNames = map[reflect.Type]string{
	reflect.TypeFor[api.Page[any]]():       "Page",
	reflect.TypeFor[predicate.Spec]():      "MessageFilter",
	reflect.TypeFor[predicate.Condition](): "FilterCondition",
	reflect.TypeFor[api.RoleDefinition]():  "Role",
}

// componentName returns the name of a struct's component, or "" if the struct has no name.
func componentName(t reflect.Type) string {
	return cmp.Or(componentNames[t], t.Name())
}
