package admin

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strings"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/kernel/control/users"
	"github.com/trivium-mq/trivium/kernel/rules/access"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/precondition"
	"github.com/trivium-mq/trivium/protocols/admin/rest"
)

// protocol identifies this front-end in listings and counters.
const protocol = rest.Protocol

// caller is the client of one request, on whose behalf a handler uses the broker.
type caller struct {
	*rest.Request
	s    *Server
	ctx  context.Context // the request's, or that of a preview
	user users.Account   // zero before the login

	conditions precondition.Guard // see prepareConditional

	refusalRecorded bool // see recordRefusal

	placements map[kernel.Location]api.Replicas // caches the results of caller.placement
}

// httpCaller is a caller together with its HTTP exchange. The login code and raw handlers (see handleRaw) use it,
// because they need the HTTP request or the response writer.
type httpCaller struct {
	*caller
	w http.ResponseWriter
	r *http.Request
}

// handler serves an operation.
type handler[Request, Response any] = func(*caller, *Request) (Response, error)

// fields are the details of an audit entry.
type fields = map[string]any

func (s *Server) newCaller(q *rest.Request) *caller {
	return &caller{Request: q, s: s, ctx: q.Context()}
}

// prepareConditional runs before the handler of every request, which it gets in decoded form.
func prepareConditional(c *caller, request any) (err error) {
	if precondition.Applies(c.Request) {
		c.conditions, err = precondition.Prepare(c.s.broker, c.Request, request)
		c.ctx = c.conditions.Context(c.ctx)
	}
	return err
}

// warn adds a warning to the response, unless it is empty.
func (c *caller) warn(text string) {
	if text != "" {
		c.Header().Set(api.WarningHeader, strings.ReplaceAll(url.PathEscape(text), "%20", " "))
	}
}

// connect opens a broker connection with the user's permissions. The caller must close it.
func (c *caller) connect(vhost string) (*broker.Conn, error) {
	return c.s.broker.Connect(c.user.Identity(vhost), c.info(), nil)
}

// connectAsOperator opens a broker connection that skips permission checks. The caller
// must close it.
func (c *caller) connectAsOperator(vhost string) (*broker.Conn, error) {
	return c.s.broker.Operate(c.user.Identity(vhost), c.info())
}

func (c *caller) info() kernel.ConnectionInfo {
	return kernel.ConnectionInfo{
		Protocol: protocol,
		Name:     fmt.Sprintf("%v -> %v", c.Remote, c.Local()),
		Remote:   c.Remote,
		Local:    c.Local(),
		Request:  true,
	}
}

// withConn calls fn with a broker connection that has the user's permissions.
func (c *caller) withConn(vhost string, fn func(*broker.Conn) error) error {
	conn, err := c.connect(vhost)
	if err != nil {
		c.noteUnanswered(err)
		return err
	}
	defer conn.Close()

	c.conditions.Restrict(conn)
	err = fn(conn)
	c.noteUnanswered(conn.UnansweredSince(0))
	return err
}

// noteUnanswered fails a listing if err says that a permission could not be checked. It would otherwise look complete.
func (c *caller) noteUnanswered(err error) {
	if errors.Is(err, access.ErrUnanswered) {
		c.MarkIncomplete(err)
	}
}
