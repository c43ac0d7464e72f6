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

// secret stands for a value that differs from the cluster's, and must not be shown.
type secret struct{}

// differences compares the fields that a file gives with those of the cluster.
func differences(cluster, file fields) (list []Difference) {
	for _, name := range slices.Sorted(maps.Keys(file)) {
		have, want := cluster[name], file[name]
		switch {
		case want == any(secret{}):
			list = append(list, Difference{Field: name})
		case isSame(have, want):
		case kindOf(want) == reflect.Map:
			list = append(list, keyDifferences(name, asMap(have), asMap(want))...)
		case kindOf(want) == reflect.Slice || kindOf(have) == reflect.Slice:
			list = append(list, elementDifferences(name, elements(have), elements(want))...)
		default:
			list = append(list, Difference{Field: name, Cluster: shown(have), File: shown(want)})
		}
	}
	return list
}

// keyDifferences compares two tables, such as the arguments of a queue. A limit of 0 differs from no limit.
func keyDifferences(field string, have, want map[string]any) (list []Difference) {
	keys := slices.AppendSeq(slices.Collect(maps.Keys(have)), maps.Keys(want))
	slices.Sort(keys)

	for _, key := range slices.Compact(keys) {
		d := Difference{Field: field + "." + key}
		old, had := have[key]
		next, has := want[key]
		if _, isSecret := next.(secret); isSecret {
			list = append(list, d)
			continue
		}

		if had {
			d.Cluster = clip(jsonText(old))
		}
		if has {
			d.File = clip(jsonText(next))
		}
		if had != has || jsonText(old) != jsonText(next) {
			list = append(list, d)
		}
	}
	return list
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
	if kindOf(list) != reflect.Slice {
		return set
	}

	for _, element := range reflect.ValueOf(list).Seq2() {
		switch v := element.Interface().(type) {
		case MQTTRule:
			set[jsonText(v)] = v.isDenial()
		case ACL:
			set[jsonText(v)] = v.isDenial()
		case Rule:
			for _, rule := range v.MQTT {
				set[jsonText(fields{"vhost": v.VHost, "mqtt": rule})] = rule.isDenial()
			}
			for _, acl := range v.ACLs {
				set[jsonText(fields{"vhost": v.VHost, "acl": acl})] = acl.isDenial()
			}
			topics := slices.SortedFunc(slices.Values(v.Topics), func(a, b TopicRule) int {
				return strings.Compare(a.Exchange, b.Exchange)
			})
			set[jsonText(Rule{
				VHost:     v.VHost,
				Configure: v.Configure,
				Write:     v.Write,
				Read:      v.Read,
				Topics:    append([]TopicRule{}, topics...),
			})] = false
		default:
			set[jsonText(v)] = false
		}
	}
	return set
}

func (r MQTTRule) isDenial() bool { return r.Effect == "deny" }
func (a ACL) isDenial() bool      { return a.Effect == "deny" }

func kindOf(v any) reflect.Kind { return reflect.ValueOf(v).Kind() }

// asMap converts any map with string keys. Other values give an empty map.
func asMap(v any) map[string]any {
	converted := map[string]any{}
	if kindOf(v) == reflect.Map {
		for key, value := range reflect.ValueOf(v).Seq2() {
			converted[key.String()] = value.Interface()
		}
	}
	return converted
}

// jsonText returns the JSON form of a value that was decoded from JSON. The keys of maps are sorted.
func jsonText(v any) string {
	var text strings.Builder
	encoder := json.NewEncoder(&text)
	encoder.SetEscapeHTML(false)
	_ = encoder.Encode(v) // such a value has a JSON form
	return strings.TrimSuffix(text.String(), "\n")
}

// shown returns a field's value in a Difference.
func shown(v any) string {
	if v == nil {
		return ""
	}
	return clip(jsonText(v))
}

func isZero(v any) bool { return isZeroText(jsonText(v)) }

func isZeroText(text string) bool {
	return slices.Contains([]string{"null", "false", "0", `""`, "[]", "{}"}, text)
}

// isSame reports whether a field has the same value on both sides. An export omits some fields that are zero.
func isSame(a, b any) bool {
	x, y := jsonText(a), jsonText(b)
	return x == y || (isZeroText(x) && isZeroText(y))
}
