// Package stomp tests the adapter for STOMP against the real binary. The expected values are those of RabbitMQ 4.2, except
// where docs/reference/stomp.md lists a difference.
package stomp

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"reflect"
	"strconv"
	"testing"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/ports"
	"github.com/trivium-mq/trivium/integration/support/stomptest"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

var (
	shared          harness.Addresses
	sharedWebSocket string
)

// allowedOrigin is the only entry of stomp.ws_origins on the shared broker.
const allowedOrigin = "https://app.example.com"

func TestMain(m *testing.M) {
	plain, plainErr := ports.Reserve()
	web, webErr := ports.Reserve()
	if err := errors.Join(plainErr, webErr); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}

	sharedWebSocket = web
	os.Exit(harness.Shared(m, &shared, "--stomp-listen", plain, "--stomp-ws-listen", web, "--stomp-ws-origins", allowedOrigin))
}

// client is a connection whose methods fail the test on an error.
type client struct {
	*stomptest.Client
	t      *testing.T
	socket net.Conn
}

var guest = []string{"login", "guest", "passcode", "guest"}

// open returns a client that has not logged in.
func open(t *testing.T, address string) *client {
	t.Helper()
	socket, err := net.Dial("tcp", address)
	harness.Must(t, err)
	return over(t, socket)
}

func over(t *testing.T, socket net.Conn) *client {
	t.Cleanup(func() { _ = socket.Close() })
	return &client{Client: stomptest.NewClient(socket), t: t, socket: socket}
}

// dial logs in as guest, unless headers have another login.
func dial(t *testing.T, at harness.Addresses, headers ...string) *client {
	t.Helper()
	c := open(t, at.STOMP)
	_, err := c.Connect(soon(t), append(headers, guest...)...)
	harness.Must(t, err)
	return c
}

func soon(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), harness.Timeout)
	t.Cleanup(cancel)
	return ctx
}

func want[T any](t *testing.T, what string, got, want T) {
	t.Helper()
	if !reflect.DeepEqual(got, want) {
		t.Fatalf("%s: got %#v, want %#v", what, got, want)
	}
}

// send sends a frame without waiting.
func (c *client) send(command, body string, headers ...string) {
	c.t.Helper()
	harness.Must(c.t, c.Send(command, body, headers...))
}

// call sends a frame without a body, and waits for its receipt.
func (c *client) call(command string, headers ...string) {
	c.t.Helper()
	harness.Must(c.t, c.Call(soon(c.t), command, "", headers...))
}

func (c *client) publish(destination, body string, headers ...string) {
	c.t.Helper()
	harness.Must(c.t, c.Call(soon(c.t), "SEND", body, append(headers, "destination", destination)...))
}

// fill publishes the bodies of numbers, and waits for the receipt of the last one.
func (c *client) fill(destination string, count int, headers ...string) {
	c.t.Helper()
	bodies := numbers(count)
	for _, body := range bodies[:count-1] {
		c.send("SEND", body, append(headers, "destination", destination)...)
	}
	c.publish(destination, bodies[count-1], headers...)
}

// numbers returns "0", "1" and so on.
func numbers(count int) (list []string) {
	for i := range count {
		list = append(list, strconv.Itoa(i))
	}
	return list
}

// subscribe subscribes with the ID 0, unless headers have another.
func (c *client) subscribe(destination string, headers ...string) {
	c.t.Helper()
	c.call("SUBSCRIBE", append(headers, "destination", destination, "id", "0")...)
}

// expect returns the next frame, which must have that command.
func (c *client) expect(command string) *stomptest.Frame {
	c.t.Helper()
	f, err := c.Next(soon(c.t))
	if err != nil || f.Command != command {
		c.t.Fatalf("got the frame %v and the error %v, want %s", f, err, command)
	}
	return f
}

func (c *client) messages(count int) (list []*stomptest.Frame) {
	c.t.Helper()
	for range count {
		list = append(list, c.expect("MESSAGE"))
	}
	return list
}

func (c *client) bodies(count int) (list []string) {
	c.t.Helper()
	for _, f := range c.messages(count) {
		list = append(list, f.Body)
	}
	return list
}

// expectError expects an ERROR frame with the given header message.
func (c *client) expectError(message string) stomptest.Frame {
	c.t.Helper()
	f := c.expect("ERROR")
	want(c.t, "the message of "+f.Error(), f.Headers["message"], message)
	return *f
}

func (c *client) expectClosed() {
	c.t.Helper()
	if f, err := c.Next(soon(c.t)); !errors.Is(err, stomptest.ErrClosed) {
		c.t.Fatalf("got the frame %v and the error %v, want the end of the connection", f, err)
	}
}

// expectNothing makes a round trip that does not wait for the disk, and fails if any other frame precedes its answer.
func (c *client) expectNothing() {
	c.t.Helper()
	c.send("BEGIN", "", "transaction", harness.Name("probe"), "receipt", "probe")
	want(c.t, "the next receipt", c.expect("RECEIPT").Headers["receipt-id"], "probe")
}

// ready returns the number of ready messages of a queue, or -1 if it is missing.
func ready(t *testing.T, at harness.Addresses, queue string) int {
	t.Helper()
	conn, ch, _, err := at.OpenAMQP()
	harness.Must(t, err)
	defer conn.Close()

	q, err := ch.QueueDeclarePassive(queue, true, false, false, false, nil)
	if err != nil {
		return -1
	}
	return q.Messages
}

func awaitReady(t *testing.T, at harness.Addresses, queue string, count int) {
	t.Helper()
	wait.Equal(t, "ready messages of "+queue, count, func() int { return ready(t, at, queue) })
}

// addUser creates a user with one pattern for each permission, and returns the headers of its login.
func addUser(t *testing.T, at harness.Addresses, configure, write, read string) (name string, login []string) {
	t.Helper()
	name = harness.Name("user")
	at.API().Must(t, "PUT", "users/"+name, `{"password": "a long secret", "tags": []}`)
	at.API().Must(t, "PUT", "permissions/%2F/"+name, map[string]string{"configure": configure, "write": write, "read": read})
	return name, []string{"login", name, "passcode", "a long secret"}
}
