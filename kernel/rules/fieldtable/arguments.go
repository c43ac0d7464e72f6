package fieldtable

import "github.com/trivium-mq/trivium/kernel"

// Arguments converts a field table to kernel arguments.
func Arguments(t Table) []kernel.Argument {
	if len(t) == 0 {
		return nil
	}
	out := make([]kernel.Argument, len(t))
	for i := range t {
		out[i] = kernel.Argument{Name: t[i].Name, Value: Argument(t[i].Value)}
	}
	return out
}

// Argument converts a field value to a kernel value. All integer widths become int64,
// so that equal numbers compare equal.
func Argument(v any) any {
	switch v := v.(type) {
	case nil, bool, int64, float64, string, []byte, kernel.Raw:
		return v
	case int8:
		return int64(v)
	case uint8:
		return int64(v)
	case int16:
		return int64(v)
	case uint16:
		return int64(v)
	case int32:
		return int64(v)
	case uint32:
		return int64(v)
	case float32:
		return float64(v)
	}
	return kernel.Raw(Append(nil, Table{{Value: v}}))
}

// TypeName returns the name that RabbitMQ uses for the type of a field value.
func TypeName(v any) string {
	switch Value(v).(type) {
	case nil:
		return "void"
	case bool:
		return "bool"
	case string:
		return "longstr"
	case []byte:
		return "binary"
	case int8:
		return "byte"
	case uint8:
		return "unsignedbyte"
	case int16:
		return "short"
	case uint16:
		return "unsignedshort"
	case int32:
		return "signedint"
	case uint32:
		return "unsignedint"
	case int64:
		return "long"
	case float32:
		return "float"
	case float64:
		return "double"
	case Table:
		return "table"
	case Timestamp:
		return "timestamp"
	case Decimal:
		return "decimal"
	}
	return "array"
}

// Value reverses Argument, except for the width of numbers.
func Value(argument any) any {
	raw, ok := argument.(kernel.Raw)
	if !ok {
		return argument
	}
	if len(raw) > 4 { // a table with one unnamed field
		if t, err := Read([]byte(raw)[4:]); err == nil && len(t) == 1 {
			return t[0].Value
		}
	}
	return []byte(raw)
}
