package rest

import (
	"encoding/json"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/trivium-mq/trivium/protocols/admin/api"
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

// listFruits lists fruits with the given query string, as one of RabbitMQ's operations does.
func listFruits(t *testing.T, query string) (int, string) {
	t.Helper()
	router := newTestRouter()
	list := testOperation[api.NoParameters, api.List[fruit]](api.Declaration{Route: "GET /fruits", Lenient: true})
	HandleList(router, list, func(*Request, *api.NoParameters) (*Rows[fruit], error) {
		return Items(slices.Clone(fruits), func(f *fruit) string { return f.Name }), nil
	})

	status, body := send(router, "GET /fruits?"+query, "")
	if !json.Valid([]byte(body)) {
		t.Errorf("%s: not JSON: %s", query, body)
	}
	return status, body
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
		"page=0", "page=-1", "page=x", "page=", "page=1&page_size=0", "page=1&page_size=501",
		"page=1&page_size=x", "page=2", "page=99999999999999999999",
		"name=(&use_regex=true", "use_regex=true&name=" + strings.Repeat("a", maxPattern+1),
	} {
		if status, body := listFruits(t, query); status != 400 {
			t.Errorf("%.60s: %d %s", query, status, body)
		}
	}
}

// Sorting reaches embedded, nested and pointer fields by their JSON names.
func TestLookup(t *testing.T) {
	row := &api.QueueDetails{Queue: api.Queue{
		QueueStats: &api.QueueStats{},
		Policy:     new("p"),
		Arguments:  map[string]any{"x-max-length": int64(5)},
	}}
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

func TestNamesSortWithTwoBeforeTen(t *testing.T) {
	ordered := []string{"", "2", "10", "q", "q-1", "q1", "q1a", "q2", "q2.9", "q2.10", "q02", "q10", "qa"}
	for i, a := range ordered {
		for j, b := range ordered {
			if got, want := CompareNames(a, b), min(max(i-j, -1), 1); got != want {
				t.Errorf("compare %q with %q: got %d, want %d", a, b, got, want)
			}
		}
	}
}
