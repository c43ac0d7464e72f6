package definitions

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"

	"github.com/trivium-mq/trivium/protocols/admin/api"
)

// CheckJSON returns CodeInvalid if the result of ToJSON is empty or is not valid. The error names the line.
func CheckJSON(text []byte) error {
	if len(bytes.TrimSpace(text)) == 0 {
		return invalid("the file is empty")
	}

	syntax, ok := errors.AsType[*json.SyntaxError](json.Unmarshal(text, new(struct{})))
	if !ok {
		return nil
	}
	line := bytes.Count(text[:max(syntax.Offset-1, 0)], []byte("\n")) + 1 // the offset follows the wrong byte
	return invalid(fmt.Sprintf("the file is not valid JSON: line %d: %v", line, syntax))
}

// explainSection returns the error of a section that cannot be decoded as a value of type t. If the section is a list,
// the error names the first entry that is wrong, and its field.
func explainSection(name string, text json.RawMessage, t reflect.Type, cause error) error {
	var entries []json.RawMessage
	if t.Kind() != reflect.Slice || json.Unmarshal(text, &entries) != nil {
		return explainValue(name, cause)
	}

	decode := func(entry []byte) error { return json.Unmarshal(entry, reflect.New(t.Elem()).Interface()) }
	i := slices.IndexFunc(entries, func(entry json.RawMessage) bool { return decode(entry) != nil })
	if i < 0 {
		return explainValue(name, cause)
	}

	var values map[string]json.RawMessage
	_ = json.Unmarshal(entries[i], &values) // an entry that is no object has no fields to name
	place := fmt.Sprintf("entry %d of %s%s", i+1, name, describeEntry(values))
	for _, key := range slices.Sorted(maps.Keys(values)) {
		alone, _ := json.Marshal(map[string]json.RawMessage{key: values[key]}) // the value is valid JSON
		if err := decode(alone); err != nil {
			return fmt.Errorf("%s: %w", place, explainValue(name+"."+key, err))
		}
	}
	return fmt.Errorf("%s: %w", place, explainValue(name, cause))
}

// explainValue returns the error of the value at a path such as "queues.durable". The result does not wrap cause.
func explainValue(path string, cause error) error {
	wrong, ok := errors.AsType[*json.UnmarshalTypeError](cause)
	if !ok {
		return fmt.Errorf("invalid value for '%.100s': %s", path, cause.Error())
	}

	// The error's own path may begin with the key, or with the names of embedded structs.
	key := path[strings.LastIndexByte(path, '.')+1:]
	if _, below, found := strings.Cut(wrong.Field+".", key+"."); found {
		path = strings.TrimSuffix(path+"."+below, ".")
	}
	wrong.Field = path
	return errors.New(api.DescribeTypeError(wrong))
}

// describeEntry returns the fields that identify an entry, in parentheses, or "" if it has none.
func describeEntry(values map[string]json.RawMessage) string {
	var parts []string
	for _, key := range []string{"name", "user", "source", "exchange", "destination", "vhost"} {
		var text string
		if json.Unmarshal(values[key], &text) == nil && text != "" {
			parts = append(parts, fmt.Sprintf("%s '%s'", key, clip(text)))
		}
	}

	if len(parts) == 0 {
		return ""
	}
	return " (" + strings.Join(parts, ", ") + ")"
}
