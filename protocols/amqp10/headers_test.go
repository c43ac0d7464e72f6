package amqp10

import (
	"bytes"
	"math"
	"reflect"
	"testing"

	"github.com/trivium-mq/trivium/integration/support/cost"
	"github.com/trivium-mq/trivium/kernel/rules/fieldtable"
	"github.com/trivium-mq/trivium/protocols/amqp10/wire"
)

// manyNulls is an array of 2^32-1 nulls.
var manyNulls = wire.Value{0xf0, 0, 0, 0, 5, 0xff, 0xff, 0xff, 0xff, 0x40}

func annotated(value any) []byte {
	return wire.Append(wire.AppendKind(nil, wire.KindMessageAnnotations), wire.Map{{Key: wire.Symbol("x-a"), Value: value}})
}

func TestAnnotationsBecomeHeaders(t *testing.T) {
	for name, tc := range map[string]struct {
		value any
		want  fieldtable.Table
	}{
		"nested": {
			wire.Map{{Key: "k", Value: wire.List{uint64(1), []string{"s"}, math.NaN()}}, {Key: int8(1), Value: "no name"}},
			fieldtable.Table{{
				Name:  "x-a",
				Value: fieldtable.Table{{Name: "k", Value: fieldtable.Array{int64(1), fieldtable.Array{"s"}, nil}}},
			}},
		},
		"described":  {wire.Described{Descriptor: uint64(1), Value: true}, fieldtable.Table{{Name: "x-a", Value: true}}},
		"some nulls": {wire.Value{0xe0, 2, 200, 0x40}, fieldtable.Table{{Name: "x-a", Value: make(fieldtable.Array, 200)}}},
		"many nulls": {manyNulls, fieldtable.Table{{Name: "x-a", Value: []byte(manyNulls)}}},
		"NaN":        {math.NaN(), nil},
		"infinity":   {float32(math.Inf(1)), nil},
	} {
		var b builder
		if err := b.message.Parse(annotated(tc.value)); err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		b.translate(false)
		if got, err := fieldtable.Read(b.props.Headers); err != nil || !reflect.DeepEqual(got, tc.want) {
			t.Errorf("%s: got the headers %v and error %v, want %v", name, got, err, tc.want)
		}
	}
}

// FuzzConversion checks that a message becomes a record, and its headers values of AMQP 1.0 again, at a cost
// in proportion to its size.
func FuzzConversion(f *testing.F) {
	properties := wire.Composite(wire.KindProperties, wire.UUID{}, nil, "to", "subject", "/queues/r")
	application := wire.Append(wire.AppendKind(nil, wire.KindApplicationProperties), wire.Map{
		{Key: "BCC", Value: 1.5},
		{Key: "b", Value: []byte{1}},
	})

	f.Add(bytes.Join([][]byte{
		annotated(wire.Map{{Key: "k", Value: wire.List{int8(1)}}}),
		properties,
		application,
		wire.AppendDataHeader(nil, 0),
	}, nil))

	f.Add(annotated(manyNulls))
	f.Add(annotated(make(wire.List, 2000)))

	f.Fuzz(func(t *testing.T, payload []byte) {
		var b builder
		var encoded []byte
		cost.Check(t, len(payload), 256, func() {
			b, encoded = builder{}, nil
			if b.message.Parse(payload) == nil && b.convert(queueAt("q"), "") == nil {
				encoded = appendTable(nil, b.props.Headers)
			}
		})

		if err := fieldtable.Check(b.props.Headers); err != nil {
			t.Fatalf("the headers %x are malformed: %v", b.props.Headers, err)
		}
		if err := wire.Value(encoded).Check(); err != nil {
			t.Fatalf("the converted headers %x are malformed: %v", encoded, err)
		}
	})
}
