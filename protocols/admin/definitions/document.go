package definitions

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
	"sync"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/protocols/admin/api"
)

// objectID identifies an object in a file and in a cluster.
type objectID struct {
	kind        *kind
	vhost, name string
}

// problem returns a problem with the object.
func (id objectID) problem(reason string) api.ImportProblem {
	return api.ImportProblem{Kind: id.kind.name, VHost: clip(id.vhost), Name: clip(id.name), Reason: clip(reason)}
}

// object is an object of a file or of a cluster.
type object struct {
	objectID
	section string // where it was read
	index   int    // in the section

	value any      // points to an element of a section of File, in normalized form and with the defaults filled in
	given []string // the fields that the file has written
	user  string   // the user without whom the object cannot exist, or ""
}

func (o *object) omits(field string) bool { return !slices.Contains(o.given, field) }

// valueOf returns the value of an object, or nil if o is nil.
func valueOf[T any](o *object) *T {
	if o == nil {
		return nil
	}
	return o.value.(*T)
}

// document holds the objects of a file, or those of a cluster's export. Both have the same types, so the comparison
// covers every field that an export has.
type document struct {
	objects []*object
	byID    map[objectID]*object

	tenant  string // set if all objects belong to this tenant; see File.RestrictTo
	foreign int    // how many objects are left out because they name another tenant
	// keeps reports whether the objects of a section are needed. The others are only checked for unknown fields.
	keeps func(section string) bool
	// strict is set for diff and apply. It turns the warnings of an import into problems.
	strict bool

	problems, warnings []api.ImportProblem
	unknown            map[[2]string]*unknownField // by section and field
}

// unknownField counts the objects of a section that have a field which Trivium does not know.
type unknownField struct {
	vhost, name string // of the first such object
	count       int
}

func newDocument() *document {
	return &document{
		byID:    map[objectID]*object{},
		keeps:   func(string) bool { return true },
		unknown: map[[2]string]*unknownField{},
	}
}

// readFile adds copies of the objects of a file.
func (d *document) readFile(f *File) {
	d.tenant = f.tenant.Name
	for _, name := range slices.Sorted(maps.Keys(f.sections)) {
		isForAnchors := strings.HasPrefix(name, "x-") // as in Docker Compose
		switch {
		case isForAnchors:
		case !slices.Contains(objectSections, name) && !slices.Contains(otherSections, name):
			d.report(d.strict, api.ImportProblem{Kind: "section", Name: clip(name), Reason: "unknown section"})
		case f.repeated[name]:
			d.report(d.strict, api.ImportProblem{Kind: "section", Name: name, Reason: "duplicate section; only the last one is read"})
		}
	}

	for _, section := range objectSections {
		d.readSection(f, section)
	}
	d.reportUnknownFields()

	// The export of one tenant has its settings at the top level. The description and the tags stay, because such a
	// file can be applied to any tenant.
	hasSettings := f.sections["metadata"] != nil || f.sections["limits"] != nil
	if d.tenant != "" && hasSettings && d.byID[objectID{kind: vhostKind, name: d.tenant}] == nil {
		d.read(&object{section: "vhosts", value: new(f.tenantSettings()), given: []string{"default_queue_type"}})
	}

	if d.foreign > 0 { // with another tenant's file, pruning would delete everything
		isOnlyForeign := !slices.ContainsFunc(d.objects, func(o *object) bool { return o.vhost == d.tenant })
		reason := fmt.Sprintf("%d objects name other tenants, and are left out", d.foreign)
		d.report(isOnlyForeign, api.ImportProblem{Kind: "vhost", Name: d.tenant, Reason: reason})
	}
}

func (d *document) readSection(f *File, section string) {
	list := field(f, section)
	if list.Len() > 0 && d.tenant != "" && slices.Contains(brokerSections, section) {
		d.report(false, api.ImportProblem{Kind: "section", Name: section, Reason: "it has no effect in a single tenant"})
		return
	}

	// Only the text shows which fields are omitted or unknown. It has been decoded before, so it is valid.
	texts := json.NewDecoder(bytes.NewReader(f.sections[section]))
	_, _ = texts.Token()
	for i := range list.Len() {
		var members map[string]json.RawMessage
		_ = texts.Decode(&members)

		o := &object{section: section, index: i, value: pointerTo(list.Index(i).Interface())}
		d.recordFields(o, members, "", o.value)
		if d.keeps(section) && d.assignToTenant(f, o) {
			d.read(o)
		}
	}
}

// assignToTenant reports whether an object should be read. If the document is restricted to one tenant, it also
// assigns the object to that tenant. An import takes all objects this way, as RabbitMQ does, whereas diff and apply
// leave out the objects that name another tenant.
func (d *document) assignToTenant(f *File, o *object) bool {
	if d.tenant == "" {
		return true
	}
	if v, ok := o.value.(*vhostEntry); ok {
		return d.strict && v.Name == d.tenant
	}
	if q, ok := o.value.(*Quotas); ok && f.isOfNoTenant(*q) {
		return false
	}

	vhost := field(o.value, "vhost")
	if d.strict && vhost.String() != "" && vhost.String() != d.tenant {
		d.foreign++
		return false
	}
	vhost.SetString(d.tenant)
	return true
}

// recordFields adds the members of a JSON object to o.given, or records them as unknown if the struct decoded lacks
// them. A null member counts as omitted.
func (d *document) recordFields(o *object, members map[string]json.RawMessage, prefix string, decoded any) {
	parameter, isParameter := decoded.(*parameterEntry)
	for name, raw := range members {
		var nested any
		switch lower := strings.ToLower(name); { // package json ignores case
		case !field(decoded, lower).IsValid():
			d.recordUnknown(o, prefix+name)
		case lower == "metadata":
			nested = &api.VHostSettings{}
		case lower == "value" && isParameter && parameter.Component == ComponentOperatorPolicy:
			nested = &api.PolicySettings{}
		case string(raw) != "null":
			o.given = append(o.given, lower)
		}

		var inner map[string]json.RawMessage
		if nested != nil && json.Unmarshal(raw, &inner) == nil {
			d.recordFields(o, inner, name+".", nested)
		}
	}
}

func (d *document) recordUnknown(o *object, name string) {
	key := [2]string{o.section, name}
	if d.unknown[key] == nil && len(d.unknown) < maxWarnings {
		d.unknown[key] = &unknownField{vhost: o.text("vhost"), name: o.text("name", "destination", "user", "exchange")}
	}
	if use := d.unknown[key]; use != nil {
		use.count++
	}
}

// text returns the first of some string fields that the object has and that is not empty.
func (o *object) text(names ...string) string {
	for _, name := range names {
		if v := field(o.value, name); v.Kind() == reflect.String && v.Len() > 0 {
			return v.String()
		}
	}
	return ""
}

// report records a problem or a warning, up to maxWarnings of each.
func (d *document) report(isProblem bool, p api.ImportProblem) {
	if isProblem {
		d.problems = appendBounded(d.problems, p)
	} else {
		d.warnings = appendBounded(d.warnings, p)
	}
}

// reportUnknownFields names each unknown field once. In RabbitMQ's sections, a field may come from a newer
// RabbitMQ, so it is never a problem.
func (d *document) reportUnknownFields() {
	for _, key := range slices.SortedFunc(maps.Keys(d.unknown), func(a, b [2]string) int { return slices.Compare(a[:], b[:]) }) {
		section, field, use := key[0], key[1], d.unknown[key]
		reason := fmt.Sprintf("unknown field %q, which has no effect", clip(field))
		if use.count > 1 {
			reason += fmt.Sprintf(" (in %d objects)", use.count)
		}

		isProblem := d.strict && slices.Contains(ownSections, section)
		d.report(isProblem, api.ImportProblem{Kind: section + " entry", VHost: clip(use.vhost), Name: clip(use.name), Reason: reason})
	}
}

// add adds a normalized object.
func (d *document) add(o *object, k *kind, name string) {
	o.objectID = objectID{k, o.text("vhost"), name}
	if k.needsUser {
		o.user = o.text("user")
	}

	if first, exists := d.byID[o.objectID]; !exists {
		d.byID[o.objectID] = o
		d.objects = append(d.objects, o)
	} else if jsonText(first.value) != jsonText(o.value) {
		d.report(d.strict, o.problem("it is defined twice, with different fields"))
	}
}

// addQuotas adds limits to those of a scope, which a file may have in several sections. from is the entry with them.
func (d *document) addQuotas(from *object, scope api.QuotaScope, limits Limits) {
	name := ParseScope(scope).String()
	if known := valueOf[Quotas](d.byID[objectID{quotasKind, scope.VHost, name}]); known != nil {
		known.Limits = Limits(kernel.Quotas(known.Limits).With(kernel.Quotas(limits)))
	} else if len(limits) > 0 || from.kind == nil { // for a user or tenant without limits, see Changes.listOmittedQuotas
		d.add(&object{section: from.section, index: from.index, value: &Quotas{scope, limits}}, quotasKind, name)
	}
}

// fieldIndexes caches the results of fieldsOf by type.
var fieldIndexes sync.Map

// fieldsOf returns the index of each JSON field of a struct, by the field's name.
func fieldsOf(t reflect.Type) map[string][]int {
	if cached, ok := fieldIndexes.Load(t); ok {
		return cached.(map[string][]int)
	}

	indexes := map[string][]int{}
	for _, field := range reflect.VisibleFields(t) {
		name, _, _ := strings.Cut(field.Tag.Get("json"), ",")
		if name != "" {
			indexes[name] = field.Index
		}
	}
	fieldIndexes.Store(t, indexes)
	return indexes
}

// field returns a field of the struct that v points to, by its JSON name. The result is invalid if there is none.
func field(v any, name string) reflect.Value {
	value := reflect.ValueOf(v).Elem()
	if index, ok := fieldsOf(value.Type())[name]; ok {
		return value.FieldByIndex(index)
	}
	return reflect.Value{}
}

// pointerTo returns a pointer to a shallow copy of v.
func pointerTo(v any) any {
	pointer := reflect.New(reflect.TypeOf(v))
	pointer.Elem().Set(reflect.ValueOf(v))
	return pointer.Interface()
}
