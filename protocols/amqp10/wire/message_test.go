package wire

import (
	"bytes"
	"errors"
	"reflect"
	"strings"
	"testing"
	"time"

	amqp "github.com/Azure/go-amqp"
)

func TestValuesSurviveEncoding(t *testing.T) {
	for _, want := range []any{
		nil, true, false, uint8(1), uint16(2), uint32(3), uint32(1 << 30), uint64(4), uint64(1 << 60), int8(-1), int16(-2), int32(-3), int64(-4),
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
		"deep lists":          Append(nil, deep),
		"deep descriptors":    append(bytes.Repeat([]byte{codeDescribed, codeNull}, 100), codeNull),
		"array of many nulls": {codeArray32, 0, 0, 0, 5, 0xff, 0xff, 0xff, 0xff, codeNull},
		"count beyond size":   {codeList8, 1, 200},
		"size beyond input":   {codeBinary32, 0xff, 0xff, 0xff, 0xff},
		"odd map":             {codeMap8, 2, 1, codeNull},
		"unknown code":        {0x01},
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

func TestSectionsOutOfOrderAreRefused(t *testing.T) {
	data, value, properties := Append(AppendKind(nil, KindData), []byte{}), Append(AppendKind(nil, KindValue), nil), []byte(Composite(KindProperties))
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
	payload, _ := (&amqp.Message{Header: &amqp.MessageHeader{Durable: true}, Data: [][]byte{make([]byte, 100_000)}}).MarshalBinary()
	if got := SizeAtLeast(payload[:500]); got != uint64(len(payload)) {
		t.Errorf("got %d, want %d", got, len(payload))
	}
}

// FuzzMessage checks that no input causes a panic, and that what both this package and Azure's client
// accept has the same body and subject in both.
func FuzzMessage(f *testing.F) {
	for _, m := range []*amqp.Message{
		{Data: [][]byte{[]byte("body")}, Header: &amqp.MessageHeader{TTL: time.Second}, Properties: &amqp.MessageProperties{Subject: new("s")}},
		{Value: "text", ApplicationProperties: map[string]any{"a": int8(1)}, Annotations: amqp.Annotations{"x-a": []string{"b"}}},
		{Sequence: [][]any{{1.5}, {time.Unix(1, 0)}}, Footer: amqp.Annotations{"x-b": amqp.UUID{}}},
	} {
		payload, err := m.MarshalBinary()
		if err != nil {
			f.Fatal(err)
		}
		f.Add(payload)
	}

	f.Fuzz(func(t *testing.T, payload []byte) {
		SizeAtLeast(payload)
		var ours Message
		var theirs amqp.Message
		if ours.Parse(payload) != nil {
			return
		}
		if _, err := ours.BodyValue.Decode(); err != nil {
			t.Fatalf("Parse has accepted a body that Decode refuses: %v", err)
		}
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
		if got, ok := ours.Properties[Subject].Text(); ok && (theirs.Properties.Subject == nil || string(got) != *theirs.Properties.Subject) {
			t.Errorf("subject: got %q, want %v", got, theirs.Properties.Subject)
		}
	})
}

// FuzzFrame checks that no frame causes a panic.
func FuzzFrame(f *testing.F) {
	f.Add((&Flow{Handle: Optional{1, true}}).AppendFrame(nil, 1))
	f.Add((&Disposition{State: Composite(KindModified, true)}).AppendFrame(nil, 1))
	f.Add(AppendFrame(nil, FrameAMQP, 0, Composite(KindAttach, "name", uint32(0), true, nil, nil, Composite(KindSource, "a"))))

	f.Fuzz(func(_ *testing.T, b []byte) {
		fr, err := NewFrameReader(bytes.NewReader(b), nil, 4096).Next()
		if err != nil {
			return
		}
		for _, p := range []interface{ Parse(Value) error }{&SASLInit{}, &Open{}, &BeginSession{}, &Attach{}, &Flow{}, &Transfer{}, &Disposition{}, &Detach{}} {
			_ = p.Parse(fr.Fields)
		}
	})
}
