package definitions

import (
	"encoding/json"
	"maps"
	"reflect"
	"slices"
	"strings"

	"github.com/trivium-mq/trivium/protocols/admin/api"
)

// IsOfOwner reports whether the difference is in who owns the object, and not in what the object does.
func IsOfOwner(d api.DefinitionsDifference) bool { return slices.Contains(ownerFields, d.Field) }

// rootField returns the object's field, without the key within it.
func rootField(d api.DefinitionsDifference) string {
	name, _, _ := strings.Cut(d.Field, ".")
	return name
}

// differences compares all fields of two structs of one type, except those that are skipped. Both are given as pointers.
func differences(have, want any, skipped ...string) (list []api.DefinitionsDifference) {
	for name := range fieldsOf(reflect.TypeOf(want).Elem()) {
		old, next := reflect.Indirect(field(have, name)), reflect.Indirect(field(want, name))
		switch {
		case slices.Contains(skipped, name) || reflect.DeepEqual(field(have, name).Interface(), field(want, name).Interface()):
		case old.Kind() == reflect.Map && next.IsValid():
			list = append(list, keyDifferences(name, old.Interface(), next.Interface())...)
		case old.Kind() == reflect.Slice && next.IsValid():
			list = append(list, elementDifferences(name, elements(old.Interface()), elements(next.Interface()))...)
		case shown(old) != shown(next):
			list = append(list, api.DefinitionsDifference{Field: name, Cluster: clip(shown(old)), File: clip(shown(next))})
		}
	}

	slices.SortStableFunc(list, func(a, b api.DefinitionsDifference) int { return strings.Compare(a.Field, b.Field) })
	return list
}

// shown returns a value as a DefinitionsDifference has it. An absent value is invalid.
func shown(v reflect.Value) string {
	if !v.IsValid() {
		return ""
	}
	return jsonText(v.Interface())
}

// keyDifferences compares two maps, such as the arguments of a queue. A limit of 0 differs from no limit.
func keyDifferences(field string, have, want any) (list []api.DefinitionsDifference) {
	before, after := reflect.ValueOf(have), reflect.ValueOf(want)
	for _, key := range append(before.MapKeys(), after.MapKeys()...) {
		if old, next := shown(before.MapIndex(key)), shown(after.MapIndex(key)); old != next {
			list = append(list, api.DefinitionsDifference{Field: field + "." + key.String(), Cluster: clip(old), File: clip(next)})
		}
	}

	slices.SortFunc(list, func(a, b api.DefinitionsDifference) int { return strings.Compare(a.Field, b.Field) })
	return slices.Compact(list)
}

// elementDifferences compares two lists as sets, because the order of tags, roles and rules has no effect.
func elementDifferences(field string, have, want map[string]bool) (list []api.DefinitionsDifference) {
	for _, text := range slices.Sorted(maps.Keys(have)) {
		if _, stays := want[text]; !stays {
			list = append(list, api.DefinitionsDifference{Field: field, Cluster: clip(text)})
		}
	}
	for _, text := range slices.Sorted(maps.Keys(want)) {
		if _, known := have[text]; !known {
			list = append(list, api.DefinitionsDifference{Field: field, File: clip(text), Restricts: want[text]})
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
		case api.MQTTRule:
			set[jsonText(v)] = v.Effect == "deny"
		case api.ACL:
			set[jsonText(v)] = v.Effect == "deny"
		case api.RolePermission:
			for _, rule := range v.MQTT {
				set[jsonText(fields{"vhost": v.VHost, "mqtt": rule})] = rule.Effect == "deny"
			}
			for _, acl := range v.ACLs {
				set[jsonText(fields{"vhost": v.VHost, "acl": acl})] = acl.Effect == "deny"
			}
			v.MQTT, v.ACLs = nil, nil
			v.Topics = append([]api.TopicRule{}, v.Topics...)
			slices.SortFunc(v.Topics, func(a, b api.TopicRule) int { return strings.Compare(a.Exchange, b.Exchange) })
			set[jsonText(v)] = false
		default:
			set[jsonText(v)] = false
		}
	}
	return set
}

// jsonText returns the JSON form of a value that was decoded from JSON. The keys of maps are sorted.
func jsonText(v any) string {
	var text strings.Builder
	encoder := json.NewEncoder(&text)
	encoder.SetEscapeHTML(false)
	_ = encoder.Encode(v) // such a value has a JSON form
	return strings.TrimSuffix(text.String(), "\n")
}
