package amqp10

import (
	"encoding/hex"
	"fmt"
	"math"
	"strconv"
	"strings"
	"unicode/utf8"
	"unsafe"

	"github.com/trivium-mq/trivium/kernel/rules/fieldtable"
	"github.com/trivium-mq/trivium/protocols/amqp10/wire"
)

// toField converts a decoded value to the nearest value of a field table. An entry of a map whose key is
// not a short text is left out.
func toField(v any) any {
	switch v := v.(type) {
	case wire.Symbol:
		return string(v)
	case wire.Char:
		return string(rune(v))
	case wire.UUID:
		return uuidText(v)
	case wire.Timestamp:
		return fieldtable.Timestamp(max(v, 0) / 1000)
	case wire.Value:
		return []byte(v)
	case wire.Described:
		return toField(v.Value)
	case uint64:
		if v > math.MaxInt64 {
			return strconv.FormatUint(v, 10)
		}
		return int64(v)
	case wire.List:
		array := make(fieldtable.Array, len(v))
		for i := range v {
			array[i] = toField(v[i])
		}
		return array
	case wire.Map:
		table := fieldtable.Table{}
		for _, p := range v {
			if name, ok := toField(p.Key).(string); ok && len(name) <= fieldtable.MaxName {
				table = append(table, fieldtable.Field{Name: name, Value: toField(p.Value)})
			}
		}
		return table
	}
	return v
}

// toArgument converts a decoded value to that of a kernel.Argument.
func toArgument(v any) any { return fieldtable.Argument(toField(v)) }

func uuidText(u wire.UUID) string {
	return fmt.Sprintf("urn:uuid:%x-%x-%x-%x-%x", u[:4], u[4:6], u[6:8], u[8:10], u[10:])
}

// parseUUID reverses uuidText.
func parseUUID(text string) (u wire.UUID, ok bool) {
	digits, ok := strings.CutPrefix(text, "urn:uuid:")
	if !ok {
		return u, false
	}
	b, err := hex.DecodeString(strings.ReplaceAll(digits, "-", ""))
	copy(u[:], b)
	return u, err == nil && uuidText(u) == text
}

// fromField converts the value of a field table or of a kernel.Argument.
func fromField(v any) any {
	switch v := fieldtable.Value(v).(type) {
	case string:
		if !utf8.ValidString(v) {
			return []byte(v)
		}
		return v
	case fieldtable.Timestamp:
		return wire.Timestamp(min(v, math.MaxInt64/1000) * 1000)
	case fieldtable.Decimal:
		return float64(int32(v.Value)) / math.Pow10(int(v.Scale))
	case fieldtable.Array:
		list := make(wire.List, len(v))
		for i := range v {
			list[i] = fromField(v[i])
		}
		return list
	case fieldtable.Table:
		pairs := make(wire.Map, len(v))
		for i, f := range v {
			pairs[i] = wire.Pair{Key: f.Name, Value: fromField(f.Value)}
		}
		return pairs
	default:
		return v
	}
}

// alias returns b as a string without copying. The caller must not modify b while the string is in use.
func alias(b []byte) string { return unsafe.String(unsafe.SliceData(b), len(b)) }
