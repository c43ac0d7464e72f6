package record

import (
	"bytes"
	"reflect"
	"testing"
)

// A View keeps all its fields when it is encoded for another node and decoded.
func TestViewEncodingRoundTrip(t *testing.T) {
	for _, r := range []Record{
		{},
		{Key: []byte{}, Value: []byte{}, Timestamp: -5},
		{
			Key:       []byte("k"),
			Value:     bytes.Repeat([]byte("v"), 1<<17),
			Timestamp: 1 << 41,
			Headers:   []Header{{Key: "a"}, {Key: "", Value: []byte{}}, {Key: "a", Value: []byte("1")}},
		},
	} {
		var b Builder
		b.SetAttributes(AttrBrokerEncoded)
		b.Append(&r)
		var it Iter
		if err := it.Reset(b.Bytes(), nil); err != nil || !it.Next() {
			t.Fatal(err)
		}

		it.View().Offset = 1<<40 + 7
		wire := it.View().AppendWire([]byte("before"))
		if n := len(wire) - len("before"); n > it.View().WireSize() {
			t.Errorf("encoded view has %d bytes, want at most %d", n, it.View().WireSize())
		}

		var got View
		rest, err := got.ReadWire(append(wire, "behind"...)[len("before"):])
		if err != nil || string(rest) != "behind" {
			t.Fatalf("decoding left %q, error %v; want only the trailing bytes", rest, err)
		}

		want := *it.View()
		if !reflect.DeepEqual(got.Record(), want.Record()) || got.Offset != want.Offset || got.Size != want.Size ||
			got.IsBrokerEncoded() != want.IsBrokerEncoded() ||
			got.ProducerID != want.ProducerID || got.HeaderCount() != want.HeaderCount() {
			t.Errorf("view %+v was decoded as %+v", want, got)
		}

		for n := range min(len(wire)-len("before"), 100) {
			if _, err := got.ReadWire(wire[len("before"):][:n]); err == nil {
				t.Errorf("decoding accepted a view truncated to %d bytes", n)
			}
		}
	}
}

// Arbitrary input must not cause a panic, and a decoded View must round-trip.
func FuzzCarried(f *testing.F) {
	v := View{Key: []byte("k"), Value: []byte("v"), headerCount: 1, headers: []byte{2, 'a', 1}}
	f.Add(v.AppendWire(nil))
	f.Fuzz(func(t *testing.T, b []byte) {
		var v, again View
		if _, err := v.ReadWire(b); err != nil {
			return
		}
		if _, err := again.ReadWire(v.AppendWire(nil)); err != nil || !reflect.DeepEqual(v, again) {
			t.Errorf("view %+v was decoded as %+v; error: %v", v, again, err)
		}
	})
}
