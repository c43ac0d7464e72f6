package amqp10

import (
	"bytes"
	"slices"
	"strings"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/queuesettings"
	"github.com/trivium-mq/trivium/protocols/amqp10/wire"
)

// The filters are RabbitMQ's (https://www.rabbitmq.com/docs/stream-filtering).
const (
	filterOffset      = "rabbitmq:stream-offset-spec"
	filterValues      = "rabbitmq:stream-filter"
	filterUnfiltered  = "rabbitmq:stream-match-unfiltered"
	filterProperties  = "amqp:properties-filter"
	filterApplication = "amqp:application-properties-filter"
	filterSelector    = "apache.org:selector-filter:string"

	// maxConditions limits the work per record, as in RabbitMQ.
	maxConditions = 16
)

// filterCodes are the numeric descriptors of AMQP Filter Expressions 1.0, section 4.2.
var filterCodes = map[uint64]string{
	0x120:          "amqp:sql-filter",
	0x173:          filterProperties,
	0x174:          filterApplication,
	0x468c00000004: filterSelector,
}

// propertyFilter selects the messages that meet all of its conditions.
type propertyFilter []condition

// condition compares a field of the properties, or an application property, with a value.
type condition struct {
	field int    // index of wire.Properties, or -1
	key   string // of an application property
	want  any
}

// parseFilters converts the filters of a source. It returns an error for an unknown filter.
func parseFilters(set wire.Value) (*kernel.Replay, propertyFilter, error) {
	var replay kernel.Replay
	var filter propertyFilter

	for pairs := set.Map(); pairs.More(); {
		key, _ := pairs.Next().Text()
		name, encoded := filterName(string(key), pairs.Next())
		value, err := encoded.Decode()
		if err != nil {
			return nil, nil, err
		}

		valid := false
		switch name {
		case filterOffset:
			replay.From, valid = parseOffset(value)
		case filterValues:
			replay.Filter, valid = parseValues(value)
		case filterUnfiltered:
			replay.Unfiltered, valid = value.(bool)
		case filterProperties, filterApplication:
			valid = filter.add(value, name == filterProperties)
		case filterSelector:
			return nil, nil, errorf(condNotImplemented,
				"JMS message selectors are not supported; route with a headers exchange, or filter a stream by its properties")
		default:
			return nil, nil, errorf(condNotImplemented, "the filter %.100q is not supported", name)
		}
		if !valid {
			return nil, nil, errorf(condInvalidField, "the filter %s has an invalid value", name)
		}
	}
	return &replay, filter, nil
}

// filterName identifies a filter by its descriptor, or by its key if it has none.
func filterName(key string, filter wire.Value) (name string, value wire.Value) {
	descriptor, value, ok := filter.Described()
	if !ok {
		return key, filter
	}

	if symbol, ok := descriptor.Text(); ok {
		return string(symbol), value
	}
	if code, _ := descriptor.Uint(); filterCodes[code] != "" {
		return filterCodes[code], value
	}
	return key, value
}

func parseOffset(value any) (p kernel.Position, ok bool) {
	if at, ok := value.(wire.Timestamp); ok {
		return kernel.Position{Kind: kernel.AtArrival, Value: max(int64(at), 0)}, true
	}
	p, problem := queuesettings.ParsePosition(toField(value))
	return p, problem == ""
}

// parseValues parses a string or a list of strings.
func parseValues(value any) (values []string, ok bool) {
	list, isList := value.(wire.List)
	if !isList {
		list = wire.List{value}
	}

	for _, element := range list {
		text, ok := element.(string)
		if !ok {
			return nil, false
		}
		values = append(values, text)
	}
	return values, true
}

// add adds the conditions in a map, and reports whether they are valid.
func (f *propertyFilter) add(value any, ofProperties bool) bool {
	pairs, ok := value.(wire.Map)
	if !ok || len(pairs) > maxConditions || len(*f)+len(pairs) > 2*maxConditions {
		return false
	}

	for _, p := range pairs {
		key, isText := toField(p.Key).(string)
		c := condition{field: -1, key: key, want: comparableOf(p.Value)}
		if ofProperties {
			c.field = slices.Index(wire.PropertyNames[:], key)
		}

		switch p.Value.(type) {
		case wire.List, wire.Map, wire.Described:
			return false
		}
		if !isText || (ofProperties && c.field < 0) {
			return false
		}
		*f = append(*f, c)
	}
	return true
}

// comparableOf normalizes v, so that the same number or text compares equal in any AMQP encoding.
func comparableOf(v any) any {
	switch v := v.(type) {
	case wire.Timestamp: // as in RabbitMQ, a timestamp equals a long
		return int64(v)
	case wire.UUID:
		return v
	case wire.Value:
		return []byte(v)
	}
	return toArgument(v)
}

// matches reports whether the message that e has encoded last meets all conditions.
func (f propertyFilter) matches(e *encoder) bool {
	if len(f) == 0 {
		return true
	}
	m := e.bare()

	for _, c := range f {
		var encoded wire.Value
		if c.field >= 0 {
			encoded = m.Properties[c.field]
		} else {
			encoded = m.Application.Get(c.key)
		}

		if !c.accepts(encoded.Node().Plain()) {
			return false
		}
	}
	return true
}

// accepts applies AMQP Filter Expressions 1.0, section 4.1: null matches everything, and a text can have a
// modifier for a prefix or a suffix.
func (c *condition) accepts(value wire.Node) bool {
	got := comparableOf(value.Scalar()) // nil for a list or a map, which no condition can have

	switch want := c.want.(type) {
	case nil:
		return true
	case []byte:
		b, ok := got.([]byte)
		return ok && bytes.Equal(b, want)
	case string:
		text, ok := got.(string)
		return ok && matchesText(text, want)
	}
	return got == c.want
}

func matchesText(text, want string) bool {
	if prefix, ok := strings.CutPrefix(want, "&p:"); ok {
		return strings.HasPrefix(text, prefix)
	}
	if suffix, ok := strings.CutPrefix(want, "&s:"); ok {
		return strings.HasSuffix(text, suffix)
	}
	if strings.HasPrefix(want, "&&") {
		return text == want[1:]
	}
	return text == want
}
