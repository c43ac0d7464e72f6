package wire

import (
	"bytes"
	"errors"
	"reflect"
	"strings"
	"testing"
	"time"

	amqp "github.com/Azure/go-amqp"

	"github.com/trivium-mq/trivium/integration/support/cost"
)

func TestValuesSurviveEncoding(t *testing.T) {
	for _, want := range []any{
		nil, true, false, uint8(1), uint16(2), uint32(3), uint32(1 << 30),
		uint64(4), uint64(1 << 60), int8(-1), int16(-2), int32(-3), int64(-4),
		float32(1.5), 2.5, Char('é'), Timestamp(-5), UUID{1, 15: 2}, []byte{}, "", strings.Repeat("x", 300), Symbol("s"), List{},
		List{nil, List{strings.Repeat("x", 255)}}, Map{{"a", Map{}}}, Described{uint64(7), "x"}, Value{codeDecimal32, 1, 2, 3, 4},
	} {
		v, rest, err := Cut(Append(nil, want))
		if err != nil || len(rest) > 0 {
			t.Fatalf("Cut(%v): got %d more bytes and error %v, want neither", want, len(rest), err)
		}
		if got, err := v.Decode(); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("got %#v and error %v, want %#v", got, err, want)
		}
	}
}

func TestHostileValuesAreRefused(t *testing.T) {
	var deep any
	for range MaxDepth + 1 {
		deep = List{deep}
	}

	for name, b := range map[string][]byte{
		"deep lists":        Append(nil, deep),
		"deep descriptors":  append(bytes.Repeat([]byte{codeDescribed, codeNull}, 100), codeNull),
		"array beyond size": {codeArray32, 0, 0, 0, 5, 0xff, 0xff, 0xff, 0xff, codeUbyte},
		"size beyond count": {codeList8, 2, 0, codeNull},
		"count beyond size": {codeList8, 1, 200},
		"size beyond input": {codeBinary32, 0xff, 0xff, 0xff, 0xff},
		"odd map":           {codeMap8, 2, 1, codeNull},
		"unknown code":      {0x01},
	} {
		v, _, err := Cut(b)
		if err == nil {
			err = v.Check()
		}
		if !errors.Is(err, ErrDecode) {
			t.Errorf("%s: got error %v, want ErrDecode", name, err)
		}
	}
}

// manyNulls is an array of 2^32-1 nulls.
var manyNulls = Value{codeArray32, 0, 0, 0, 5, 0xff, 0xff, 0xff, 0xff, codeNull}

// arraysOfNulls returns an array of that many arrays, each with 255 nulls in three bytes.
func arraysOfNulls(count int) Value {
	b, start := Begin(nil)
	b = append(append(b, codeArray8), bytes.Repeat([]byte{2, 255, codeNull}, count)...)
	return end(b, start, codeArray8, count)
}

func TestArraysOfElementsWithoutBytesAreValid(t *testing.T) {
	for _, v := range []Value{manyNulls, arraysOfNulls(40_000)} {
		cost.Check(t, len(v), 0, func() {
			if err := v.Check(); err != nil {
				t.Errorf("Check: got %v, want no error", err)
			}
		})
		cost.Check(t, len(v), 2, func() {
			if _, err := v.Decode(); !errors.Is(err, ErrDecode) {
				t.Errorf("Decode: got %v, want ErrDecode", err)
			}
		})
	}

	got, err := Value{codeArray8, 2, 100, codeTrue}.Decode()
	if list, _ := got.(List); err != nil || len(list) != 100 || list[99] != true {
		t.Errorf("got %v and error %v, want 100 times true", got, err)
	}
}

func TestKeysOfAnnotations(t *testing.T) {
	for _, kind := range []Kind{KindMessageAnnotations, KindFooter} {
		for _, tc := range []struct {
			key   any
			valid bool
		}{
			{Symbol("s"), true}, {"s", true}, {uint64(1), true}, {uint32(1), false},
			{[]byte("b"), false}, {List{}, false}, {nil, false},
		} {
			err := new(Message).Parse(Append(AppendKind(nil, kind), Map{{tc.key, 1.5}}))
			if (err == nil) != tc.valid {
				t.Errorf("%v with the key %#v: got error %v, want valid=%v", kind, tc.key, err, tc.valid)
			}
		}
	}
}

func TestOnlyBodySectionsAreABody(t *testing.T) {
	data, value := Append(AppendKind(nil, KindData), []byte{1}), Append(AppendKind(nil, KindValue), manyNulls)
	forged := []byte(Composite(KindProperties, nil, []byte("admin")))
	for name, tc := range map[string]struct {
		sections [][]byte
		want     bool
	}{
		"a value":             {[][]byte{value}, true},
		"data twice":          {[][]byte{data, data}, true},
		"nothing":             {},
		"two values":          {[][]byte{value, value}, false},
		"too many":            {[][]byte{data, data, data}, false},
		"properties first":    {[][]byte{forged, data}, false},
		"properties last":     {[][]byte{data, forged}, false},
		"a truncated section": {[][]byte{data[:len(data)-1]}, false},
	} {
		if got := IsBody(bytes.Join(tc.sections, nil), 2); got != tc.want {
			t.Errorf("%s: got %v, want %v", name, got, tc.want)
		}
	}
}

func TestSectionsOutOfOrderAreRefused(t *testing.T) {
	data, value, properties := Append(AppendKind(nil, KindData),
		[]byte{}), Append(AppendKind(nil, KindValue), nil), []byte(Composite(KindProperties))
	for name, sections := range map[string][][]byte{
		"properties after the body": {data, properties},
		"properties twice":          {properties, properties, data},
		"two values":                {value, value},
		"data and a value":          {data, value},
		"a performative":            {Composite(KindOpen)},
	} {
		var m Message
		if err := m.Parse(bytes.Join(sections, nil)); !errors.Is(err, ErrDecode) {
			t.Errorf("%s: got error %v, want ErrDecode", name, err)
		}
	}
}

func TestSizeOfAMessageIsKnownFromItsFirstFrame(t *testing.T) {
	payload, _ := (&amqp.Message{
		Header: &amqp.MessageHeader{Durable: true},
		Data:   [][]byte{make([]byte, 100_000)},
	}).MarshalBinary()
	if got := SizeAtLeast(payload[:500]); got != uint64(len(payload)) {
		t.Errorf("got %d, want %d", got, len(payload))
	}
}

// FuzzMessage checks that no input causes a panic or costs more than in proportion, and that what both this
// package and Azure's client accept has the same body and subject in both.
func FuzzMessage(f *testing.F) {
	for _, m := range []*amqp.Message{
		{
			Data:       [][]byte{[]byte("body")},
			Header:     &amqp.MessageHeader{TTL: time.Second},
			Properties: &amqp.MessageProperties{Subject: new("s")},
		},
		{Value: "text", ApplicationProperties: map[string]any{"a": int8(1)}, Annotations: amqp.Annotations{"x-a": []string{"b"}}},
		{Sequence: [][]any{{1.5}, {time.Unix(1, 0)}}, Footer: amqp.Annotations{"x-b": amqp.UUID{}}},
	} {
		payload, err := m.MarshalBinary()
		if err != nil {
			f.Fatal(err)
		}
		f.Add(payload)
	}

	f.Add(Append(AppendKind(nil, KindMessageAnnotations), Map{{Symbol("x-a"), arraysOfNulls(100)}}))
	f.Add(Append(AppendKind(nil, KindValue), manyNulls))

	f.Fuzz(func(t *testing.T, payload []byte) {
		var ours Message
		var err error
		cost.Check(t, len(payload), 0, func() {
			SizeAtLeast(payload)
			IsBody(payload, 256)
			_ = ours.ParseRequest(payload)
			err = ours.Parse(payload)
		})

		if err != nil {
			return
		}

		// Azure's client builds every element, and the content of a body is the business of its publisher.
		for rest := payload; len(rest) > 0; {
			var section Value
			section, rest, _ = Cut(rest)
			cost.Check(t, len(section), 128, func() { _, err = section.Decode() })
			if kind, _ := section.Kind(); err != nil || kind == KindDeliveryAnnotations {
				return
			}
		}

		var theirs amqp.Message
		if theirs.UnmarshalBinary(payload) != nil {
			return
		}

		want := theirs.GetData()
		if text, ok := theirs.Value.(string); ok {
			want = []byte(text)
		}
		if got, plain := ours.PlainBody(); plain && !bytes.Equal(got, want) {
			t.Errorf("body: got %q, want %q", got, want)
		}
		if got, ok := ours.Properties[Subject].Text(); ok &&
			(theirs.Properties.Subject == nil || string(got) != *theirs.Properties.Subject) {
			t.Errorf("subject: got %q, want %v", got, theirs.Properties.Subject)
		}
	})
}

// FuzzFrame checks that no frame causes a panic or costs more than in proportion.
func FuzzFrame(f *testing.F) {
	f.Add((&Flow{Handle: Optional{1, true}}).AppendFrame(nil, 1))
	f.Add((&Disposition{State: Composite(KindModified, true)}).AppendFrame(nil, 1))
	f.Add(AppendFrame(nil, FrameAMQP, 0, Composite(KindAttach, "name", uint32(0), true, nil, nil, Composite(KindSource, "a"))))

	f.Fuzz(func(t *testing.T, b []byte) {
		fr, err := NewFrameReader(bytes.NewReader(b), nil, 4096).Next()
		if err != nil {
			return
		}
		for _, p := range []interface{ Parse(Value) error }{
			&SASLInit{}, &Open{}, &BeginSession{}, &Attach{}, &Flow{}, &Transfer{}, &Disposition{}, &Detach{},
		} {
			cost.Check(t, len(b), 4, func() { _ = p.Parse(fr.Fields) })
		}
	})
}
