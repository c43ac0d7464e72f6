package admin

import (
	"encoding/json"
	"fmt"
	"net/http/httptest"
	"net/url"
	"reflect"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker/definitions"
	"github.com/trivium-mq/trivium/kernel/rules/fieldtable"
)

type fruit struct {
	Name  string         `json:"name"`
	Count int            `json:"count"`
	More  map[string]any `json:"more"`
}

var fruits = []fruit{
	{"Apple", 7, map[string]any{"colour": "red"}}, {"banana", 12, map[string]any{"colour": "yellow"}},
	{"cherry", 3, nil}, {"Fig", 12, map[string]any{"colour": "green"}},
}

// listFruits lists fruits with the given query string.
func listFruits(t *testing.T, query string) (int, string) {
	t.Helper()
	w := httptest.NewRecorder()
	c := &call{s: &Server{memory: newMemoryBudget(0)}, largest: new(atomic.Int64), w: w, r: httptest.NewRequest("GET", "/api/fruits?"+query, nil)}
	err := list(c, slices.Clone(fruits), func(f *fruit) string { return f.Name }, func(f *fruit) any { return f })
	if err != nil {
		c.writeError(err)
	}
	if !json.Valid(w.Body.Bytes()) {
		t.Errorf("%s: not JSON: %s", query, w.Body)
	}
	return w.Code, w.Body.String()
}

func TestList(t *testing.T) {
	for query, want := range map[string]string{
		"columns=name":                                          `[{"name":"Apple"},{"name":"banana"},{"name":"cherry"},{"name":"Fig"}]`,
		"columns=more.colour,name&name=a":                       `[{"more":{"colour":"red"},"name":"Apple"},{"more":{"colour":"yellow"},"name":"banana"}]`,
		"columns=nothing&name=fig":                              `[{}]`,
		"columns=name&sort=count":                               `[{"name":"cherry"},{"name":"Apple"},{"name":"banana"},{"name":"Fig"}]`,
		"columns=name&sort=count&sort_reverse=true":             `[{"name":"Fig"},{"name":"banana"},{"name":"Apple"},{"name":"cherry"}]`,
		"columns=name&sort=more.colour":                         `[{"name":"cherry"},{"name":"Fig"},{"name":"Apple"},{"name":"banana"}]`,
		"columns=name&sort=nothing":                             `[{"name":"Apple"},{"name":"banana"},{"name":"cherry"},{"name":"Fig"}]`,
		"columns=name&sort_reverse=true":                        `[{"name":"Fig"},{"name":"cherry"},{"name":"banana"},{"name":"Apple"}]`,
		"columns=name&name=%5Ef&use_regex=true":                 `[{"name":"Fig"}]`,
		"columns=name&name=%5Ef":                                `[]`,
		"columns=name&page=2&page_size=3":                       `{"filtered_count":4,"item_count":1,"items":[{"name":"Fig"}],"page":2,"page_count":2,"page_size":3,"total_count":4}`,
		"columns=name&page=1&page_size=1&name=e":                `{"filtered_count":2,"item_count":1,"items":[{"name":"Apple"}],"page":1,"page_count":2,"page_size":1,"total_count":4}`,
		"columns=name&page=1&name=nothing":                      `{"filtered_count":0,"item_count":0,"items":[],"page":1,"page_count":1,"page_size":100,"total_count":4}`,
		"columns=name&page_size=1":                              `[{"name":"Apple"},{"name":"banana"},{"name":"cherry"},{"name":"Fig"}]`,
		"columns=count&page=1&page_size=500&sort=name&name=err": `{"filtered_count":1,"item_count":1,"items":[{"count":3}],"page":1,"page_count":1,"page_size":500,"total_count":4}`,
	} {
		if status, body := listFruits(t, query); status != 200 || body != want {
			t.Errorf("%s: %d\n%s\nwant\n%s", query, status, body, want)
		}
	}
	for _, query := range []string{
		"page=0", "page=-1", "page=x", "page=", "page=1&page_size=0", "page=1&page_size=501", "page=1&page_size=x", "page=2", "page=99999999999999999999",
		"name=(&use_regex=true", "use_regex=true&name=" + strings.Repeat("a", maxPattern+1),
	} {
		if status, body := listFruits(t, query); status != 400 {
			t.Errorf("%.60s: %d %s", query, status, body)
		}
	}
}

// Sorting reaches embedded, nested and pointer fields by their JSON names.
func TestLookup(t *testing.T) {
	row := &queueDetails{queueInfo: queueInfo{queueStats: &queueStats{}, Policy: new("p"), Arguments: map[string]any{"x-max-length": int64(5)}}}
	row.MessagesReady, row.MessageStats.AckDetails.Rate = 7, 1.5
	for column, want := range map[string]sortKey{
		"messages_ready":                 {class: 1, number: 7},
		"message_stats.ack_details.rate": {class: 1, number: 1.5},
		"arguments.x-max-length":         {class: 1, number: 5},
		"policy":                         {class: 2, text: "p"},
		"operator_policy":                {},
		"owner_pid_details.name":         {},
		"arguments.missing.more":         {},
		"name.more":                      {},
		"message_stats":                  {},
	} {
		var got sortKey
		got.set(lookup(reflect.ValueOf(row), strings.Split(column, ".")))
		if got != want {
			t.Errorf("%s: got %+v, want %+v", column, got, want)
		}
	}
}

func TestSplitPath(t *testing.T) {
	for raw, want := range map[string][]string{
		"/api/queues":                                {"queues"},
		"/api/queues/":                               {"queues"},
		"/api/queues/%2F/a%2Fb":                      {"queues", "/", "a/b"},
		"/api/queues/%2f/%C3%BC%20%25":               {"queues", "/", "ü %"},
		"/api/exchanges/v//bindings":                 {"exchanges", "v", "", "bindings"},
		"/api/queues/v/..":                           {"queues", "v", ".."},
		"/api" + strings.Repeat("/a", maxSegments+1): nil,
		"/other": nil,
	} {
		u, err := url.Parse(raw)
		if err != nil {
			t.Fatal(err)
		}
		if got, ok := splitPath(u); !slices.Equal(got, want) || ok != (want != nil) {
			t.Errorf("%s: %q %v, want %q", raw, got, ok, want)
		}
	}
}

// No route is shadowed by an earlier one, and every route has a handler.
func TestRouteTable(t *testing.T) {
	tab := newTable()
	for i := range tab {
		path := slices.Clone(tab[i].segments)
		found, args := tab.find(path)
		if found == nil || found.path != tab[i].path {
			t.Errorf("%s is shadowed by %v", tab[i].path, found)
		}
		if want := strings.Count(tab[i].path, "{"); len(args) != want {
			t.Errorf("%s: %d names, want %d", tab[i].path, len(args), want)
		}
		for method, fn := range tab[i].methods {
			if fn == nil {
				t.Errorf("%s %s has no handler", method, tab[i].path)
			}
		}
	}
}

func TestLenientJSONTypes(t *testing.T) {
	var f definitions.Bool
	for text, want := range map[string]bool{`true`: true, `"true"`: true, `false`: false, `"false"`: false, `null`: false} {
		if err := json.Unmarshal([]byte(text), &f); err != nil || bool(f) != want {
			t.Errorf("%s: %v %v", text, f, err)
		}
	}
	for _, text := range []string{`1`, `"yes"`, `{}`} {
		if json.Unmarshal([]byte(text), &f) == nil {
			t.Errorf("%s was accepted as a boolean", text)
		}
	}
	var o fieldtable.Object
	if err := json.Unmarshal([]byte(`{"a":1,"b":1.5,"c":[2,{"d":9007199254740993}],"e":"x","f":1e400}`), &o); err != nil {
		t.Fatal(err)
	}
	if got, want := fmt.Sprintf("%#v", o), `fieldtable.Object{"a":1, "b":1.5, "c":[]interface {}{2, map[string]interface {}{"d":9007199254740993}}, "e":"x", "f":"1e400"}`; got != want {
		t.Errorf("%s\nwant\n%s", got, want)
	}
	var tags definitions.Tags
	for text, want := range map[string]string{`"a, b,,"`: "a b", `["a","b"]`: "a b", `""`: "", `[]`: ""} {
		if err := json.Unmarshal([]byte(text), &tags); err != nil || strings.Join(tags, " ") != want {
			t.Errorf("%s: %q %v", text, tags, err)
		}
	}
}

// Different bindings get different properties keys.
func TestPropertiesKey(t *testing.T) {
	seen := map[string]string{}
	for _, c := range []struct {
		key  string
		args map[string]any
	}{{"", nil}, {"~", nil}, {"k", nil}, {"k~x", nil}, {"", map[string]any{"a": 1}}, {"k", map[string]any{"a": 1}}, {"k", map[string]any{"a": "1"}}, {"%7E", nil}} {
		key := propertiesKey(c.key, c.args)
		if was, twice := seen[key]; twice {
			t.Errorf("%v and %s are both %s", c, was, key)
		}
		seen[key] = fmt.Sprint(c)
	}
	// The expected values are from RabbitMQ 3.10.8.
	for key, want := range map[string]string{"": "~", "a.#": "a.%23", "a~b": "a%7Eb", "a b+c": "a+b%2Bc", "%41": "%2541", "*.-_": "%2A.-_", "ü/x": "%C3%BC%2Fx"} {
		if got := propertiesKey(key, nil); got != want {
			t.Errorf("%q is %s, want %s", key, got, want)
		}
	}
	for given, want := range map[string]string{"a.#": "a.%23", "a.%23": "a.%23", "a%7Eb": "a%7Eb", "~": "~", "k~x": "k~x", "a.#~x": "a.%23~x"} {
		if !matchesPropertiesKey(given, want) {
			t.Errorf("%s does not match %s", given, want)
		}
	}
	if matchesPropertiesKey("a~b", "a%7Eb") || matchesPropertiesKey("a b+c", "a+b%2Bc") || matchesPropertiesKey("", "~") {
		t.Error("a key matched another binding")
	}
}

// Every kernel error code maps to an HTTP status.
func TestKernelErrorStatuses(t *testing.T) {
	for code := kernel.CodeInternal; code <= kernel.CodeDropped; code++ {
		if e := kernelErrors[code]; e.status < 400 || e.kind == "" {
			t.Errorf("code %d: %+v", code, e)
		}
	}
}
