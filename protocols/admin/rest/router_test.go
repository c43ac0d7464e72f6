package rest

import (
	"encoding/json"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/trivium-mq/trivium/protocols/admin/api"
)

// newTestRouter returns a router that lets everyone in. A request is its own caller.
func newTestRouter() *Router[*Request] {
	return NewRouter(Config[*Request]{
		NewCaller: func(q *Request) *Request { return q },
		Authorize: func(*Request, http.ResponseWriter, *http.Request) error { return nil },
		Preview: func(q *Request, _ func(*Request) error) (*Rows[api.Owned], error) {
			return Items(nil, func(*api.Owned) string { return "" }), nil
		},
		Failed:   func(*Request, error) {},
		Remote:   func(*http.Request) net.Addr { return nil },
		Fallback: http.NotFoundHandler(),
	})
}

func testOperation[Req, Resp any](d api.Declaration) api.Operation[Req, Resp] {
	d.Audit = api.NotAudited
	d.Request, d.Response = reflect.TypeFor[Req](), reflect.TypeFor[Resp]()
	return api.Operation[Req, Resp]{Declaration: &d}
}

// send sends a request such as "GET /fruits", with pairs of a header's name and value.
func send(to http.Handler, request, body string, headers ...string) (status int, response string) {
	method, target, _ := strings.Cut(request, " ")
	w, r := httptest.NewRecorder(), httptest.NewRequest(method, target, strings.NewReader(body))
	for pair := range slices.Chunk(headers, 2) {
		r.Header.Set(pair[0], pair[1])
	}

	to.ServeHTTP(w, r)
	return w.Code, w.Body.String()
}

func TestSplitPath(t *testing.T) {
	for raw, want := range map[string][]string{
		"/queues":                           {"queues"},
		"/queues/":                          {"queues"},
		"/queues/%2F/a%2Fb":                 {"queues", "/", "a/b"},
		"/queues/%2f/%C3%BC%20%25":          {"queues", "/", "ü %"},
		"/exchanges/v//bindings":            {"exchanges", "v", "", "bindings"},
		"/queues/v/..":                      {"queues", "v", ".."},
		strings.Repeat("/a", maxSegments+1): nil,
	} {
		u, err := url.Parse(raw)
		if err != nil {
			t.Fatal(err)
		}
		if got := SplitPath(u); !slices.Equal(got, want) {
			t.Errorf("%s: got %q, want %q", raw, got, want)
		}
	}
}

func TestNoDeclaredPathHidesAnother(t *testing.T) {
	router := newTestRouter()
	for _, d := range api.Declarations() {
		router.add(d, nil)
	}

	for _, res := range router.resources {
		if found := router.find(res.segments); found != res {
			t.Errorf("%s: got the resource %s, want its own", res.path, found.path)
		}
	}
}

type basket struct {
	Owner  string  `json:"owner"`
	Fruits []fruit `json:"fruits"`
}

type weighedBasket struct {
	basket
	Weight int `json:"weight"`
}

type putBasketRequest struct {
	api.NamePath
	Force bool   `query:"force"`
	Limit *int32 `query:"limit"`
	Body  basket
}

// newBasketRouter has GET, PUT and DELETE for a basket. A change appends its request to changes.
func newBasketRouter(template api.Declaration, changes *[]putBasketRequest) *Router[*Request] {
	declare := func(method string) api.Declaration {
		template.Route = method + " /baskets/{name}"
		return template
	}

	router := newTestRouter()
	Handle(router, testOperation[putBasketRequest, api.NoContent](declare("PUT")),
		func(_ *Request, req *putBasketRequest) (api.NoContent, error) {
			*changes = append(*changes, *req)
			return api.NoContent{}, nil
		})

	Handle(router, testOperation[api.NamePath, api.NoContent](declare("DELETE")),
		func(*Request, *api.NamePath) (api.NoContent, error) {
			*changes = append(*changes, putBasketRequest{})
			return api.NoContent{}, nil
		})

	template.Columns = true
	Handle(router, testOperation[api.NamePath, *weighedBasket](declare("GET")),
		func(*Request, *api.NamePath) (*weighedBasket, error) {
			return &weighedBasket{}, nil
		})
	return router
}

func TestInputIsUsedOrRefused(t *testing.T) {
	for _, c := range []struct {
		request, body   string
		strict, lenient int
		named           string // in the strict answer
	}{
		{"PUT /baskets/a?force=true&limit=3", `{"owner":"x","fruits":[{"name":"fig"}]}`, 204, 204, ""},
		{"PUT /baskets/a", `{"owner":"x","weight":5}`, 204, 204, ""},
		{"PUT /baskets/a", `{"OWNER":"x"}`, 204, 204, ""},
		{"PUT /baskets/a?dry_run=false", ``, 204, 204, ""},
		{"PUT /baskets/a", `{"onwer":"x"}`, 400, 204, "onwer"},
		{"PUT /baskets/a", `{"weight":5,"fruits":[{"nmae":"fig"}]}`, 400, 204, "nmae"},
		{"PUT /baskets/a?froce=true", ``, 400, 204, "froce"},
		{"PUT /baskets/a?force=yes", ``, 400, 204, "force"},
		{"PUT /baskets/a?force=false&force=true", ``, 400, 204, "force"},
		{"PUT /baskets/a?limit=4294967296", ``, 400, 400, "limit"},
		{"PUT /baskets/a", `[]`, 400, 400, "not_json"},
		{"DELETE /baskets/a", `{}`, 204, 204, ""},
		{"DELETE /baskets/a", `{"owner":"x"}`, 400, 204, "owner"},
		{"DELETE /baskets/a", `text`, 400, 204, "not_json"},
		{"GET /baskets/a?columns=owner,weight", ``, 200, 200, ""},
		{"GET /baskets/a?columns=wieght", ``, 400, 200, "wieght"},
		{"GET /baskets/a?page=1", ``, 400, 200, "page"},
	} {
		var changes []putBasketRequest
		status, body := send(newBasketRouter(api.Declaration{}, &changes), c.request, c.body)
		if status != c.strict || !strings.Contains(body, c.named) || (status == 400 && len(changes) > 0) {
			t.Errorf("%s %s: got %d %s and %d changes, want %d with %q",
				c.request, c.body, status, body, len(changes), c.strict, c.named)
		}

		status, body = send(newBasketRouter(api.Declaration{Lenient: true}, &changes), c.request, c.body)
		if status != c.lenient {
			t.Errorf("lenient %s %s: got %d %s, want %d", c.request, c.body, status, body, c.lenient)
		}
	}
}

func TestMistakenDryRunChangesNothing(t *testing.T) {
	var changes []putBasketRequest
	router := newBasketRouter(api.Declaration{Lenient: true, DryRun: api.ListsStops}, &changes)

	expect := func(want int, request, body string, headers ...string) {
		t.Helper()
		if status, text := send(router, request, body, headers...); status != want || len(changes) > 0 {
			t.Fatalf("%s %s %v: got %d %s and %d changes, want %d and none",
				request, body, headers, status, text, len(changes), want)
		}
	}

	for _, method := range []string{"PUT", "DELETE"} {
		request := method + " /baskets/a"
		expect(200, request+"?dry_run=true", "")
		for _, query := range []string{
			"dry-run=true", "dryrun=true", "dryRun=true", "DRY_RUN=true",
			"dry=1", "dyr_run=true", "dry_rum=true", "x-dry-run=true",
			"dry_run", "dry_run=", "dry_run=1", "dry_run=True", "dry_run=false&dry_run=true", "a=b;dry_run=true", "dry_run=true%",
		} {
			expect(400, request+"?"+query, "")
		}

		for _, body := range []string{`{"dry_run":true}`, `{"owner":"x","dryRun":"true"}`, `dry_run=true`} {
			expect(400, request, body)
		}
		expect(400, request, "", "X-Dry-Run", "true")
	}
}

func TestCallArrivesAsItsRequest(t *testing.T) {
	var changes []putBasketRequest
	router := newBasketRouter(api.Declaration{}, &changes)

	put := testOperation[putBasketRequest, api.NoContent](api.Declaration{Route: "PUT /baskets/{name}"})
	want := putBasketRequest{
		NamePath: api.NamePath{Name: "a/b {name}?%"},
		Force:    true,
		Limit:    new(int32(0)),
		Body:     basket{Owner: "x"},
	}

	call := put.Call(want)
	body, _ := json.Marshal(call.Body)
	send(router, call.Method+" "+call.URL(), string(body))

	if len(changes) != 1 || !reflect.DeepEqual(changes[0], want) {
		t.Errorf("%s: got the requests %+v, want %+v", call.URL(), changes, want)
	}
}
