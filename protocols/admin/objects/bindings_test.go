package objects

import (
	"fmt"
	"testing"
)

// Different bindings get different properties keys.
func TestPropertiesKey(t *testing.T) {
	seen := map[string]string{}
	for _, c := range []struct {
		key  string
		args map[string]any
	}{
		{"", nil}, {"~", nil}, {"k", nil}, {"k~x", nil}, {"", map[string]any{"a": 1}},
		{"k", map[string]any{"a": 1}}, {"k", map[string]any{"a": "1"}}, {"%7E", nil},
	} {
		key := propertiesKey(c.key, c.args)
		if was, twice := seen[key]; twice {
			t.Errorf("%v and %s are both %s", c, was, key)
		}
		seen[key] = fmt.Sprint(c)
	}

	// The expected values are from RabbitMQ 3.10.8.
	for key, want := range map[string]string{
		"":      "~",
		"a.#":   "a.%23",
		"a~b":   "a%7Eb",
		"a b+c": "a+b%2Bc",
		"%41":   "%2541",
		"*.-_":  "%2A.-_",
		"ü/x":   "%C3%BC%2Fx",
	} {
		if got := propertiesKey(key, nil); got != want {
			t.Errorf("%q is %s, want %s", key, got, want)
		}
	}

	for given, want := range map[string]string{
		"a.#":   "a.%23",
		"a.%23": "a.%23",
		"a%7Eb": "a%7Eb",
		"~":     "~",
		"k~x":   "k~x",
		"a.#~x": "a.%23~x",
	} {
		if !matchesPropertiesKey(given, want) {
			t.Errorf("%s does not match %s", given, want)
		}
	}

	if matchesPropertiesKey("a~b", "a%7Eb") || matchesPropertiesKey("a b+c", "a+b%2Bc") || matchesPropertiesKey("", "~") {
		t.Error("a key matched another binding")
	}
}
