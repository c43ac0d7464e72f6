package kafka

import (
	"math"
	"reflect"
)

// maxString is the length in bytes of the longest string of Kafka's protocol. The flexible versions of a request can carry a
// longer one, and an error message that quotes a name can exceed the limit too. kmsg then encodes nothing and returns nil.
const maxString = math.MaxInt16

func truncateString(s string) string { return s[:min(len(s), maxString)] }

// withShortStrings returns a copy of a request or response in which no string exceeds maxString. It does not change message,
// whose slices may belong to a group. It is slow, and meant only for a message that kmsg has refused.
func withShortStrings[M any](message M) M {
	truncateStrings(reflect.ValueOf(&message).Elem())
	return message
}

// truncateStrings replaces v by a copy with truncated strings, unless v is an unexported field.
func truncateStrings(v reflect.Value) {
	if !v.CanSet() || v.IsZero() {
		return
	}

	switch v.Kind() {
	case reflect.String:
		v.SetString(truncateString(v.String()))
	case reflect.Struct:
		for _, field := range v.Fields() {
			truncateStrings(field)
		}
	case reflect.Pointer:
		v.Set(truncatedCopy(v.Elem()).Addr())
	case reflect.Interface:
		v.Set(truncatedCopy(v.Elem()))
	case reflect.Slice:
		if v.Type().Elem().Kind() == reflect.Uint8 {
			return
		}
		v.Set(reflect.AppendSlice(reflect.MakeSlice(v.Type(), 0, v.Len()), v))
		for i := range v.Len() {
			truncateStrings(v.Index(i))
		}
	default: // numbers and arrays of bytes
	}
}

func truncatedCopy(v reflect.Value) reflect.Value {
	c := reflect.New(v.Type()).Elem()
	c.Set(v)
	truncateStrings(c)
	return c
}
