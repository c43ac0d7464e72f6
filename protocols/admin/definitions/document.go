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
)

// objectID identifies an object in a file and in a cluster.
type objectID struct {
	kind        *kind
	vhost, name string
}

// problem returns a problem with the object.
func (id objectID) problem(reason string) Problem {
	return Problem{Kind: id.kind.name, VHost: clip(id.vhost), Name: clip(id.name), Reason: clip(reason)}
}

// object is an object of a file or of a cluster. Its maps hold only the fields that were given.
type object struct {
	objectID
	section string // where it was read
	index   int    // in the section

	given fields // as they were written
	state fields // the fields that are compared, in normalized form
}

// text returns a given field that is a string.
func (o *object) text(name string) string {
	text, _ := o.given[name].(string)
	return text
}

// document holds the objects of a file, or those of a cluster's export. Both are read by the same code, so the
// comparison covers every field that an export has.
type document struct {
	objects []*object
	byID    map[objectID]*object

	tenant     string // set if all objects belong to this tenant; see File.RestrictTo
	isOfBroker bool   // the file has the section vhosts
	foreign    int    // how many objects are left out because they name another tenant
	// keeps reports whether the objects of a section are needed. The others are only checked for unknown fields.
	keeps func(section string) bool
	// strict is set for diff and apply. It turns the warnings of an import into problems.
	strict bool

	problems, warnings []Problem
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

// readFile adds the objects of a file that has been decoded without an error.
func (d *document) readFile(f *File) {
	d.tenant, d.isOfBroker = f.tenant, f.sections["vhosts"] != nil
	for _, name := range slices.Sorted(maps.Keys(f.sections)) {
		isRead := slices.ContainsFunc(sectionReaders, func(r sectionReader) bool { return r.section == name })
		isForAnchors := strings.HasPrefix(name, "x-") // as in Docker Compose
		if !isRead && !isForAnchors && !slices.Contains(otherSections, name) {
			d.report(d.strict, Problem{Kind: "section", Name: clip(name), Reason: "unknown section"})
		}
	}
	if d.tenant != "" {
		d.readTenantSettings(f)
	}

	for _, reader := range sectionReaders {
		index := 0
		eachElement(f.sections[reader.section], func(raw json.RawMessage) {
			isLeftOut := d.tenant != "" && slices.Contains(brokerSections, reader.section)
			if !isLeftOut {
				reader.read(d, index, raw)
			} else if index == 0 {
				d.report(false, Problem{Kind: "section", Name: reader.section, Reason: "it has no effect in a single tenant"})
			}
			index++
		})
	}
	d.reportUnknownFields()

	if d.foreign > 0 { // with another tenant's file, pruning would delete everything
		isOnlyForeign := !slices.ContainsFunc(d.objects, func(o *object) bool { return o.vhost == d.tenant })
		d.report(isOnlyForeign, Problem{
			Kind:   "vhost",
			Name:   d.tenant,
			Reason: fmt.Sprintf("%d objects name other tenants, and are left out", d.foreign),
		})
	}
}

// otherSections are the top-level keys that hold no objects of a comparison. Most describe the file's origin.
var otherSections = []string{
	"global_parameters", "metadata", "limits", "description", "explanation", "product_name", "product_version",
	"rabbit_version", "rabbitmq_version", "rabbitmq_definition_format", "original_vhost_name", "original_cluster_name",
}

// readTenantSettings reads the settings that the export of one tenant has at its top level. It skips the description
// and the tags: they describe one particular tenant, and such a file can be imported into any tenant.
func (d *document) readTenantSettings(f *File) {
	e := &entry{d: d, section: "vhosts", given: fields{"name": d.tenant}}
	if named := f.Metadata.DefaultType; named != "" && named != undefined {
		e.given["default_queue_type"] = named
	}
	e.add(vhostKind, d.tenant)
	e.addQuotas(QuotaScope{VHost: d.tenant}, f.Limits)
}

// eachElement calls fn with each element of a valid JSON array, which may be absent or null.
func eachElement(array json.RawMessage, fn func(json.RawMessage)) {
	decoder := json.NewDecoder(bytes.NewReader(array))
	if opening, _ := decoder.Token(); opening != json.Delim('[') {
		return
	}
	for decoder.More() {
		var element json.RawMessage
		if decoder.Decode(&element) != nil {
			return
		}
		fn(element)
	}
}

// report records a problem or a warning, up to maxWarnings of each.
func (d *document) report(isProblem bool, p Problem) {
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
		d.report(isProblem, Problem{Kind: section + " entry", VHost: clip(use.vhost), Name: clip(use.name), Reason: reason})
	}
}

// sectionReader adds an element of a section to a document.
type sectionReader struct {
	section string
	element reflect.Type
	read    func(d *document, index int, raw json.RawMessage)
}

// readerOf returns the reader of a section whose elements have the type T.
func readerOf[T any](section string, read func(*entry, *T)) sectionReader {
	return sectionReader{section, reflect.TypeFor[T](), func(d *document, index int, raw json.RawMessage) {
		e := &entry{d: d, section: section, index: index}
		_ = json.Unmarshal(raw, &e.members) // the whole file has been decoded before
		var v T
		if !d.keeps(section) {
			e.pick(e.members, "", &v)
			return
		}

		_ = json.Unmarshal(raw, &v)
		e.given = e.pick(e.members, "", &v)
		if e.belongsToTenant() {
			read(e, &v)
		}
	}}
}

// entry is one element of a section while it is read. It may stand for several objects, such as a user and its quotas.
type entry struct {
	d       *document
	section string
	index   int
	members map[string]json.RawMessage
	given   fields
}

// belongsToTenant reports whether the entry should be read. If the document is restricted to one tenant, it also
// assigns the entry to that tenant. An import takes all objects this way, as RabbitMQ does, whereas diff and apply
// leave out the objects that name another tenant.
func (e *entry) belongsToTenant() bool {
	d := e.d
	if d.tenant == "" {
		return true
	}

	if e.section == "vhosts" {
		return d.strict && e.given["name"] == d.tenant
	}
	if d.strict && e.vhost() != "" && e.vhost() != d.tenant {
		d.foreign++
		return false
	}
	e.given["vhost"] = d.tenant
	return true
}

func (e *entry) vhost() string {
	vhost, _ := e.given["vhost"].(string)
	return vhost
}

// pick returns those fields of the struct decoded that were present in its JSON text. members holds the members of that
// text. A member that the struct lacks is recorded as unknown, and a null member counts as omitted.
func (e *entry) pick(members map[string]json.RawMessage, prefix string, decoded any) fields {
	value := reflect.ValueOf(decoded).Elem()
	known := fieldsOf(value.Type())
	given := make(fields, len(members))
	for name, raw := range members {
		lower := strings.ToLower(name) // package json ignores case
		if index, ok := known[lower]; !ok {
			e.recordUnknown(prefix + name)
		} else if string(raw) != "null" {
			given[lower] = value.FieldByIndex(index).Interface()
		}
	}
	return given
}

// nested is pick for a member that is an object.
func (e *entry) nested(name string, decoded any) fields {
	var members map[string]json.RawMessage
	_ = json.Unmarshal(e.members[name], &members) // a missing member has no fields
	return e.pick(members, name+".", decoded)
}

func (e *entry) recordUnknown(field string) {
	key := [2]string{e.section, field}
	if e.d.unknown[key] == nil && len(e.d.unknown) < maxWarnings {
		use := &unknownField{}
		_ = json.Unmarshal(e.members["vhost"], &use.vhost) // a missing member leaves the text empty
		for _, name := range []string{"exchange", "user", "destination", "name"} {
			_ = json.Unmarshal(e.members[name], &use.name)
		}
		e.d.unknown[key] = use
	}
	if use := e.d.unknown[key]; use != nil {
		use.count++
	}
}

// add adds the entry as an object, whose state the caller may then normalize.
func (e *entry) add(k *kind, name string) *object {
	o := &object{
		objectID: objectID{k, e.vhost(), name},
		section:  e.section,
		index:    e.index,
		given:    e.given,
		state:    maps.Clone(e.given),
	}
	for _, field := range k.key {
		delete(o.state, field)
	}

	first, exists := e.d.byID[o.objectID]
	switch {
	case !exists:
		e.d.byID[o.objectID] = o
		e.d.objects = append(e.d.objects, o)
	case k == vhostKind && e.d.tenant != "": // see readTenantSettings
		maps.Copy(first.state, o.state)
	case jsonText(first.given) != jsonText(o.given):
		e.contradict(k, name, "it is defined twice, with different fields")
	}
	return o
}

// addQuotas adds limits to those of a scope, which a file may have in several sections.
func (e *entry) addQuotas(scope QuotaScope, limits Limits) {
	if len(limits) == 0 {
		return
	}

	id := objectID{quotasKind, scope.VHost, scope.Scope().String()}
	o, exists := e.d.byID[id]
	if !exists {
		given := fields{"vhost": scope.VHost, "user": scope.User, "each_user": scope.EachUser}
		o = &object{objectID: id, section: e.section, index: e.index, given: given, state: fields{"limits": kernel.Quotas{}}}
		e.d.byID[id] = o
		e.d.objects = append(e.d.objects, o)
	}
	o.state["limits"] = o.state["limits"].(kernel.Quotas).With(kernel.Quotas(limits))
	o.given["limits"] = o.state["limits"]
}

func (e *entry) warn(k *kind, name, reason string) {
	e.d.report(false, objectID{k, e.vhost(), name}.problem(reason))
}

// contradict reports that the file says two things about an object.
func (e *entry) contradict(k *kind, name, reason string) {
	e.d.report(e.d.strict, objectID{k, e.vhost(), name}.problem(reason))
}

// refuse reports an entry that cannot be read as any kind of object. It does nothing for an import, whose Plan reports
// such entries.
func (e *entry) refuse(kindName, name, reason string) {
	if e.d.strict {
		e.d.report(true, Problem{clip(kindName), clip(e.vhost()), clip(name), reason})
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
