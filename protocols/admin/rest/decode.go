package rest

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"net/url"
	"reflect"
	"slices"
	"strings"

	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/definitions"
)

const (
	// The estimated memory of a decoded JSON object and of any other value, without text.
	objectBytes = 384
	valueBytes  = 64
	// MaxDecoded limits the estimated memory of a decoded body, except for definitions, in bytes.
	MaxDecoded = 16 << 20
	// maxDepth limits the nesting of JSON. It is higher than the nesting limit of AMQP tables.
	maxDepth = 128
)

// decodeBody reads the body, and decodes it into the field Body or Items of a request. An operation that has
// neither takes an empty object, or null.
func (q *Request) decodeBody(request reflect.Value) error {
	op := q.Operation
	if op.HandlerReadsBody || (op.Lenient && op.IsRead()) || q.r.ContentLength == 0 {
		return nil
	}

	raw, err := q.ReadText(cmp.Or(op.MaxBody, smallBody), MaxDecoded)
	if err != nil {
		return err
	}

	raw = bytes.TrimSpace(raw)
	body, items := request.FieldByName("Body"), request.FieldByName("Items")
	switch {
	case items.IsValid() && bytes.HasPrefix(raw, []byte("[")):
		wrapper := struct {
			Items any `json:"items"`
		}{items.Addr().Interface()}
		return q.Decode(fmt.Appendf(nil, `{"items":%s}`, raw), MaxDecoded, &wrapper)
	case body.IsValid():
		return q.Decode(raw, MaxDecoded, body.Addr().Interface())
	case string(raw) == "null":
		return nil
	case op.Lenient && !bytes.HasPrefix(raw, []byte("{")):
		form, _ := url.ParseQuery(string(raw)) // as curl -d sends it; anything else is ignored
		return refuseDryRuns("field", maps.Keys(form))
	}
	return q.Decode(raw, MaxDecoded, &struct{}{})
}

// Decode decodes a JSON object into the value that v points to, and charges the request for the memory. It fails if the
// decoded values would need more than limit bytes. An empty text leaves the value unchanged.
//
// Unless the operation is lenient, it refuses a field that the value does not have. A PUT may still contain the fields
// that GET returns at the same path, so that a client can send back what it has read. Those fields are read-only and
// are ignored.
func (q *Request) Decode(raw []byte, limit int64, v any) error {
	size, err := decodedSize(raw)
	if err != nil {
		return err
	}
	if size > limit {
		return tooLarge("request body has too many JSON values: decoded they need %d bytes (limit %d)", size, limit)
	}
	if q.Operation.Role != api.RolePublic { // an anonymous client must not take the memory of users
		if err := q.Charge(bodyCopies*int64(len(raw)) + size); err != nil {
			return err
		}
	}

	known := jsonFields(reflect.TypeOf(v))
	others := otherFields(raw, known)
	if err := refuseDryRuns("field", slices.Values(others)); err != nil {
		return err
	}
	_, namesUnknownFields := v.(*definitions.File)
	if q.Operation.Lenient || known == nil || namesUnknownFields {
		return api.Decode(raw, v)
	}

	for _, name := range others {
		if !q.route.isReadOnly(name) {
			return BadRequest(fmt.Sprintf("unknown field %.100q; %s", name, describeChoice(slices.Sorted(maps.Keys(known)))))
		}
	}
	return api.DecodeStrictly(withoutFields(raw, others), v)
}

// isReadOnly reports whether a field that a PUT does not take is in the response of GET.
func (r *route) isReadOnly(name string) bool {
	return r.readBack != nil && jsonFields(r.readBack)[name] != nil
}

// skipped discards a JSON value.
type skipped struct{}

// UnmarshalJSON implements json.Unmarshaler.
func (*skipped) UnmarshalJSON([]byte) error { return nil }

// otherFields returns the sorted names of an object's fields that are not known. An invalid text has none.
func otherFields(raw []byte, known map[string][]int) (names []string) {
	var fields map[string]skipped
	_ = json.Unmarshal(raw, &fields) // the caller's decoding reports any error
	for name := range fields {
		if known[strings.ToLower(name)] == nil { // package json ignores case
			names = append(names, name)
		}
	}

	slices.Sort(names)
	return names
}

// withoutFields returns a valid JSON object without some of its fields.
func withoutFields(raw []byte, names []string) []byte {
	if len(names) == 0 {
		return raw
	}

	var fields map[string]json.RawMessage
	_ = json.Unmarshal(raw, &fields) // it is valid
	for _, name := range names {
		delete(fields, name)
	}
	raw, _ = json.Marshal(fields) // the values are valid too
	return raw
}

// decodedSize estimates the memory of the values in a JSON text, which need not be valid. It
// refuses deep nesting.
func decodedSize(raw []byte) (size int64, err error) {
	depth := 0
	inString := false
	for i := 0; i < len(raw); i++ {
		switch b := raw[i]; {
		case b == '"':
			inString = !inString
		case b == '\\':
			i++
		case inString:
		case b == ',':
			size += valueBytes
		case b == '{':
			size += objectBytes
			depth++
		case b == '[':
			size += valueBytes
			depth++
		case b == '}' || b == ']':
			depth--
		}
		if depth > maxDepth {
			return 0, BadRequest(fmt.Sprintf("JSON nesting exceeds the limit of %d levels", maxDepth))
		}
	}
	return size, nil
}
