package rest

import (
	"context"
	"errors"
	"net"
	"net/http"
	"slices"
	"time"

	"github.com/trivium-mq/trivium/kernel/rules/account"
	"github.com/trivium-mq/trivium/protocols/admin/api"
)

// The timeouts for reading a request and for writing its response. The http.Server must use the same values.
const (
	ReadTimeout  = 30 * time.Second
	WriteTimeout = time.Minute
)

// Request is the state of one request. Its methods are what a handler may do besides returning a response.
// It is not safe for concurrent use.
type Request struct {
	Operation *api.Declaration
	Remote    net.Addr        // the client's address
	Options   api.ListOptions // only the options that the operation takes are set

	w        http.ResponseWriter
	r        *http.Request
	route    *route
	segments []string // of the path, decoded
	user     string   // empty before the login

	budget  *memoryBudget
	memory  reservation
	payload *account.Reservation // nil unless ReadPayload has read a large body

	entry            *auditEntry // nil unless the operation is audited
	deadlinesRemoved bool

	incomplete error // see MarkIncomplete

	discard discardOptions
}

// MarkIncomplete makes a request that only reads fail with err, because its handler has had to omit a part of the response.
func (q *Request) MarkIncomplete(err error) {
	if q.Operation.IsRead() {
		q.incomplete = err
	}
}

// Context returns the request's context, which ends when the client disconnects.
func (q *Request) Context() context.Context { return q.r.Context() }

// Path returns the escaped path.
func (q *Request) Path() string { return q.r.URL.EscapedPath() }

// Local returns the address at which the request arrived.
func (q *Request) Local() net.Addr {
	addr, _ := q.r.Context().Value(http.LocalAddrContextKey).(net.Addr)
	return addr
}

// Tenant returns the tenant that the path names, if it names one.
func (q *Request) Tenant() (name string, ok bool) { return q.PathParameter(api.TenantParameter) }

// PathParameter returns the decoded value of a parameter, if the path has it.
func (q *Request) PathParameter(name string) (value string, ok bool) {
	i := slices.Index(q.route.segments, "{"+name+"}")
	if i < 0 {
		return "", false
	}
	return q.segments[i], true
}

// SetUser names the user who has logged in. The audit entry names that user, and the request's memory counts against
// that user's share.
func (q *Request) SetUser(name string) { q.user = name }

// Header returns the headers of the response.
func (q *Request) Header() http.Header { return q.w.Header() }

// RemoveDeadlines lets the handler take longer than the server's timeouts.
func (q *Request) RemoveDeadlines() error {
	q.deadlinesRemoved = true
	conn := http.NewResponseController(q.w)
	return errors.Join(conn.SetReadDeadline(time.Time{}), conn.SetWriteDeadline(time.Time{}))
}

// restoreDeadline sets the write deadline again after RemoveDeadlines.
func (q *Request) restoreDeadline() {
	if q.deadlinesRemoved {
		_ = http.NewResponseController(q.w).SetWriteDeadline(time.Now().Add(WriteTimeout)) // fails only on a closed connection
	}
}
