package admin

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"net"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
)

// protocol identifies this front-end in listings and counters.
const protocol = "http"

// call holds the state of one API request.
type call struct {
	s    *Server
	w    http.ResponseWriter
	r    *http.Request
	args []string // decoded path parameters
	user kernel.User

	placements map[kernel.Location]placementInfo // cache of placement
}

// connect opens a broker connection with the user's permissions. The caller must close it.
func (c *call) connect(vhost string) (*broker.Conn, error) {
	return c.s.broker.Connect(kernel.Identity{User: c.user.Name, Tenant: vhost}, c.info(), nil)
}

// connectAsOperator opens a broker connection that skips permission checks. The caller
// must close it.
func (c *call) connectAsOperator(vhost string) (*broker.Conn, error) {
	return c.s.broker.Operate(kernel.Identity{User: c.user.Name, Tenant: vhost}, c.info())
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

// Request body limits, in bytes.
const (
	smallBody = 64 << 10
	largeBody = 32 << 20
)

// read decodes the request body, a JSON object, into v. An empty body leaves v unchanged.
func (c *call) read(v any) error {
	raw, err := io.ReadAll(http.MaxBytesReader(c.w, c.r.Body, smallBody))
	if err != nil {
		return bodyError(err, smallBody)
	}
	return decode(raw, v)
}

// bodyError converts a failure to read the request body into an API error.
func bodyError(err error, limit int64) error {
	if _, large := errors.AsType[*http.MaxBytesError](err); large {
		return &apiError{http.StatusRequestEntityTooLarge, "bad_request", fmt.Sprintf("request body exceeds the limit of %d bytes", limit)}
	}
	return badRequest("failed to read the request body")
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
	writeJSON(c.w, http.StatusOK, body)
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

// jsonTable is a JSON object whose integers decode as int64.
type jsonTable map[string]any

// UnmarshalJSON implements json.Unmarshaler. It accepts an empty array, which is how
// RabbitMQ encodes an empty table.
func (v *jsonTable) UnmarshalJSON(b []byte) error {
	if string(bytes.TrimSpace(b)) == "[]" {
		*v = jsonTable{}
		return nil
	}
	d := json.NewDecoder(bytes.NewReader(b))
	d.UseNumber()
	var m map[string]any
	if err := d.Decode(&m); err != nil {
		return fmt.Errorf("expected a JSON object: %w", err)
	}
	for name := range m {
		m[name] = convertNumbers(m[name])
	}
	*v = m
	return nil
}

// convertNumbers recursively replaces each json.Number in v with an int64 if it is an
// integer, and with a float64 otherwise.
func convertNumbers(v any) any {
	switch v := v.(type) {
	case json.Number:
		if n, err := strconv.ParseInt(v.String(), 10, 64); err == nil {
			return n
		}
		f, err := v.Float64()
		if err != nil || math.IsInf(f, 0) {
			return v.String()
		}
		return f
	case map[string]any:
		for name := range v {
			v[name] = convertNumbers(v[name])
		}
	case []any:
		for i := range v {
			v[i] = convertNumbers(v[i])
		}
	}
	return v
}

const (
	// maxLargeBodies is the number of large request bodies that may be in memory at once.
	maxLargeBodies = 2
	// bodySlotTimeout is how long a request waits for a slot. bodyChunkTimeout is how long
	// a request that holds a slot may take for each further 64 KiB.
	bodySlotTimeout  = 15 * time.Second
	bodyChunkTimeout = 2 * time.Second
)

// bodyLimiter limits the large request bodies in memory, in total and to one per user, so
// that one user cannot starve the others. It is safe for concurrent use.
type bodyLimiter struct {
	slots chan struct{}
	mu    *sync.Mutex
	users map[string]*userSlot // users that hold or wait for a slot
}

// userSlot is the single slot of one user.
type userSlot struct {
	slot chan struct{}
	refs int
}

func newBodyLimiter() bodyLimiter {
	return bodyLimiter{slots: make(chan struct{}, maxLargeBodies), mu: new(sync.Mutex), users: map[string]*userSlot{}}
}

// acquire waits for a slot for user. The caller must call release. ok is false if the
// timeout expires or cancel is closed first.
func (b *bodyLimiter) acquire(user string, wait time.Duration, cancel <-chan struct{}) (release func(), ok bool) {
	b.mu.Lock()
	own := b.users[user]
	if own == nil {
		own = &userSlot{slot: make(chan struct{}, 1)}
		b.users[user] = own
	}
	own.refs++
	b.mu.Unlock()
	leave := func() {
		b.mu.Lock()
		if own.refs--; own.refs == 0 {
			delete(b.users, user)
		}
		b.mu.Unlock()
	}
	limit := time.NewTimer(wait)
	defer limit.Stop()
	got := 0
	for _, slot := range []chan struct{}{own.slot, b.slots} {
		select {
		case slot <- struct{}{}:
			got++
			continue
		case <-limit.C:
		case <-cancel:
		}
		break
	}
	if got == 2 {
		return func() { <-b.slots; <-own.slot; leave() }, true
	}
	if got == 1 {
		<-own.slot
	}
	leave()
	return nil, false
}

// readLarge decodes the result of readLargeBody into v.
func (c *call) readLarge(v any) (release func(), err error) {
	raw, release, err := c.readLargeBody()
	if err != nil {
		return nil, err
	}
	if err := decode(raw, v); err != nil {
		release()
		return nil, err
	}
	return release, nil
}

// readLargeBody reads a request body of up to largeBody bytes. A body that exceeds
// smallBody needs a slot, and its remainder must arrive without stalling. If err is nil,
// the caller must call release.
func (c *call) readLargeBody() (_ []byte, release func(), err error) {
	body := http.MaxBytesReader(c.w, c.r.Body, largeBody)
	var raw bytes.Buffer
	n, err := io.CopyN(&raw, body, smallBody+1)
	if err != nil && err != io.EOF {
		return nil, nil, bodyError(err, largeBody)
	}
	release = func() {}
	if n > smallBody {
		var ok bool
		if release, ok = c.s.bodies.acquire(c.user.Name, bodySlotTimeout, c.r.Context().Done()); !ok {
			return nil, nil, &apiError{http.StatusServiceUnavailable, "unavailable", "timed out waiting to read a large request body (limit 2 at once, 1 per user)"}
		}
		if err = c.readRest(&raw, body); err != nil {
			release()
			return nil, nil, bodyError(err, largeBody)
		}
	}
	return raw.Bytes(), release, nil
}

// readRest reads the remainder of a large body, with a deadline for each chunk.
func (c *call) readRest(raw *bytes.Buffer, body io.Reader) error {
	control := http.NewResponseController(c.w)
	end := time.Now().Add(readTimeout)
	for {
		step := time.Now().Add(bodyChunkTimeout)
		if step.After(end) {
			step = end
		}
		if err := control.SetReadDeadline(step); err != nil {
			return err
		}
		_, err := io.CopyN(raw, body, smallBody)
		if err == io.EOF {
			// Extend both deadlines, which started with the request. net/http keeps
			// reading to detect a disconnect.
			later := time.Now().Add(writeTimeout)
			return errors.Join(control.SetReadDeadline(later), control.SetWriteDeadline(later))
		}
		if err != nil {
			return err
		}
	}
}
