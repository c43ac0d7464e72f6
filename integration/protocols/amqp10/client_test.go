// Package amqp10 tests the AMQP 1.0 front-end with Azure's Go client against the real binary. The expected
// values are those of the standard and of RabbitMQ 4.2 and 4.3.
package amqp10

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"os"
	"strconv"
	"testing"

	amqp "github.com/Azure/go-amqp"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

// shared is the broker of the tests that need no settings of their own.
var shared harness.Addresses

func TestMain(m *testing.M) { os.Exit(harness.Shared(m, &shared)) }

// client is a connection with one session.
type client struct {
	t *testing.T
	*amqp.Session
	conn      *amqp.Conn
	requests  *amqp.Sender
	responses *amqp.Receiver
}

func soon(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(context.Background(), harness.Timeout)
	t.Cleanup(cancel)
	return ctx
}

func dial(t *testing.T, at harness.Addresses, set ...func(*amqp.ConnOptions)) *client {
	t.Helper()
	options := &amqp.ConnOptions{SASLType: amqp.SASLTypePlain("guest", "guest")}
	for _, fn := range set {
		fn(options)
	}

	conn, err := amqp.Dial(soon(t), "amqp://"+at.AMQP, options)
	harness.Must(t, err)
	t.Cleanup(func() { conn.Close() })
	session, err := conn.NewSession(soon(t), nil)
	harness.Must(t, err)
	return &client{t: t, Session: session, conn: conn}
}

func queueAddress(name string) string { return "/queues/" + url.PathEscape(name) }

// manage sends a management request and returns the status and body of the response.
func (c *client) manage(method, path string, body any) (int, any) {
	c.t.Helper()
	response, err := c.tryManage(method, path, body)
	harness.Must(c.t, err)

	status, _ := strconv.Atoi(*response.Properties.Subject)
	return status, response.Value
}

// tryManage sends a management request and returns the response.
func (c *client) tryManage(method, path string, body any) (*amqp.Message, error) {
	c.t.Helper()
	if c.requests == nil {
		paired := map[string]any{"paired": true}
		c.responses = c.receiver("/management", &amqp.ReceiverOptions{
			Name:                      "pair",
			Properties:                paired,
			Credit:                    100,
			RequestedSenderSettleMode: amqp.SenderSettleModeSettled.Ptr(),
		})

		var err error
		c.requests, err = c.NewSender(soon(c.t), "/management", &amqp.SenderOptions{
			Name:           "pair",
			Properties:     paired,
			SettlementMode: amqp.SenderSettleModeSettled.Ptr(),
		})
		harness.Must(c.t, err)
	}

	if body == nil {
		body = amqp.Null{}
	}

	request := &amqp.Message{
		Value:      body,
		Properties: &amqp.MessageProperties{MessageID: "id", To: &path, Subject: &method, ReplyTo: new("$me")},
	}
	if err := c.requests.Send(soon(c.t), request, nil); err != nil {
		return nil, err
	}
	return c.responses.Receive(soon(c.t), nil)
}

// expect is manage for a request that must have that status.
func (c *client) expect(want int, method, path string, body any) any {
	c.t.Helper()
	got, response := c.manage(method, path, body)
	if got != want {
		c.t.Fatalf("%s %s: got status %d (%v), want %d", method, path, got, response, want)
	}
	return response
}

// declare declares a new durable queue and returns its name.
func (c *client) declare(arguments map[string]any) string {
	c.t.Helper()
	name := harness.Name("queue")
	c.expect(201, "PUT", queueAddress(name), map[string]any{"arguments": arguments})
	return name
}

func (c *client) ready(queue string) uint64 {
	c.t.Helper()
	return c.expect(200, "GET", queueAddress(queue), nil).(map[string]any)["message_count"].(uint64)
}

func (c *client) sender(address string) *amqp.Sender {
	c.t.Helper()
	s, err := c.NewSender(soon(c.t), address, nil)
	harness.Must(c.t, err)
	return s
}

func (c *client) receiver(address string, options *amqp.ReceiverOptions) *amqp.Receiver {
	c.t.Helper()
	r, err := c.NewReceiver(soon(c.t), address, options)
	harness.Must(c.t, err)
	return r
}

// send returns the outcome of a message: accepted, released, or rejected with its condition.
func (c *client) send(s *amqp.Sender, m *amqp.Message) string {
	c.t.Helper()
	receipt, err := s.SendWithReceipt(soon(c.t), m, nil)
	harness.Must(c.t, err)
	state, err := receipt.Wait(soon(c.t))
	harness.Must(c.t, err)

	switch state := state.(type) {
	case *amqp.StateAccepted:
		return "accepted"
	case *amqp.StateReleased:
		return "released"
	case *amqp.StateRejected:
		return "rejected " + string(state.Error.Condition)
	}
	return fmt.Sprintf("%T", state)
}

// publish sends messages to a queue, which must accept them.
func (c *client) publish(queue string, messages ...*amqp.Message) {
	c.t.Helper()
	s := c.sender(queueAddress(queue))
	for _, m := range messages {
		want(c.t, "outcome", c.send(s, m), "accepted")
	}
	harness.Must(c.t, s.Close(soon(c.t)))
}

func (c *client) receive(r *amqp.Receiver) *amqp.Message {
	c.t.Helper()
	m, err := r.Receive(soon(c.t), nil)
	harness.Must(c.t, err)
	return m
}

func text(body string) *amqp.Message { return amqp.NewMessage([]byte(body)) }

// numbered returns the messages "0" to n-1.
func numbered(n int) (messages []*amqp.Message) {
	for i := range n {
		messages = append(messages, text(strconv.Itoa(i)))
	}
	return messages
}

// condition returns the error condition that the broker has sent.
func condition(err error) amqp.ErrCond {
	if e, ok := errors.AsType[*amqp.Error](err); ok {
		return e.Condition
	}
	return amqp.ErrCond(fmt.Sprint("no condition in ", err))
}

func want[T comparable](t *testing.T, what string, got, want T) {
	t.Helper()
	if got != want {
		t.Errorf("%s: got %v, want %v", what, got, want)
	}
}
