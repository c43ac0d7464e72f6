// Package stomptest is a STOMP client for tests that need single frames. It shares no code with the broker's codec. The
// tests in integration/protocols/stomp check the same behaviour with real libraries.
package stomptest

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"strconv"
	"strings"
	"sync"
)

// Frame is a frame from the broker. Of a repeated header it has the first value.
type Frame struct {
	Command string
	Headers map[string]string
	Body    string
}

// Error describes the frame, so that an ERROR frame can be returned as an error.
func (f *Frame) Error() string { return fmt.Sprintf("%s %v %.200q", f.Command, f.Headers, f.Body) }

var (
	escaper   = strings.NewReplacer(`\`, `\\`, ":", `\c`, "\n", `\n`, "\r", `\r`)
	unescaper = strings.NewReplacer(`\\`, `\`, `\c`, ":", `\n`, "\n", `\r`, "\r")
)

// Encode returns a frame. headers holds pairs of a name and a value.
func Encode(command, body string, headers ...string) string {
	var b strings.Builder
	b.WriteString(command + "\n")
	for i := 0; i < len(headers); i += 2 {
		name, value := headers[i], headers[i+1]
		if command != "CONNECT" {
			name, value = escaper.Replace(name), escaper.Replace(value)
		}
		b.WriteString(name + ":" + value + "\n")
	}

	if strings.Contains(body, "\x00") {
		fmt.Fprintf(&b, "content-length:%d\n", len(body))
	}
	b.WriteString("\n" + body + "\x00")
	return b.String()
}

// ReadFrame reads the next frame, and skips heart-beats.
func ReadFrame(r *bufio.Reader) (*Frame, error) {
	f := &Frame{Headers: map[string]string{}}
	for {
		line, err := r.ReadString('\n')
		if err != nil {
			return nil, err
		}

		line = strings.TrimSuffix(line, "\n")
		name, value, _ := strings.Cut(line, ":")
		_, isRepeated := f.Headers[unescaper.Replace(name)]
		switch {
		case f.Command == "":
			f.Command = line
		case line == "":
			return f, f.readBody(r)
		case !isRepeated:
			f.Headers[unescaper.Replace(name)] = unescaper.Replace(value)
		}
	}
}

func (f *Frame) readBody(r *bufio.Reader) error {
	length, _ := strconv.Atoi(f.Headers["content-length"]) // without the header, the body ends at the first NUL
	body := make([]byte, length)
	if _, err := io.ReadFull(r, body); err != nil {
		return err
	}

	rest, err := r.ReadString(0)
	if length > 0 && len(rest) > 1 {
		return fmt.Errorf("got %q after a body of %d bytes, want NUL", rest, length)
	}
	f.Body = string(body) + strings.TrimSuffix(rest, "\x00")
	return err
}

// ErrClosed means that the connection has ended.
var ErrClosed = errors.New("the STOMP connection has ended")

// Client is a connection that is read in the background until the caller closes it. It is safe for concurrent use.
type Client struct {
	conn io.Writer

	mu       sync.Mutex
	unread   []*Frame
	err      error         // why nothing more will arrive
	changed  chan struct{} // closed and replaced when unread or err changes
	receipts int           // the last receipt that Call has asked for
}

// NewClient returns a client that has not logged in.
func NewClient(conn io.ReadWriter) *Client {
	c := &Client{conn: conn, changed: make(chan struct{})}
	go c.receive(bufio.NewReader(conn))
	return c
}

func (c *Client) receive(r *bufio.Reader) {
	for err := error(nil); err == nil; {
		var f *Frame
		f, err = ReadFrame(r)

		c.mu.Lock()
		if err == nil {
			c.unread = append(c.unread, f)
		} else {
			c.err = fmt.Errorf("%w: %w", ErrClosed, err)
		}
		close(c.changed)
		c.changed = make(chan struct{})
		c.mu.Unlock()
	}
}

// Connect logs in and returns the CONNECTED frame. Any other answer is returned as the error. The version is 1.2, unless
// headers name another.
func (c *Client) Connect(ctx context.Context, headers ...string) (*Frame, error) {
	if err := c.Send("CONNECT", "", append(headers[:len(headers):len(headers)], "accept-version", "1.2")...); err != nil {
		return nil, err
	}

	f, err := c.Next(ctx)
	if err == nil && f.Command != "CONNECTED" {
		return nil, f
	}
	return f, err
}

// Send sends a frame.
func (c *Client) Send(command, body string, headers ...string) error {
	_, err := io.WriteString(c.conn, Encode(command, body, headers...))
	return err
}

// Call sends a frame and waits for its receipt. It returns the first ERROR frame instead, if there is one.
func (c *Client) Call(ctx context.Context, command, body string, headers ...string) error {
	c.mu.Lock()
	c.receipts++
	id := "call-" + strconv.Itoa(c.receipts)
	c.mu.Unlock()

	if err := c.Send(command, body, append([]string{"receipt", id}, headers...)...); err != nil {
		return err
	}
	return c.AwaitReceipt(ctx, id)
}

// AwaitReceipt waits for a receipt, and leaves all other frames for Next. It returns the first ERROR frame instead, if there
// is one.
func (c *Client) AwaitReceipt(ctx context.Context, id string) error {
	f, err := c.NextWhere(ctx, func(f *Frame) bool { return f.Command == "ERROR" || f.Headers["receipt-id"] == id })
	if err == nil && f.Command == "ERROR" {
		return f
	}
	return err
}

// Next returns the next frame. The error is that of ctx, or wraps ErrClosed.
func (c *Client) Next(ctx context.Context) (*Frame, error) {
	return c.NextWhere(ctx, func(*Frame) bool { return true })
}

// NextWhere is like Next, but leaves the frames that are not wanted for later calls.
func (c *Client) NextWhere(ctx context.Context, wanted func(*Frame) bool) (*Frame, error) {
	for {
		f, changed, err := c.take(wanted)
		if f != nil || err != nil {
			return f, err
		}

		select {
		case <-changed:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

func (c *Client) take(wanted func(*Frame) bool) (f *Frame, changed <-chan struct{}, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()

	for i, f := range c.unread {
		if wanted(f) {
			copy(c.unread[1:], c.unread[:i])
			c.unread = c.unread[1:]
			return f, nil, nil
		}
	}
	return nil, c.changed, c.err
}
