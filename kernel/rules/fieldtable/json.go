package fieldtable

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"unicode/utf8"

	"github.com/trivium-mq/trivium/kernel"
)

// Object is a table in JSON. Its values are nil, bool, int64, float64, string, []any and
// map[string]any.
type Object map[string]any

// UnmarshalJSON implements json.Unmarshaler. It accepts an empty array, which is how
// RabbitMQ encodes an empty table.
func (o *Object) UnmarshalJSON(b []byte) error {
	if string(bytes.TrimSpace(b)) == "[]" {
		*o = Object{}
		return nil
	}

	d := json.NewDecoder(bytes.NewReader(b))
	d.UseNumber()
	var m map[string]any
	if err := d.Decode(&m); err != nil {
		return fmt.Errorf("expected a JSON object: %w", err)
	}

	for name := range m {
		m[name] = convertNumbers(m[name])
	}
	*o = m
	return nil
}

// convertNumbers recursively replaces each json.Number in v with an int64 if it is an
// integer, and with a float64 otherwise.
func convertNumbers(v any) any {
	switch v := v.(type) {
	case json.Number:
		if n, err := strconv.ParseInt(v.String(), 10, 64); err == nil {
			return n
		}
		f, err := v.Float64()
		if err != nil || math.IsInf(f, 0) {
			return v.String()
		}
		return f
	case map[string]any:
		for name := range v {
			v[name] = convertNumbers(v[name])
		}
	case []any:
		for i := range v {
			v[i] = convertNumbers(v[i])
		}
	}
	return v
}

// DecodeObject decodes a JSON object. raw may be nil.
func DecodeObject(raw json.RawMessage) (Object, error) {
	if raw == nil {
		return Object{}, nil
	}
	var o Object
	err := o.UnmarshalJSON(raw)
	return o, err
}

// Table converts the object to a table sorted by name. Errors: CodeInvalid.
func (o Object) Table() (Table, error) { return tableOf(o, 1) }

// Arguments converts the object to the arguments of a declaration. Errors: CodeInvalid.
func (o Object) Arguments() ([]kernel.Argument, error) {
	t, err := o.Table()
	return Arguments(t), err
}

// ObjectOf converts a table, or the arguments of a declaration. If several fields have the same name, the first wins.
// Bytes that are not UTF-8 are encoded in base64.
func ObjectOf(t Table) map[string]any {
	out := make(map[string]any, len(t))
	for i := range t {
		if _, twice := out[t[i].Name]; !twice {
			out[t[i].Name] = JSONValue(Value(t[i].Value))
		}
	}
	return out
}

// tableOf converts a JSON object to a table sorted by name.
func tableOf(m map[string]any, depth int) (Table, error) {
	if depth > MaxDepth {
		return nil, kernel.NewError(kernel.CodeInvalid, "table nesting exceeds the limit of %d levels", MaxDepth)
	}

	t := make(Table, 0, len(m))
	for _, name := range slices.Sorted(maps.Keys(m)) {
		if len(name) > MaxName {
			return nil, kernel.NewError(kernel.CodeInvalid, "a table field name is longer than %d bytes", MaxName)
		}
		v, err := fieldOf(m[name], depth)
		if err != nil {
			return nil, err
		}
		t = append(t, Field{Name: name, Value: v})
	}
	return t, nil
}

func fieldOf(v any, depth int) (any, error) {
	switch v := v.(type) {
	case nil, bool, int64, float64, string:
		return v, nil
	case map[string]any:
		return tableOf(v, depth+1)
	case []any:
		if depth > MaxDepth {
			return nil, kernel.NewError(kernel.CodeInvalid, "array nesting exceeds the limit of %d levels", MaxDepth)
		}
		a := make(Array, len(v))
		for i := range v {
			var err error
			if a[i], err = fieldOf(v[i], depth+1); err != nil {
				return nil, err
			}
		}
		return a, nil
	}
	return nil, kernel.NewError(kernel.CodeInvalid, "a value of type %T has no AMQP form", v)
}

// JSONValue converts a field value to a JSON value.
func JSONValue(v any) any {
	switch v := v.(type) {
	case Table:
		return ObjectOf(v)
	case Array:
		out := make([]any, len(v))
		for i := range v {
			out[i] = JSONValue(v[i])
		}
		return out
	case []byte:
		if utf8.Valid(v) {
			return string(v)
		}
		return base64.StdEncoding.EncodeToString(v)
	case Decimal:
		return float64(int32(v.Value)) / math.Pow10(int(v.Scale))
	case float32:
		return finite(float64(v))
	case float64:
		return finite(v)
	}
	return v
}

// finite returns f, or its name if JSON cannot represent it.
func finite(f float64) any {
	if math.IsInf(f, 0) || math.IsNaN(f) {
		return fmt.Sprintf("%v", f)
	}
	return f
}
