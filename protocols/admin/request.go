package admin

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"strconv"
	"strings"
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

func decode(raw []byte, v any) error {
	raw = bytes.TrimSpace(raw)
	if len(raw) == 0 {
		return nil
	}
	if raw[0] != '{' || !json.Valid(raw) {
		return badRequest("not_json")
	}
	if err := json.Unmarshal(raw, v); err != nil {
		if wrong, ok := errors.AsType[*json.UnmarshalTypeError](err); ok {
			return badRequest(describeTypeError(wrong))
		}
		return badRequest(err.Error())
	}
	return nil
}

// describeTypeError names the field whose value has the wrong type.
func describeTypeError(wrong *json.UnmarshalTypeError) string {
	kind, _, _ := strings.Cut(wrong.Value, " ") // "number 1.5"
	article := "a"
	if kind == "array" || kind == "object" {
		article = "an"
	}
	if wrong.Field == "" {
		return fmt.Sprintf("invalid type: got %s %s", article, kind)
	}
	return fmt.Sprintf("invalid type for '%s': got %s %s", wrong.Field, article, kind)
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

// flexBool is a boolean that clients may also send as a string.
type flexBool bool

// UnmarshalJSON implements json.Unmarshaler.
func (f *flexBool) UnmarshalJSON(b []byte) error {
	switch string(b) {
	case "true", `"true"`:
		*f = true
	case "false", `"false"`, "null", `""`:
		*f = false
	default:
		return fmt.Errorf("invalid boolean %.20s", b)
	}
	return nil
}

// flexInt is an integer that clients may also send as a string.
type flexInt int

// UnmarshalJSON implements json.Unmarshaler.
func (n *flexInt) UnmarshalJSON(b []byte) error {
	v, err := strconv.Atoi(string(bytes.Trim(b, `"`)))
	if err != nil {
		return fmt.Errorf("invalid integer %.20s", b)
	}
	*n = flexInt(v)
	return nil
}
