package amqpmessage

import (
	"reflect"
	"testing"

	"github.com/trivium-mq/trivium/kernel"
)

func TestToJSONReturnsThePropertiesGivenToFromJSON(t *testing.T) {
	given := map[string]any{
		"delivery_mode":  int64(2),
		"priority":       int64(7),
		"timestamp":      int64(1700000000),
		"content_type":   "text/plain",
		"correlation_id": "c",
		"reply_to":       "r",
		"message_id":     "m",
		"type":           "t",
		"app_id":         "a",
		"user_id":        "guest",
		"headers": map[string]any{
			"text":  "x",
			"int":   int64(1),
			"float": 1.5,
			"flag":  true,
			"none":  nil,
			"list":  []any{int64(1), "2"},
			"table": map[string]any{"e": true},
		},
	}

	r, _, err := FromJSON("amq.direct", "k", given, []byte("body"), "guest")
	if err != nil {
		t.Fatal(err)
	}
	exchange, key, got := ToJSON(stored(t, r), "q")
	given["timestamp"] = uint64(1700000000)

	if exchange != "amq.direct" || key != "k" || !reflect.DeepEqual(got, given) {
		t.Errorf("ToJSON = %s %s %v, want the input of FromJSON", exchange, key, got)
	}

	r, _, err = FromJSON("", "q", nil, nil, "guest")
	if err != nil {
		t.Fatal(err)
	}
	if _, key, got := ToJSON(stored(t, r), "q"); key != "q" || len(got) != 0 {
		t.Errorf("a message without properties: %s %v", key, got)
	}
}

func TestFromJSONRefusesInvalidProperties(t *testing.T) {
	for name, p := range map[string]map[string]any{
		"unknown":         {"bogus": int64(1)},
		"number for text": {"content_type": int64(1)},
		"text for number": {"priority": "1"},
		"too large":       {"priority": int64(256)},
		"delivery mode":   {"delivery_mode": int64(256)},
		"another user":    {"user_id": "other"},
		"expiration":      {"expiration": "soon"},
		"headers":         {"headers": "x"},
		"odd value":       {"headers": map[string]any{"a": struct{}{}}},
	} {
		if _, _, err := FromJSON("", "q", p, nil, "guest"); kernel.CodeOf(err) == kernel.CodeInternal {
			t.Errorf("%s: error %v, want a validation error", name, err)
		}
	}
}
