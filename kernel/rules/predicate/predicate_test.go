package predicate

import (
	"encoding/json"
	"math/big"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/storage/record"
)

const order = ` {"id":9007199254740993,"name":"MÜLLER","paid":true,"a.b":1,"@this":2,"items":[{"sku":"x"},{"sku":"y"}]}`

func message(t *testing.T, payload string) *kernel.View {
	t.Helper()
	var b record.Builder
	b.SetAttributes(record.AttrBrokerEncoded)
	b.Append(&kernel.Record{
		Key:       []byte("customer-7"),
		Value:     []byte(payload),
		Timestamp: 1000,
		Headers: []kernel.Header{
			{Key: kernel.HeaderRoute, Value: []byte("orders.eu")},
			{Key: kernel.HeaderExpiresAt, Value: []byte("555666")},
			{Key: kernel.HeaderUser + "type", Value: []byte("rush")},
			{Key: "trace", Value: []byte("abc=def")},
			{Key: "tries", Value: []byte("10")},
			{Key: "a<b", Value: []byte("1")},
		},
	})

	var it record.Iter
	if err := it.Reset(b.Bytes(), nil); err != nil || !it.Next() {
		t.Fatalf("read the record: %v", err)
	}
	return it.View()
}

func conditions(texts ...string) []Condition {
	list, err := ParseConditions(texts)
	if err != nil {
		panic(err)
	}
	return list
}

func headers(texts ...string) Spec { return Spec{Headers: conditions(texts...)} }
func fields(texts ...string) Spec  { return Spec{Fields: conditions(texts...)} }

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
			{}, {Text: "MÜLLER"}, {Text: "müller", IgnoreCase: true},
			{Text: "omer-7"}, {Text: "c=d"}, {Text: "orders.eu"}, {Text: "rush"},
			{Key: "customer-7"}, {Key: "orders.eu"}, {Since: 1000, Until: 1001},
			headers("trace"), headers("trace=abc=def", "type=rush"),
			fields("id=9007199254740993"), fields("$.name=MÜLLER", "paid=true"), fields("items.1.sku=y"), fields("items.*.sku=y"),
			fields(`a\.b=1`), fields("@this=2"), fields("items"),
			fields("id==9007199254740993", `name="MÜLLER"`, `name == "M\u00dcLLER"`), headers(`trace="abc=def"`),
		},
		false: {
			{Text: "müller"}, {Text: "555666"}, {Key: "customer"}, {Since: 1001}, {Until: 1000}, {Text: "MÜLLER", Key: "other"},
			headers("trace="), headers("trace", "missing"), fields(`name!="MÜLLER"`), fields(`name="MÜLLER`),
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

func TestOperatorsCompareNumbersByValueAndTextsAsWritten(t *testing.T) {
	v := message(t, `{"temp":35.0,"id":18446744073709551615,"level":"high","code":"007","at":"2026-03-01","on":true,"x>y":1,"list":[1,50]}`)
	for want, specs := range map[bool][]Spec{
		true: {
			fields("temp>30", "temp>=35", "temp<=35", "temp<1e2", "temp=35", "temp=3.5e1", "temp!=36", "temp!=warm"),
			fields("temp > 30", "temp = 35", "temp>-40", "list.*>49", `x\>y>0`),
			fields("id>18446744073709551614", "id!=18446744073709551614", "id<18446744073709551615.5"),
			fields("level!=low", "code=007", "code!=7", "code<10", "at>=2026-02-28", "on!=false"),
			headers("tries>9", "tries!=10.0", "type!=slow", `a\<b=1`),
		},
		false: {
			fields("temp>35"), fields("temp<35"), fields("temp!=35"), fields("temp<warm"), fields("list.*>50"),
			fields("id=18446744073709551614"), fields("id>18446744073709551615"),
			fields("level!=high"), fields("level>30"), fields("level<30"), fields("code=7"), fields("on>false"),
			fields("missing!=1"), fields("missing<1"), fields("missing>=1"),
			headers("tries=10.0"), headers("tries<9"), headers("missing!=1"),
		},
	} {
		for _, spec := range specs {
			if got := compile(t, spec).Match(v); got != want {
				text, _ := json.Marshal(spec)
				t.Errorf("Match of %s: got %v, want %v", text, got, want)
			}
		}
	}
}

func TestDecimalsCompareLikeRationals(t *testing.T) {
	number := rapid.StringMatching(`-?[019]{1,3}(\.[019]{1,3})?([eE][-+]?0?[0-3])?`)
	rapid.Check(t, func(t *rapid.T) {
		a, b := number.Draw(t, "a"), number.Draw(t, "b")
		exactA, _ := new(big.Rat).SetString(a)
		exactB, _ := new(big.Rat).SetString(b)

		x, okA := parseDecimal(a)
		y, okB := parseDecimal(b)
		if got, want := x.compare(y), exactA.Cmp(exactB); got != want || !okA || !okB {
			t.Fatalf("compare %s with %s: got %d (parsed: %t, %t), want %d", a, b, got, okA, okB, want)
		}
	})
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
		fields("temp>"), fields("temp<>30"), fields("temp!30"), fields(">30"),
		{Fields: []Condition{{Name: "temp>30"}}},
		{Fields: []Condition{{Name: "temp", Operator: Less}}},
		{Fields: []Condition{{Name: "temp", Operator: "~", Value: new("1")}}},
	} {
		if _, err := Compile(spec); kernel.CodeOf(err) != kernel.CodeInvalid {
			t.Errorf("Compile(%+v): got %v, want CodeInvalid", spec, err)
		}
	}
}

func TestSecondConditionInAValueIsRefused(t *testing.T) {
	for _, text := range []string{
		"value>80 OR kind=vibration", "amount>498 and n<1000", "a=1&&b=2", "a=x || b", "kind=temp or kind=vibration", "a=1 or 2",
		`kind="a" or kind="b"`, "value>80, kind=x", "value>80 or alarm", "a=x and(b=2)", "alarm OR value>80", "a=x or b is null",
	} {
		_, err := ParseConditions([]string{text})
		if kernel.CodeOf(err) != kernel.CodeInvalid || !strings.Contains(err.Error(), "--where") {
			t.Errorf("%s: got %v, want CodeInvalid with advice to use --where", text, err)
		}
	}

	for text, want := range map[string]string{
		"title=Tom and Jerry":       "Tom and Jerry",
		`state="WA OR CA"`:          "WA OR CA",
		"tracestate=a=1,b=2":        "a=1,b=2",
		"state=OR":                  "OR",
		"at>2026-03-01 12:00":       "2026-03-01 12:00",
		"terms and conditions=true": "true",
	} {
		got, err := ParseConditions([]string{text})
		if err != nil || *got[0].Value != want || *conditions(got[0].String())[0].Value != want {
			t.Errorf("%s: got %v, %v; want the value %q, also after String", text, got, err, want)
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
	spec := fields("id=9007199254740993", "id>1.5e3", "items.*.sku=y")
	spec.Text = "ABC"
	spec.IgnoreCase = true
	spec.Key = "orders.eu"
	spec.Headers = conditions("type=rush", "tries>9")
	spec.Where = "payload is json and (paid = false or items.*.sku in ('z', 'y')) and not key = 'a' and header.tries is number"
	p := compile(t, spec)

	if n := testing.AllocsPerRun(10, func() { p.Match(v) }); n != 0 || !p.Match(v) {
		t.Errorf("got %v allocations and match %v, want 0 and true", n, p.Match(v))
	}
}
