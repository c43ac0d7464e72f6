package admin

import (
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"sync/atomic"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/kernel/control/users"
)

// protocol identifies this front-end in listings and counters.
const protocol = "http"

// call holds the state of one API request.
type call struct {
	s    *Server
	w    http.ResponseWriter
	r    *http.Request
	args []string // decoded path parameters
	user users.Account

	memory  reservation
	largest *atomic.Int64 // the most memory that a response of this route has needed
	// publishesTo is the tenant of publishRaw, whose share of the memory the request counts against.
	publishesTo string

	refusalRecorded bool // see recordRefusal

	placements map[kernel.Location]placementInfo // cache of placement
}

func (c *call) isRead() bool { return c.r.Method == http.MethodGet || c.r.Method == http.MethodHead }

// connect opens a broker connection with the user's permissions. The caller must close it.
func (c *call) connect(vhost string) (*broker.Conn, error) {
	return c.s.broker.Connect(c.user.Identity(vhost), c.info(), nil)
}

// connectAsOperator opens a broker connection that skips permission checks. The caller
// must close it.
func (c *call) connectAsOperator(vhost string) (*broker.Conn, error) {
	return c.s.broker.Operate(c.user.Identity(vhost), c.info())
}

func (c *call) info() kernel.ConnectionInfo {
	local, _ := c.r.Context().Value(http.LocalAddrContextKey).(net.Addr)
	return kernel.ConnectionInfo{
		Protocol: protocol, Name: fmt.Sprintf("%v -> %v", remoteOf(c.r), local), Remote: remoteOf(c.r), Local: local, Request: true,
	}
}

// withConn calls fn with a broker connection that has the user's permissions.
func (c *call) withConn(vhost string, fn func(*broker.Conn) error) error {
	conn, err := c.connect(vhost)
	if err != nil {
		return err
	}
	defer conn.Close()
	return fn(conn)
}

// writeJSON sends a 200 response.
func (c *call) writeJSON(body any) error {
	b, err := json.Marshal(body)
	if err != nil {
		return fmt.Errorf("encode response: %w", err)
	}
	return c.writeEncoded(b)
}

// writeEncoded sends a 200 response with a JSON text.
func (c *call) writeEncoded(b []byte) error {
	if err := c.chargeResponse(int64(len(b))); err != nil {
		return err
	}
	setJSONHeaders(c.w)
	_, _ = c.w.Write(b) // the client has disconnected
	return nil
}

// writeStatus sends a response without a body.
func (c *call) writeStatus(status int) {
	c.w.Header().Set("Cache-Control", "no-cache")
	c.w.WriteHeader(status)
}

// createdOrUpdated responds to a PUT: 201 if it created the resource, otherwise 204.
func (c *call) createdOrUpdated(created bool) error {
	if created {
		c.writeStatus(http.StatusCreated)
	} else {
		c.writeStatus(http.StatusNoContent)
	}
	return nil
}

// noContent sends a 204 response.
func (c *call) noContent() error {
	c.writeStatus(http.StatusNoContent)
	return nil
}
