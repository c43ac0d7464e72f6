package predicate

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/storage/record"
)

const order = ` {"id":9007199254740993,"name":"MÜLLER","paid":true,"a.b":1,"@this":2,"items":[{"sku":"x"},{"sku":"y"}]}`

func message(t *testing.T, payload string) *kernel.View {
	t.Helper()
	var b record.Builder
	b.SetAttributes(record.AttrBrokerEncoded)
	b.Append(&kernel.Record{Key: []byte("customer-7"), Value: []byte(payload), Timestamp: 1000, Headers: []kernel.Header{
		{Key: kernel.HeaderRoute, Value: []byte("orders.eu")},
		{Key: kernel.HeaderExpiresAt, Value: []byte("555666")},
		{Key: kernel.HeaderUser + "type", Value: []byte("rush")},
		{Key: "trace", Value: []byte("abc=def")},
	}})
	var it record.Iter
	if err := it.Reset(b.Bytes(), nil); err != nil || !it.Next() {
		t.Fatalf("read the record: %v", err)
	}
	return it.View()
}

func headers(texts ...string) Spec { return Spec{Headers: ParseConditions(texts)} }
func fields(texts ...string) Spec  { return Spec{Fields: ParseConditions(texts)} }

func compile(t *testing.T, s Spec) *Predicate {
	t.Helper()
	p, err := Compile(s)
	if err != nil {
		t.Fatal(err)
	}
	return p
}

func TestConditionsSelectMessagesAfterSerialization(t *testing.T) {
	v := message(t, order)
	for want, specs := range map[bool][]Spec{
		true: {
			{}, {Text: "MÜLLER"}, {Text: "müller", IgnoreCase: true}, {Text: "omer-7"}, {Text: "c=d"}, {Text: "orders.eu"}, {Text: "rush"},
			{Key: "customer-7"}, {Key: "orders.eu"}, {Since: 1000, Until: 1001},
			headers("trace"), headers("trace=abc=def", "type=rush"),
			fields("id=9007199254740993"), fields("$.name=MÜLLER", "paid=true"), fields("items.1.sku=y"), fields("items.*.sku=y"),
			fields(`a\.b=1`), fields("@this=2"), fields("items"),
		},
		false: {
			{Text: "müller"}, {Text: "555666"}, {Key: "customer"}, {Since: 1001}, {Until: 1000}, {Text: "MÜLLER", Key: "other"},
			headers("trace="), headers("trace", "missing"),
			fields("id=9007199254740992"), fields("items.0.sku=y"), fields("items.*.sku=z"), fields("na?e"), fields("items.#"),
			fields("name.*"), fields("items.@reverse"), fields("missing"),
		},
	} {
		for _, spec := range specs {
			text, _ := json.Marshal(spec)
			var decoded Spec
			if err := json.Unmarshal(text, &decoded); err != nil {
				t.Fatal(err)
			}
			if got := compile(t, decoded).Match(v); got != want {
				t.Errorf("Match of %s: got %v, want %v", text, got, want)
			}
		}
	}
}

func TestFieldsDoNotMatchOtherPayloads(t *testing.T) {
	p := compile(t, fields("id"))
	for _, payload := range []string{"", `log: {"id":1}`, `"id"`, strings.Repeat("[", 1<<20)} {
		if p.Match(message(t, payload)) {
			t.Errorf("the field id matches the payload %.20q", payload)
		}
	}
}

func TestInvalidSpecsAreRefused(t *testing.T) {
	for _, spec := range []Spec{
		{Text: strings.Repeat("x", maxTextBytes+1)}, {Key: "\xff"}, {Since: 2, Until: 2}, headers("=1"), fields("a..b"),
		fields(strings.Repeat("*.", maxPathElements) + "a"), headers(strings.Split("abcdefghi", "")...),
	} {
		if _, err := Compile(spec); kernel.CodeOf(err) != kernel.CodeInvalid {
			t.Errorf("Compile(%+v): got %v, want CodeInvalid", spec, err)
		}
	}
}

func TestLowerCaseAgreesWithStandardLibrary(t *testing.T) {
	var text string
	for r := range rune(0x200) {
		text += string(r)
	}
	for start := range 8 {
		if got, want := string(appendLower(nil, []byte(text[start:]))), strings.ToLower(text[start:]); got != want {
			t.Errorf("from byte %d: got %q, want %q", start, got, want)
		}
	}
}

func TestMatchDoesNotAllocate(t *testing.T) {
	v := message(t, order)
	spec := fields("id=9007199254740993", "items.*.sku=y")
	spec.Text = "ABC"
	spec.IgnoreCase = true
	spec.Key = "orders.eu"
	spec.Headers = ParseConditions([]string{"type=rush"})
	p := compile(t, spec)
	if n := testing.AllocsPerRun(10, func() { p.Match(v) }); n != 0 || !p.Match(v) {
		t.Errorf("got %v allocations and match %v, want 0 and true", n, p.Match(v))
	}
}
