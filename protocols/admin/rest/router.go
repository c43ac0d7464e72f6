// Package rest serves the operations that package api declares. It knows HTTP and JSON, but not the broker.
//
// A request passes these steps, and the first that fails determines the response:
//
//  1. The [Router] finds its operation.
//  2. Config.Authorize logs the client in, and checks its role and its tenant.
//  3. The request waits for its share of the memory budget.
//  4. Its parameters and its body are decoded. What the operation does not take is refused.
//  5. Config.Prepare checks its preconditions. The handler runs, or is previewed if the request asks for a dry run.
//  6. The response is encoded, and the audit log gets an entry.
package rest

import (
	"cmp"
	"fmt"
	"maps"
	"net"
	"net/http"
	"net/url"
	"reflect"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/rs/zerolog"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/audit"
	"github.com/trivium-mq/trivium/protocols/admin/api"
)

// Protocol identifies the HTTP API in listings, counters and the audit log.
const Protocol kernel.Protocol = "http"

// Config configures a Router. C is the type of the caller that its handlers get.
type Config[C any] struct {
	// NewCaller returns the caller of a request, who has not logged in yet.
	NewCaller func(*Request) C
	// Authorize decides whether the client may call the request's operation. It must call Request.SetUser after a login.
	Authorize func(c C, w http.ResponseWriter, r *http.Request) error
	// Prepare is called before the handler, with a pointer to the decoded request. It may be nil.
	Prepare func(c C, request any) error
	// Preview calls change with a caller whose changes are only checked, and returns what they would stop.
	Preview func(c C, change func(C) error) (*Rows[api.Owned], error)
	// Failed is called with the error of a failed request, before the response is sent.
	Failed func(C, error)
	// Remote returns the address of a request's client.
	Remote func(*http.Request) net.Addr
	// Fallback serves the paths that no operation has.
	Fallback http.Handler

	// Memory is the budget of all requests and responses in bytes. Zero means 256 MiB, and the minimum is 64 MiB.
	Memory int64
	// Realm is named in a response with the status 401.
	Realm string
	Audit *audit.Log // may be nil
	Log   zerolog.Logger
}

// Router is an http.Handler for the operations that were added with [Handle], [HandleList] and [HandleRaw]. Once it
// serves requests, no more may be added, and it is safe for concurrent use.
//
// It does not use http.ServeMux, which treats an encoded slash (%2F) as a separator and would redirect.
type Router[C any] struct {
	cfg       Config[C]
	memory    *memoryBudget
	resources []*resource[C] // the most specific first
}

// resource is a path with its operations.
type resource[C any] struct {
	path     string
	segments []string
	methods  map[string]*endpoint[C]
}

// endpoint is an operation at one of its paths.
type endpoint[C any] struct {
	route
	// handle runs the handler with a pointer to the decoded request, and returns the function that writes its response.
	handle func(c C, q *Request, request any) (respond func() error, err error)
}

// route is what a Request needs to know of its endpoint.
type route struct {
	operation  *api.Declaration
	segments   []string
	parameters []api.Parameter  // of the request type
	options    []api.Parameter  // of api.ListOptions that the operation takes
	readBack   reflect.Type     // for a PUT, the response of GET at its path; may be nil
	put        *api.Declaration // see api.Declaration.ConditionalPut
	largest    atomic.Int64     // the most memory that a response has needed
}

// NewRouter returns a Router without operations.
func NewRouter[C any](cfg Config[C]) *Router[C] {
	return &Router[C]{cfg: cfg, memory: newMemoryBudget(cmp.Or(cfg.Memory, defaultMemory))}
}

// Handle adds an operation whose handler returns its response.
func Handle[C, Req, Resp any](router *Router[C], op api.Operation[Req, Resp], handler func(C, *Req) (Resp, error)) {
	if op.Discards {
		panic(op.Route + " needs a preview; add it with HandleDiscard")
	}
	router.add(op.Declaration, func(c C, q *Request, request any) (func() error, error) {
		response, err := handler(c, request.(*Req))
		return func() error { return q.Respond(response) }, cmp.Or(q.incomplete, err)
	})
}

// HandleList adds an operation that responds with a list.
func HandleList[C, Req, Item any](
	router *Router[C],
	op api.Operation[Req, api.List[Item]],
	handler func(C, *Req) (*Rows[Item], error),
) {
	router.add(op.Declaration, func(c C, q *Request, request any) (func() error, error) {
		rows, err := handler(c, request.(*Req))
		return func() error { return rows.Send(q) }, cmp.Or(q.incomplete, err)
	})
}

// HandleRaw adds an operation whose handler needs HTTP itself, as for a stream, a large body or a cookie. The
// handler either writes the response or returns an error.
func HandleRaw[C, Req, Resp any](router *Router[C], op api.Operation[Req, Resp],
	handler func(C, *Req, http.ResponseWriter, *http.Request) error,
) {
	router.add(op.Declaration, func(c C, q *Request, request any) (func() error, error) {
		err := handler(c, request.(*Req), q.w, q.r)
		return func() error { return nil }, err
	})
}

func (router *Router[C]) add(d *api.Declaration, handle func(C, *Request, any) (func() error, error)) {
	for _, path := range d.Paths() {
		res := router.resource(path)
		if res.methods[d.Method()] != nil {
			panic(fmt.Sprintf("%s %s has two handlers", d.Method(), path))
		}

		res.methods[d.Method()] = &endpoint[C]{
			route: route{
				operation:  d,
				segments:   res.segments,
				parameters: api.Parameters(d.Request),
				options:    api.Parameters(d.Options()),
				put:        d.ConditionalPut(),
			},
			handle: handle,
		}
		if get, put := res.methods[http.MethodGet], res.methods[http.MethodPut]; get != nil && put != nil {
			put.readBack = get.operation.Response
		}
	}
}

// resource returns the resource of a path, which it adds if necessary.
func (router *Router[C]) resource(path string) *resource[C] {
	if i := slices.IndexFunc(router.resources, func(r *resource[C]) bool { return r.path == path }); i >= 0 {
		return router.resources[i]
	}

	res := &resource[C]{path: path, segments: strings.Split(path[1:], "/"), methods: map[string]*endpoint[C]{}}
	at, _ := slices.BinarySearchFunc(router.resources, path, func(r *resource[C], path string) int {
		return cmp.Compare(r.path, path) // a brace sorts after the letters, so a literal segment precedes a parameter
	})
	router.resources = slices.Insert(router.resources, at, res)
	return res
}

// MustBeComplete panics if a declared operation has no handler, as Handle does if one has two.
func (router *Router[C]) MustBeComplete() {
	for _, d := range api.Declarations() {
		handles := func(r *resource[C]) bool { return r.path == d.Paths()[0] && r.methods[d.Method()] != nil }
		if !slices.ContainsFunc(router.resources, handles) {
			panic(fmt.Sprintf("%s has no handler", d.Route))
		}
	}
}

// maxSegments exceeds the length of every path.
const maxSegments = 16

// SplitPath returns the decoded segments of a path, or nil if no operation can have it. It splits the escaped
// path, because a name may contain an encoded slash.
func SplitPath(u *url.URL) []string {
	path, ok := strings.CutPrefix(u.EscapedPath(), "/")
	if !ok || strings.Count(path, "/") >= maxSegments {
		return nil
	}

	segments := strings.Split(strings.TrimSuffix(path, "/"), "/")
	for i := range segments {
		var err error
		if segments[i], err = url.PathUnescape(segments[i]); err != nil {
			return nil
		}
	}
	return segments
}

// find returns the most specific resource that matches the segments of a path, or nil.
func (router *Router[C]) find(segments []string) *resource[C] {
	matches := func(pattern, segment string) bool { return pattern[0] == '{' || pattern == segment }
	for _, res := range router.resources {
		if slices.EqualFunc(res.segments, segments, matches) {
			return res
		}
	}
	return nil
}

// allow returns the value of the header Allow.
func (r *resource[C]) allow() string {
	methods := append(slices.Collect(maps.Keys(r.methods)), http.MethodOptions)
	if r.methods[http.MethodGet] != nil {
		methods = append(methods, http.MethodHead)
	}
	slices.Sort(methods)
	return strings.Join(methods, ", ")
}

// ServeHTTP implements http.Handler.
func (router *Router[C]) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	segments := SplitPath(r.URL)
	res := router.find(segments)
	if res == nil {
		router.cfg.Fallback.ServeHTTP(w, r)
		return
	}

	method := r.Method
	if method == http.MethodHead {
		method = http.MethodGet
	}
	if e := res.methods[method]; e != nil {
		router.serve(e, segments, w, r)
		return
	}

	w.Header().Set("Allow", res.allow())
	if method == http.MethodOptions {
		writeStatus(w, http.StatusOK)
		return
	}
	WriteError(w, NewError(http.StatusMethodNotAllowed, "method_not_allowed", "allowed methods: "+res.allow()))
}

func (router *Router[C]) serve(e *endpoint[C], segments []string, w http.ResponseWriter, r *http.Request) {
	q := &Request{
		Operation: e.operation,
		Remote:    router.cfg.Remote(r),
		w:         w,
		r:         r,
		route:     &e.route,
		segments:  segments,
		budget:    router.memory,
	}
	defer q.ReleaseMemory()
	if e.operation.Audit != api.NotAudited {
		q.startAudit()
		defer q.finishAudit(router.cfg.Audit) // also when the handler aborts its response
	}

	c := router.cfg.NewCaller(q)
	if err := router.run(c, q, e); err != nil {
		q.ReleaseMemory()
		router.cfg.Failed(c, err)
		router.refuse(q, err)
	}
}

func (router *Router[C]) run(c C, q *Request, e *endpoint[C]) error {
	if err := router.cfg.Authorize(c, q.w, q.r); err != nil {
		return err
	}
	if err := q.admit(); err != nil {
		return err
	}

	request := reflect.New(e.operation.Request)
	listsStops, err := q.decode(request.Elem())
	if err != nil {
		return err
	}
	if router.cfg.Prepare != nil {
		if err := router.cfg.Prepare(c, request.Interface()); err != nil {
			return err
		}
	}
	if listsStops {
		return router.preview(c, q, e, request.Interface())
	}

	respond, err := e.handle(c, q, request.Interface())
	q.restoreDeadline()
	if err != nil {
		return err
	}
	return respond()
}

// preview tries a change without making it, and responds with the objects that it would stop.
func (router *Router[C]) preview(c C, q *Request, e *endpoint[C], request any) error {
	stops, err := router.cfg.Preview(c, func(trial C) error {
		_, err := e.handle(trial, q, request)
		return err
	})
	q.Audit(map[string]any{api.DryRunParameter: true})
	if err != nil {
		return err
	}
	return stops.Send(q)
}

// refuse sends err as the response. An error without a code is a bug; its text is logged but not sent.
func (router *Router[C]) refuse(q *Request, err error) {
	e, ok := asError(err)
	if !ok {
		router.cfg.Log.Error().Err(err).Str("method", q.r.Method).Str("path", q.r.URL.Path).
			Msg("HTTP request failed with an internal error")
	}
	if e.Status == http.StatusUnauthorized {
		q.w.Header().Set("WWW-Authenticate", fmt.Sprintf("Basic realm=%q", router.cfg.Realm))
	}
	q.w.Header().Del(api.ETagHeader)
	q.refuse(e)
}
