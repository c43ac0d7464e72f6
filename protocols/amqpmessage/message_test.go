package amqpmessage

import (
	"bytes"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/binaryheader"
	"github.com/trivium-mq/trivium/kernel/rules/fieldtable"
	"github.com/trivium-mq/trivium/storage/record"
)

// stored writes a record and reads it back as a consumer would see it.
func stored(t testing.TB, r *kernel.Record) *kernel.View {
	t.Helper()
	var b record.Builder
	b.Reset()
	b.SetAttributes(record.AttrBrokerEncoded)
	b.Append(r)
	it := new(record.Iter)

	if err := it.Reset(b.Finish(nil), nil); err != nil || !it.Next() {
		t.Fatal(err, it.Err())
	}
	return it.View()
}

// shown formats the message that a client receives for a record.
func shown(t testing.TB, r *kernel.Record) string {
	t.Helper()
	var reader Reader
	reader.Read(stored(t, r), "the-topic")
	var s strings.Builder
	fmt.Fprintf(&s, "exchange=%q key=%q", reader.Exchange, reader.Key)
	p := &reader.Properties
	if p.Has(HasDeliveryMode) {
		fmt.Fprintf(&s, " mode=%d", p.DeliveryMode)
	}
	if p.Has(HasPriority) {
		fmt.Fprintf(&s, " priority=%d", p.Priority)
	}
	if p.Has(HasTimestamp) {
		fmt.Fprintf(&s, " timestamp=%d", p.Timestamp)
	}
	for i := range textProperties {
		if x := &textProperties[i]; p.Has(x.flag) {
			fmt.Fprintf(&s, " %s=%q", x.name, *x.of(p))
		}
	}

	if p.Has(HasHeaders) {
		table, err := fieldtable.Read(p.Headers)
		must(t, err)
		for _, f := range table {
			fmt.Fprintf(&s, " [%s=%#v]", f.Name, f.Value)
		}
	}
	return s.String()
}

func headers(pairs ...string) []kernel.Header {
	var hs []kernel.Header
	for i := 0; i < len(pairs); i += 2 {
		hs = append(hs, kernel.Header{Key: pairs[i], Value: []byte(pairs[i+1])})
	}
	return hs
}

// The AMQP column of docs/reference/properties.md, for records of all origins.
func TestDeliveredRecords(t *testing.T) {
	value := []byte("v")
	for _, tc := range []struct {
		name string
		rec  kernel.Record
		want string
	}{
		{"log producer", kernel.Record{Key: []byte("k"), Value: value, Headers: headers("a", "b")},
			`exchange="" key="the-topic" mode=2 [a="b"] [x-kafka-key="k"]`},
		{"log producer, no key", kernel.Record{Value: value}, `exchange="" key="the-topic" mode=2`},
		{"log producer, binary", kernel.Record{
			Key:     []byte{0xff},
			Value:   value,
			Headers: []kernel.Header{{Key: "b", Value: []byte{0xfe}}, {Key: "null"}},
		},
			`exchange="" key="the-topic" mode=2 [b=[]byte{0xfe}] [null=<nil>] [x-kafka-key=[]byte{0xff}]`},
		{"tombstone", kernel.Record{Key: []byte("k")}, `exchange="" key="the-topic" mode=2 [x-kafka-key="k"] [x-tombstone=true]`},
		{"topic publisher", kernel.Record{Key: []byte("a/b/c"), Value: value, Headers: headers(kernel.HeaderQoS, "1")},
			`exchange="amq.topic" key="a.b.c" mode=2`},
		{"topic publisher, QoS 0, everything", kernel.Record{
			Key:   []byte("mine"),
			Value: value,
			Headers: headers(
				kernel.HeaderRoute, "a/b", kernel.HeaderQoS, "0", kernel.HeaderRetain, "1", kernel.HeaderUTF8, "1",
				kernel.HeaderReplyToTopic, "r/t", kernel.HeaderCorrelationID, "\xff",
				kernel.HeaderContentType, "t", "user", "x", "user", "y"),
		},
			`exchange="amq.topic" key="a.b" mode=1 content-type="t" correlation-id="base64:_w" reply-to="amq.mqtt.reply-to.r.t"` +
				` [x-original-mqtt-retain=true] [x-reply-to-topic="r/t"] [user="x"]` +
				` [x-kafka-key="mine"] [x-correlation-id=[]byte{0xff}]`},
		{"own, mode not set", kernel.Record{
			Key:     []byte("k"),
			Value:   value,
			Headers: headers(kernel.HeaderExchange, "e", kernel.HeaderQoS, ""),
		},
			`exchange="e" key="k"`},
		{"own, binary correlation id", kernel.Record{
			Key:     []byte("k"),
			Value:   value,
			Headers: headers(kernel.HeaderExchange, "e", headerVerbatim, "1", kernel.HeaderCorrelationID, "\xff"),
		},
			`exchange="e" key="k" mode=2 correlation-id="\xff"`},
		{"texts that are no numbers", kernel.Record{
			Value:   value,
			Headers: headers(kernel.HeaderPriorityAlias, "high", kernel.HeaderTimestamp, "now"),
		},
			`exchange="" key="the-topic" mode=2 [priority="high"] [timestamp="now"]`},
		{"numbers", kernel.Record{Value: value, Headers: headers(kernel.HeaderPriority, "255", kernel.HeaderTimestamp, "17")},
			`exchange="" key="the-topic" mode=2 priority=255 timestamp=17`},
		{"the largest timestamp", kernel.Record{Value: value, Headers: headers(kernel.HeaderTimestamp, "4294967295")},
			`exchange="" key="the-topic" mode=2 timestamp=4294967295`},
		{"a timestamp that is not in seconds", kernel.Record{Value: value, Headers: headers(kernel.HeaderTimestamp, "4294967296")},
			`exchange="" key="the-topic" mode=2 [timestamp="4294967296"]`},
		{"a record timestamp in nanoseconds", kernel.Record{Value: value, Timestamp: 1e18, Headers: headers(kernel.HeaderFromKafka, "1")},
			`exchange="" key="the-topic" mode=2 [timestamp_in_ms=1000000000000000000]`},
		{"a name that is taken", kernel.Record{
			Value:   value,
			Headers: headers("mq.user.type", "x", "mq.unheard-of", "y", "mq.user.mq.mine", "z"),
		},
			`exchange="" key="the-topic" mode=2 [type="x"] [mq.mine="z"]`},
		{"a text too long for a property", kernel.Record{
			Value:   value,
			Headers: headers(kernel.HeaderReplyTo, strings.Repeat("r", 256)),
		},
			`exchange="" key="the-topic" mode=2 [reply-to="` + strings.Repeat("r", 256) + `"]`},
	} {
		t.Run(tc.name, func(t *testing.T) {
			if got := shown(t, &tc.rec); got != tc.want {
				t.Errorf("%s\nwant %s", got, tc.want)
			}
		})
	}
}

// The records stored for publishes, as other protocols see them.
func TestStoredRecords(t *testing.T) {
	table := func(fields ...fieldtable.Field) Properties {
		return Properties{Flags: HasHeaders | HasDeliveryMode, DeliveryMode: 2, Headers: fieldtable.Encode(fields)}
	}
	kafkaKey := table(fieldtable.Field{Name: "x-kafka-key", Value: "own"})
	for _, tc := range []struct {
		name  string
		props Properties
		want  string
	}{
		{"nothing set", Properties{}, `key=rk mq.exchange="x" mq.qos=""`},
		{"persistent", Properties{Flags: HasDeliveryMode, DeliveryMode: 2}, `key=rk mq.exchange="x"`},
		{"transient", Properties{Flags: HasDeliveryMode, DeliveryMode: 1}, `key=rk mq.exchange="x" mq.delivery-mode="1"`},
		{"texts", table(fieldtable.Field{Name: "a", Value: "1"}, fieldtable.Field{Name: "a", Value: "2"},
			fieldtable.Field{Name: "type", Value: "t"}),
			`key=rk mq.exchange="x" a="1" a="2" mq.user.type="t"`},
		{"void", table(fieldtable.Field{Name: "v"}), `key=rk mq.exchange="x" mq.amqp=table(1)`},
		{"reserved", table(fieldtable.Field{Name: "mq.qos", Value: "9"}), `key=rk mq.exchange="x" mq.user.mq.qos="9"`},
		{"empty table", table(), `key=rk mq.exchange="x" mq.amqp=""`},
		{"numbers", table(fieldtable.Field{Name: "n", Value: int8(-1)}, fieldtable.Field{Name: "u", Value: uint16(65535)},
			fieldtable.Field{Name: "d", Value: fieldtable.Decimal{Scale: 2, Value: 314}},
			fieldtable.Field{Name: "f", Value: 0.5}, fieldtable.Field{Name: "t", Value: true},
			fieldtable.Field{Name: "at", Value: fieldtable.Timestamp(5)}, fieldtable.Field{Name: "mq.no", Value: "x"}),
			`key=rk mq.exchange="x" n="-1" u="65535" d="314e-2" f="0.5" t="true" at="5" mq.user.mq.no="x" mq.amqp=table(7)`},
		{"no text", table(fieldtable.Field{Name: "b", Value: []byte{1}},
			fieldtable.Field{Name: "l", Value: fieldtable.Array{}}, fieldtable.Field{Name: "s", Value: "\xff"}),
			`key=rk mq.exchange="x" mq.amqp=table(3)`},
		{"record key", kafkaKey, `key=own mq.exchange="x" mq.rk="rk" mq.amqp=table(1)`},
	} {
		t.Run(tc.name, func(t *testing.T) {
			var b Builder
			must(t, b.Build("x", "rk", &tc.props, nil, "guest"))
			var s strings.Builder
			fmt.Fprintf(&s, "key=%s", b.Record.Key)
			for _, h := range b.Record.Headers {
				switch {
				case h.Value == nil:
					fmt.Fprintf(&s, " %s=null", h.Key)
				case h.Key == kernel.HeaderTable && len(h.Value) > 0:
					table, err := fieldtable.Read(binaryheader.Decode(nil, h.Value))
					must(t, err)
					fmt.Fprintf(&s, " %s=table(%d)", h.Key, len(table))
				default:
					fmt.Fprintf(&s, " %s=%q", h.Key, h.Value)
				}
			}

			if s.String() != tc.want {
				t.Errorf("%s\nwant %s", s.String(), tc.want)
			}
			if b.Record.Value == nil {
				t.Error("an empty body became a tombstone")
			}
		})
	}
}

// A message without a timestamp gets the time of its socket read, or the current time
// if it did not come from a socket.
func TestDefaultTimestamp(t *testing.T) {
	var b Builder
	begin := time.Now().UnixMilli()
	must(t, b.Build("", "", &Properties{}, nil, "guest"))
	if at := b.Record.Timestamp; at < begin || at > time.Now().UnixMilli() {
		t.Errorf("%d, it was sent at %d", at, begin)
	}

	b.Now = 12345
	must(t, b.Build("", "", &Properties{}, nil, "guest"))
	if b.Record.Timestamp != 12345 {
		t.Errorf("record timestamp = %d, want 12345", b.Record.Timestamp)
	}

	must(t, b.Build("", "", &Properties{Flags: HasTimestamp, Timestamp: 99}, nil, "guest"))
	if b.Record.Timestamp != 12345 {
		t.Errorf("record timestamp with a timestamp property = %d, want the arrival time 12345", b.Record.Timestamp)
	}
}

// The buffers of a message with very many headers are freed afterwards.
func TestHeaderBuffersAreFreed(t *testing.T) {
	var b Builder
	p := Properties{Flags: HasHeaders, Headers: bytes.Repeat([]byte{4, 't', 'y', 'p', 'e', 'I', 0, 0, 0, 1}, 10_000)}
	must(t, b.Build("", "", &p, nil, "guest"))
	if n := len(b.Record.Headers); n < 10_000 {
		t.Fatalf("%d headers", n)
	}

	b.Trim()
	if cap(b.Record.Headers) > keptHeaders || cap(b.text) > keptText ||
		cap(b.withoutBCC) > keptText || cap(b.keys) > keptHeaders {
		t.Errorf("room for %d headers and %d bytes is kept", cap(b.Record.Headers), cap(b.text))
	}

	must(t, b.Build("", "k", &Properties{}, nil, "guest"))
	if string(b.Record.Key) != "k" || len(b.Record.Headers) != 2 {
		t.Errorf("the next message: %+v", b.Record)
	}
}

// Every table of every type comes back byte for byte.
func TestTableRoundTrip(t *testing.T) {
	for _, table := range []fieldtable.Table{
		{{Name: "a", Value: "text"}, {Name: "a", Value: "again"}, {Name: "", Value: ""}, {Name: "v"}},
		{{Name: "user-id", Value: "x"}, {Name: "timestamp", Value: "y"}},
		{{Name: "z", Value: int64(1)}, {Name: "s", Value: "x"}, {Name: "x-kafka-key", Value: "k"}},
		{{Name: "x-kafka-key", Value: "k"}},
		{{Name: "d", Value: fieldtable.Table{{Name: "x", Value: fieldtable.Array{nil, true, "é"}}}}},
		{},
	} {
		content := fieldtable.Encode(table)
		props := Properties{Flags: HasHeaders, Headers: content}
		var b Builder
		must(t, b.Build("", "rk", &props, []byte("x"), "guest"))
		var r Reader
		r.Read(stored(t, &b.Record), "q")

		if !r.Properties.Has(HasHeaders) || !bytes.Equal(r.Properties.Headers, content) ||
			r.Key != "rk" || r.Properties.Has(HasDeliveryMode) {
			t.Errorf("%v came back as %x, key %q", table, r.Properties.Headers, r.Key)
		}
	}
}

func TestTimes(t *testing.T) {
	props := Properties{Flags: HasTimestamp | HasExpiration, Timestamp: 1_700_000_000, Expiration: []byte("60000")}
	var b Builder
	before := time.Now().UnixMilli()
	must(t, b.Build("", "", &props, nil, ""))
	if b.Record.Timestamp < before {
		t.Errorf("record timestamp = %d, want the current time", b.Record.Timestamp)
	}

	var r Reader
	r.Read(stored(t, &b.Record), "q")
	if r.Properties.Timestamp != 1_700_000_000 || string(r.Properties.Expiration) != "60000" {
		t.Errorf("timestamp = %d, expiration = %s; want 1700000000, 60000", r.Properties.Timestamp, r.Properties.Expiration)
	}

	props = Properties{Flags: HasTimestamp, Timestamp: 1 << 63}
	must(t, b.Build("", "", &props, nil, ""))
	r.Read(stored(t, &b.Record), "q")
	if b.Record.Timestamp < before || r.Properties.Timestamp != 1<<63 {
		t.Errorf("record timestamp = %d, property = %d; want the current time, 1<<63", b.Record.Timestamp, r.Properties.Timestamp)
	}
}

// TestExpirationLimits: times to live are RabbitMQ's, up to ten years.
func TestExpirationLimits(t *testing.T) {
	for text, want := range map[string]string{
		"0":            "",
		"315360000000": "",
		"01":           "",
		"+5":           "",
		"315360000001": "{value_too_large,315360000001}",
		"-1":           "{value_negative,-1}",
		"":             "no_integer",
		"5x":           "{leftover_string,\"x\"}",
		"+":            "no_integer",
	} {
		var b Builder
		err := b.Build("", "", &Properties{Flags: HasExpiration, Expiration: []byte(text)}, nil, "guest")
		if want == "" && err != nil || want != "" && (err == nil || !strings.HasSuffix(err.Error(), want)) {
			t.Errorf("%q: %v, want %q", text, err, want)
		}
	}
}

func TestCCIgnoresElementsThatAreNotStrings(t *testing.T) {
	var b Builder
	_, err := b.extractCC(fieldtable.Encode(fieldtable.Table{{Name: "CC", Value: fieldtable.Array{int32(1), "q"}}}))
	if err != nil || len(b.keys) != 1 || b.keys[0] != "q" {
		t.Errorf("routing keys = %q, error %v; want only q", b.keys, err)
	}
}

// The deduplication ID is the text of the first such header, which is also stored as a
// normal header. A value without a text form is not an ID.
func TestDeduplicationID(t *testing.T) {
	b := &Builder{}
	for _, tc := range []struct {
		table fieldtable.Table
		want  string
	}{
		{fieldtable.Table{{Name: kernel.HeaderDedup, Value: "a"}}, "a"},
		{fieldtable.Table{{Name: "x", Value: "y"}, {Name: kernel.HeaderDedup, Value: int32(-7)}, {Name: "z", Value: true}}, "-7"},
		{fieldtable.Table{{Name: kernel.HeaderDedup, Value: "a"}, {Name: kernel.HeaderDedup, Value: "b"}}, "a"},
		{fieldtable.Table{{Name: kernel.HeaderDedup, Value: ""}}, ""},
		{fieldtable.Table{{Name: kernel.HeaderDedup, Value: nil}}, ""},
		{fieldtable.Table{{Name: kernel.HeaderDedup, Value: fieldtable.Table{}}}, ""},
		{fieldtable.Table{{Name: "x-deduplication-ids", Value: "a"}}, ""},
		{nil, ""},
	} {
		p := Properties{Flags: HasHeaders, Headers: fieldtable.Encode(tc.table)}
		must(t, b.Build("", "q", &p, nil, "guest"))
		if string(b.id) != tc.want {
			t.Errorf("%v: id %q", tc.table, b.id)
		}

		for _, h := range b.Record.Headers {
			if h.Key == kernel.HeaderDedup && tc.want != "" && string(h.Value) != tc.want && string(h.Value) != "b" {
				t.Errorf("%v: header %q", tc.table, h.Value)
			}
		}
	}

	_, opt, err := FromJSON("", "q", map[string]any{"headers": map[string]any{kernel.HeaderDedup: "a"}}, nil, "guest")
	if err != nil || opt.ID != kernel.NewDedupID([]byte("a")) {
		t.Errorf("over HTTP: %x, %v", opt.ID, err)
	}
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
