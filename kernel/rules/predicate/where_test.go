package predicate

import (
	"bytes"
	"compress/gzip"
	"strings"
	"testing"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/storage/record"
)

// publish returns the record of an MQTT publish.
func publish(t interface{ Fatalf(string, ...any) }, topic, payload string, headers ...kernel.Header) *kernel.View {
	var b record.Builder
	b.SetAttributes(record.AttrBrokerEncoded)
	headers = append(headers, kernel.Header{Key: kernel.HeaderQoS, Value: []byte("1")})
	b.Append(&kernel.Record{Key: []byte(topic), Value: []byte(payload), Headers: headers})

	var it record.Iter
	if err := it.Reset(b.Bytes(), nil); err != nil || !it.Next() {
		t.Fatalf("read the record: %v", err)
	}
	return it.View()
}

var truthNames = map[truth]string{no: "false", unknown: "unknown", yes: "true"}

// truthOfWhere derives the value of a condition from what it and its negation match.
func truthOfWhere(t interface{ Fatalf(string, ...any) }, where string, v *kernel.View) truth {
	var matches [2]bool
	for i, text := range []string{where, "not (" + where + ")"} {
		p, err := Compile(Spec{Where: text})
		if err != nil {
			t.Fatalf("%s: %v", text, err)
		}
		matches[i] = p.Match(v)
	}

	switch matches {
	case [2]bool{true, true}:
		t.Fatalf("%s: both it and its negation match", where)
	case [2]bool{false, false}:
		return unknown
	}
	return truthOf(matches[0])
}

func expectTruths(t *testing.T, v *kernel.View, cases map[truth][]string) {
	t.Helper()
	for want, conditions := range cases {
		for _, where := range conditions {
			got := truthOfWhere(t, where, v)
			if got != want {
				t.Errorf("%s on %.40q: got %s, want %s", where, v.Value, truthNames[got], truthNames[want])
			}
		}
	}
}

func TestWhereHasThreeValues(t *testing.T) {
	const payload = `{"value":81,"kind":"it's","on":true,"off":null,"key":"k","a b":{"c.d":1},"*":2,"größe":3,"order":4,` +
		`"id":18446744073709551615,"items":[{"sku":"x"},{"sku":"y"},{}]}`
	source := kernel.Header{Key: "x-source", Value: []byte("test")}

	expectTruths(t, publish(t, "spBv1.0/p1/press", payload, source, kernel.Header{Key: "a.b", Value: []byte("7")}), map[truth][]string{
		yes: {
			"value > 80", "value>80", "value == 81.0", "value <> 80", "value != 80", "value >= +8.1e1", "value > -.5",
			"kind = 'it''s'", `kind = "it's"`, "on = TRUE", "id > 18446744073709551614", "größe = 3", "order = 4",
			"value < 0 OR value > 80 AND on = true", "value > 80 or value < 0 and on = false", "NOT value < 0 and on = true",
			"value > 80 or missing = 1", "not (value < 0 and missing = 1)", "\tvalue\n>\r\n80 ",
			"value in (1, 81)", "value not in (1, 2)", "value between 80 and 81 and on = true", "value not between 1 and 2",
			"exists(off)", "off is null", "missing IS NULL", "value is not null", "value is number", "kind is not number",
			"payload is json", "payload.key = 'k'", `"key" = 'k'`, "$.value = 81", `"a b"."c.d" = 1`, `"*" = 2`,
			"items.*.sku = 'y'", "items.1.sku = 'y'", "header.x-source = 'test'", "header.a.b > 6", `header."a.b" is number`,
			"key = 'spBv1.0/p1/press'", "topic = 'spBv1.0/p1/press'", "topic <> 'a'", "topic matches 'spBv1.0/+/#'",
			"topic not matches 'a/#'", "exists(header.x-source)",
		},
		no: {
			"value > 81", "kind > 5", "(value > 80 or value < 0) and on = false", "value < 0 and missing = 1", "exists(missing)",
			"missing is number", "off is number", "off is not null", "payload is not json", "items.*.sku = 'z'", `"*" = 81`,
			"header.x-source <> 'test'", "exists(header.missing)", "key = 'k'", "topic matches 'spBv1/#'",
		},
		unknown: {
			"missing = 1", "missing <> 1", "off <> 1", "missing not in (1)", "missing between 1 and 2", "header.missing <> 'a'",
			"value > 80 and missing = 1", "value < 0 or missing = 1", "items.*.missing = 1", "value.below = 1",
		},
	})
}

func TestWhereReadsFieldsOnlyInWhollyValidJSON(t *testing.T) {
	for _, payload := range []string{
		`{"value":95,"unit":`, `{"value":95} trailing`, `{"value":95}{"value":95}`, `{"value":95,}`, `{"value":95,"t":NaN}`,
		"{\"value\":95,\"unit\":\"\xb0C\"}", "", "text", gzipped(t, `{"value":95}`)[:25], strings.Repeat("[", 1<<20),
	} {
		expectTruths(t, publish(t, "a", payload), map[truth][]string{
			yes:     {"topic = 'a'", "value is null", "value > 80 or topic = 'a'"},
			no:      {"payload is json", "exists(value)", "value is number"},
			unknown: {"value > 80", "value <> 1"},
		})
	}

	for _, payload := range []string{"\uFEFF {\"value\":95}\r\n", gzipped(t, `{"value":95}`)} {
		expectTruths(t, publish(t, "a", payload), map[truth][]string{yes: {"payload is json", "value > 80"}})
	}
	expectTruths(t, publish(t, "a", "23.5\n"), map[truth][]string{
		yes:     {"payload is json", "payload is number", "payload > 9", "payload = 23.50", "payload <> '23.50'"},
		unknown: {"value > 9"},
	})
	expectTruths(t, publish(t, "a", "ON"), map[truth][]string{yes: {"payload = 'ON'"}, no: {"payload is number"}})
}

func TestWhereReadsTheTopicHeaderThatConsumersGet(t *testing.T) {
	kept := kernel.Header{Key: kernel.HeaderMQTTTopic, Value: []byte("real")}
	forged := kernel.Header{Key: kernel.HeaderStatedTopic, Value: []byte("forged")}

	expectTruths(t, publish(t, "moved", "", kept, forged), map[truth][]string{
		yes: {"header.x-mqtt-topic = 'real'"},
		no:  {"header.x-mqtt-topic = 'forged'"},
	})
}

func gzipped(t *testing.T, text string) string {
	var b bytes.Buffer
	w := gzip.NewWriter(&b)
	if _, err := w.Write([]byte(text)); err != nil || w.Close() != nil {
		t.Fatalf("failed to compress: %v", err)
	}
	return b.String()
}

func TestWhereComparesBothKeysAndKnowsWhenATopicIsMissing(t *testing.T) {
	expectTruths(t, message(t, order), map[truth][]string{
		yes:     {"key = 'customer-7'", "key = 'orders.eu'", "key <> 'other'", "topic is null"},
		no:      {"key <> 'customer-7'", "key <> 'orders.eu'"},
		unknown: {"topic = 'a'", "topic <> 'a'", "topic matches '#'"},
	})
}

func TestWhereCountsThePayloadsThatItCannotRead(t *testing.T) {
	p := compile(t, Spec{Where: "topic = 'a' and value > 80"})

	for _, v := range []*kernel.View{publish(t, "a", "text"), publish(t, "b", "text"), publish(t, "a", "{}")} {
		p.Match(v)
	}

	if p.Undecoded != 1 {
		t.Errorf("Undecoded: got %d, want 1", p.Undecoded)
	}
}

func TestWhereErrorsNameTheirPosition(t *testing.T) {
	for where, want := range map[string]string{
		" ":                                  "position 2: unexpected end",
		"value >":                            "position 8: unexpected end",
		"value":                              "position 6: unexpected end (expected =, <>, <",
		"value > 80 or":                      "position 14: unexpected end (expected a condition)",
		"(value > 80":                        "position 12: unexpected end",
		"value > 80)":                        `position 11: unexpected token ")"`,
		"größe > 1 && b = 2":                 `position 11: unexpected token "&&"`,
		"a = 1 b = 2":                        `position 7: unexpected token "b"`,
		"a = 'open":                          `position 5: unexpected token "'"`,
		"a like 'b%'":                        `position 3: unexpected token "like"`,
		"a[0] = 1":                           `position 2: unexpected token "["`,
		"a is text":                          `position 6: unexpected token "text"`,
		"a in ()":                            `position 7: unexpected token ")"`,
		"at > 2026-03-01":                    `position 10: unexpected token "-03"`,
		"kind = vibration":                   "position 8: a value must be a number, true, false or a text in quotes, such as 'vibration'",
		"KEY = 'w'":                          "position 1: write key, or payload.KEY for",
		"Topic = 'a'":                        "position 1: write topic, or",
		"PAYLOAD.a = 1":                      "position 1: write payload, or",
		"a = 1 or headers.source = 'test'":   "position 10: write header.NAME, or payload.headers.source for",
		"a = null":                           "position 5: a comparison with null",
		"a is json":                          "position 1: only the whole payload",
		"topic = 'a/#'":                      "position 9: no topic has + or #",
		"topic matches 'a#'":                 "position 15: in an MQTT filter",
		"key matches 'a/#'":                  "position 1: only the topic",
		`a."" = 1`:                           "position 1: the JSON path has an empty element",
		"a = '\xff'":                         "must be UTF-8",
		nested("(", ")", 33):                 "position 34: parentheses and not may be nested at most 32 deep",
		nested("not ", "", 1000):             "nested at most 32 deep",
		nested("(", ")", 2000):               "nested at most 32 deep",
		nested("a=1 or ", "", maxWhereTests): "position 449: a condition may have at most 64 comparisons",
		nested("a.", "", maxPathElements):    "at most 16 elements",
		nested(" ", "", maxWhereBytes):       "at most 4096 bytes",
	} {
		_, err := Compile(Spec{Where: where})
		if kernel.CodeOf(err) != kernel.CodeInvalid || !strings.Contains(err.Error(), want) {
			t.Errorf("%.40s: got %v, want CodeInvalid with %q", where, err, want)
		}
	}

	compile(t, Spec{Where: nested("(", ")", maxWhereDepth)})
	compile(t, Spec{Where: nested("a=1 or ", "", maxWhereTests-1)})
}

func nested(before, after string, n int) string {
	return strings.Repeat(before, n) + "a=1" + strings.Repeat(after, n)
}

func FuzzWhere(f *testing.F) {
	for _, where := range []string{
		"value > 80 or (kind = 'vibration' and header.source <> 'test')", `not exists("a b".*) or payload is not json`,
		"a not in (1, 'b', true) and a between -1.5e3 and .5", "topic matches 'a/+/#' or key is null", nested("(", ")", 40),
	} {
		f.Add(where, `{"value":81,"a":[1,null]}`)
	}

	f.Fuzz(func(t *testing.T, where, payload string) {
		p, err := Compile(Spec{Where: where})
		if err != nil {
			if kernel.CodeOf(err) != kernel.CodeInvalid {
				t.Fatalf("got %v, want CodeInvalid", err)
			}
			return
		}

		v := publish(t, "a/b", payload)
		matches := p.Match(v)
		// It fails to compile if the condition is empty, or at a limit.
		if negated, err := Compile(Spec{Where: "not (" + where + ")"}); err == nil && matches && negated.Match(v) {
			t.Fatal("both the condition and its negation match")
		}
	})
}
