package request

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

// Protocol identifies this front-end in listings and counters.
const Protocol = rest.Protocol

// Caller is the client of one request, on whose behalf a handler uses the broker.
type Caller struct {
	*rest.Request
	*Backend
	Ctx  context.Context // the request's
	User users.Account   // zero before the login

	conditions precondition.Guard // see PrepareConditional

	RefusalRecorded bool // see recordRefusal

	placements map[kernel.Location]api.Replicas // caches the results of Placement
}

// HTTPCaller is a caller together with its HTTP exchange. The login code and raw handlers (see HandleRaw) use it,
// because they need the HTTP request or the response writer.
type HTTPCaller struct {
	*Caller
	Writer http.ResponseWriter
	HTTP   *http.Request
}

// Handler serves an operation.
type Handler[Request, Response any] = func(*Caller, *Request) (Response, error)

// Fields are the details of an audit entry.
type Fields = map[string]any

// NewCaller returns the caller of a request, who has not logged in yet.
func (s *Backend) NewCaller(q *rest.Request) *Caller {
	return &Caller{Request: q, Backend: s, Ctx: q.Context()}
}

// PrepareConditional runs before the handler of every request, which it gets in decoded form.
func PrepareConditional(c *Caller, request any) (err error) {
	if precondition.Applies(c.Request) {
		c.conditions, err = precondition.Prepare(c.Broker, c.Request, request)
		c.Ctx = c.conditions.Context(c.Ctx)
	}
	return err
}

// Warn adds a warning to the response, unless it is empty.
func (c *Caller) Warn(text string) {
	if text != "" {
		c.Header().Set(api.WarningHeader, strings.ReplaceAll(url.PathEscape(text), "%20", " "))
	}
}

// Connect opens a broker connection with the user's permissions. The caller must close it.
func (c *Caller) Connect(vhost string) (*broker.Conn, error) {
	return c.Broker.Connect(c.User.Identity(vhost), c.Info(), nil)
}

// ConnectAsOperator opens a broker connection that skips permission checks. The caller
// must close it.
func (c *Caller) ConnectAsOperator(vhost string) (*broker.Conn, error) {
	return c.Broker.Operate(c.User.Identity(vhost), c.Info())
}

// Info describes the request as a connection to the broker.
func (c *Caller) Info() kernel.ConnectionInfo {
	return kernel.ConnectionInfo{
		Protocol: Protocol,
		Name:     fmt.Sprintf("%v -> %v", c.Remote, c.Local()),
		Remote:   c.Remote,
		Local:    c.Local(),
		Request:  true,
	}
}

// WithConn calls fn with a broker connection that has the user's permissions.
func (c *Caller) WithConn(vhost string, fn func(*broker.Conn) error) error {
	conn, err := c.Connect(vhost)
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
func (c *Caller) noteUnanswered(err error) {
	if errors.Is(err, access.ErrUnanswered) {
		c.MarkIncomplete(err)
	}
}
