package definitions

import (
	"encoding/json"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
)

// Difference is a field in which an object of the cluster differs from that of a file. The values are JSON texts, and
// never secrets. For a list, each added or removed element is a Difference of its own, with only File or only Cluster
// set.
type Difference struct {
	Field   string `json:"field"`             // Such as priority, or definition.max-length.
	Cluster string `json:"cluster,omitempty"` // Empty if the cluster has no value.
	File    string `json:"file,omitempty"`    // Empty if the file has no value.

	restricts bool // the file adds a denial
}

// String describes the difference in one line.
func (d Difference) String() string {
	switch {
	case d.Cluster == "" && d.File == "":
		return d.Field + ": changes (secret)"
	case d.Cluster == "":
		return fmt.Sprintf("%s: + %s", d.Field, d.File)
	case d.File == "":
		return fmt.Sprintf("%s: - %s", d.Field, d.Cluster)
	}
	return fmt.Sprintf("%s: %s -> %s", d.Field, d.Cluster, d.File)
}

// IsOfOwner reports whether the difference is in who owns the object, and not in what the object does.
func (d Difference) IsOfOwner() bool { return slices.Contains(ownerFields, d.Field) }

// root returns the object's field, without the key within it.
func (d Difference) root() string {
	name, _, _ := strings.Cut(d.Field, ".")
	return name
}

// differences compares all fields of two structs of one type, except those that are skipped. Both are given as pointers.
func differences(have, want any, skipped ...string) (list []Difference) {
	for name := range fieldsOf(reflect.TypeOf(want).Elem()) {
		old, next := reflect.Indirect(field(have, name)), reflect.Indirect(field(want, name))
		switch {
		case slices.Contains(skipped, name) || reflect.DeepEqual(field(have, name).Interface(), field(want, name).Interface()):
		case old.Kind() == reflect.Map && next.IsValid():
			list = append(list, keyDifferences(name, old.Interface(), next.Interface())...)
		case old.Kind() == reflect.Slice && next.IsValid():
			list = append(list, elementDifferences(name, elements(old.Interface()), elements(next.Interface()))...)
		case shown(old) != shown(next):
			list = append(list, Difference{Field: name, Cluster: clip(shown(old)), File: clip(shown(next))})
		}
	}

	slices.SortStableFunc(list, func(a, b Difference) int { return strings.Compare(a.Field, b.Field) })
	return list
}

// shown returns a value as a Difference has it. An absent value is invalid.
func shown(v reflect.Value) string {
	if !v.IsValid() {
		return ""
	}
	return jsonText(v.Interface())
}

// keyDifferences compares two maps, such as the arguments of a queue. A limit of 0 differs from no limit.
func keyDifferences(field string, have, want any) (list []Difference) {
	before, after := reflect.ValueOf(have), reflect.ValueOf(want)
	for _, key := range append(before.MapKeys(), after.MapKeys()...) {
		if old, next := shown(before.MapIndex(key)), shown(after.MapIndex(key)); old != next {
			list = append(list, Difference{Field: field + "." + key.String(), Cluster: clip(old), File: clip(next)})
		}
	}

	slices.SortFunc(list, func(a, b Difference) int { return strings.Compare(a.Field, b.Field) })
	return slices.Compact(list)
}

// elementDifferences compares two lists as sets, because the order of tags, roles and rules has no effect.
func elementDifferences(field string, have, want map[string]bool) (list []Difference) {
	for _, text := range slices.Sorted(maps.Keys(have)) {
		if _, stays := want[text]; !stays {
			list = append(list, Difference{Field: field, Cluster: clip(text)})
		}
	}
	for _, text := range slices.Sorted(maps.Keys(want)) {
		if _, known := have[text]; !known {
			list = append(list, Difference{Field: field, File: clip(text), restricts: want[text]})
		}
	}
	return list
}

// elements returns the JSON text of each element of a list, and whether the element is a denial. Each rule within
// the permission of a role is an element of its own.
func elements(list any) map[string]bool {
	set := map[string]bool{}
	for _, element := range reflect.ValueOf(list).Seq2() {
		switch v := element.Interface().(type) {
		case interface{ isDenial() bool }:
			set[jsonText(v)] = v.isDenial()
		case Rule:
			for _, rule := range v.MQTT {
				set[jsonText(fields{"vhost": v.VHost, "mqtt": rule})] = rule.isDenial()
			}
			for _, acl := range v.ACLs {
				set[jsonText(fields{"vhost": v.VHost, "acl": acl})] = acl.isDenial()
			}
			v.MQTT, v.ACLs = nil, nil
			v.Topics = append([]TopicRule{}, v.Topics...)
			slices.SortFunc(v.Topics, func(a, b TopicRule) int { return strings.Compare(a.Exchange, b.Exchange) })
			set[jsonText(v)] = false
		default:
			set[jsonText(v)] = false
		}
	}
	return set
}

func (r MQTTRule) isDenial() bool { return r.Effect == "deny" }
func (a ACL) isDenial() bool      { return a.Effect == "deny" }

// jsonText returns the JSON form of a value that was decoded from JSON. The keys of maps are sorted.
func jsonText(v any) string {
	var text strings.Builder
	encoder := json.NewEncoder(&text)
	encoder.SetEscapeHTML(false)
	_ = encoder.Encode(v) // such a value has a JSON form
	return strings.TrimSuffix(text.String(), "\n")
}
