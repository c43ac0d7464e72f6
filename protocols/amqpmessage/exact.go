package amqpmessage

import (
	"encoding/json"
	"reflect"
	"strings"
	"unicode/utf8"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/fieldtable"
)

// Exact holds the values of an exported message that JSON cannot express: the width of a number, bytes, timestamps and
// repeated headers. Its keys are ExactKey, and the names of properties and headers after their prefixes.
type Exact map[string]ExactValue

// The keys of an Exact.
const (
	ExactKey      = "key"
	ExactProperty = "properties."
	ExactHeader   = "headers."
	exactAMQP10   = "amqp10" // its JSON is the AMQP10Parts
)

// ExactValue is the original of one exported value.
type ExactValue struct {
	// JSON is the value as it was exported. If the message has another by now, somebody has edited it, and AMQP is outdated.
	JSON json.RawMessage `json:"json"`
	// AMQP is an AMQP 0-9-1 field table with one entry for each occurrence of the value.
	AMQP []byte `json:"amqp,omitempty"`
}

// Add records the originals of a value that is exported as shown, unless shown says all about them. The originals are
// values of a fieldtable.Field.
func (e Exact) Add(key string, shown any, originals ...any) {
	if len(originals) == 1 && isPlain(shown, originals[0]) {
		return
	}

	encoded, err := json.Marshal(shown)
	if err != nil { // then the message cannot be exported either
		return
	}
	table := make(fieldtable.Table, len(originals))
	for i, original := range originals {
		table[i].Value = original
	}
	e[key] = ExactValue{JSON: encoded, AMQP: fieldtable.Encode(table)}
}

func isPlain(shown, original any) bool {
	switch original := original.(type) {
	case nil, bool:
		return shown == original
	case string:
		return shown == original && utf8.ValidString(original)
	}
	return false
}

// AddHeaders calls Add for the headers in shown, whose originals are in table. It leaves out the history of a dead
// letter, which no publisher can restore.
func (e Exact) AddHeaders(shown map[string]any, table fieldtable.Table) {
	originals := make(map[string][]any, len(table))
	for _, f := range table {
		originals[f.Name] = append(originals[f.Name], f.Value)
	}
	for name, value := range shown {
		if !kernel.IsDeathHeader(name) {
			e.Add(ExactHeader+name, value, originals[name]...)
		}
	}
}

// Originals returns the values that Add has recorded for a key, or nil if there are none, or if the exported value has
// been changed to another. current is a value of a fieldtable.Object.
func (e Exact) Originals(key string, current any) ([]any, error) {
	recorded, ok := e[key]
	if !ok {
		return nil, nil
	}

	exported, err := fieldtable.DecodeObject([]byte(`{"value":` + string(recorded.JSON) + `}`))
	if err != nil || !reflect.DeepEqual(exported["value"], current) {
		return nil, err
	}

	table, err := fieldtable.Read(recorded.AMQP)
	originals := make([]any, len(table))
	for i := range table {
		originals[i] = table[i].Value
	}
	return originals, err
}

// AddAMQP10 records the parts of an AMQP 1.0 message, if it has any.
func (e Exact) AddAMQP10(parts AMQP10Parts) {
	if parts != (AMQP10Parts{}) {
		encoded, _ := json.Marshal(parts) // strings and numbers only
		e[exactAMQP10] = ExactValue{JSON: encoded}
	}
}

// AMQP10 returns what AddAMQP10 has recorded, or nil.
func (e Exact) AMQP10() (parts *AMQP10Parts, err error) {
	if recorded, ok := e[exactAMQP10]; ok {
		err = json.Unmarshal(recorded.JSON, &parts)
	}
	return parts, err
}

// ExactOf returns what ToJSON cannot express of a record's properties and headers.
func ExactOf(v *kernel.View, topic string) Exact {
	var r Reader
	r.Read(v, topic)
	exact := Exact{}
	exact.AddAMQP10(amqp10PartsOf(v))
	for i := range textProperties {
		if t := &textProperties[i]; r.Properties.Has(t.flag) {
			value := *t.of(&r.Properties)
			exact.Add(ExactProperty+jsonNames[t.flag], fieldtable.JSONValue(value), string(value))
		}
	}

	if len(r.Properties.Headers) > maxJSONHeaders { // the export lacks some, and cannot be loaded
		return exact
	}
	if table, err := fieldtable.Read(r.Properties.Headers); err == nil {
		shown := fieldtable.ObjectOf(table)
		exact.AddHeaders(shown, table)
		exact.addRepeated(shown, v)
	}
	return exact
}

// addRepeated records all values of the headers that an MQTT or Kafka publisher has repeated. AMQP shows only the first.
func (e Exact) addRepeated(shown map[string]any, v *kernel.View) {
	originals := make(map[string][]any, len(shown))
	for headers := v.Headers(); ; {
		stored, value, ok := headers.Next()
		if !ok {
			break
		}

		name := string(stored)
		if v.IsBrokerEncoded() {
			name = strings.TrimPrefix(name, kernel.HeaderUser)
		}
		originals[name] = append(originals[name], OriginalOf(value))
	}

	for name, value := range shown {
		if len(originals[name]) > 1 {
			e.Add(ExactHeader+name, value, originals[name]...)
		}
	}
}

// OriginalOf returns the value of a record's header as the value of a fieldtable.Field. The result may alias value.
func OriginalOf(value []byte) any {
	switch {
	case value == nil:
		return nil
	case utf8.Valid(value):
		return string(value)
	}
	return value
}
