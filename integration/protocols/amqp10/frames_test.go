package amqp10

import (
	"math"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/protocols/amqp10/wire"
)

// rawClient sends the frames that a client library does not, on channel 0.
type rawClient struct {
	t      *testing.T
	nc     net.Conn
	frames *wire.FrameReader

	firstWindow uint32 // the server's
	transfers   uint32 // sent so far
}

// dialRaw logs in and begins a session that accepts window transfer frames.
func dialRaw(t *testing.T, window uint32) *rawClient {
	t.Helper()
	return dialRawAt(t, shared, window)
}

func dialRawAt(t *testing.T, at harness.Addresses, window uint32) *rawClient {
	t.Helper()
	c := connectRaw(t, at, "localhost")
	c.expect(wire.KindOpen)
	c.send(wire.KindBegin, nil, uint32(0), window, uint32(1000))

	var begin wire.BeginSession
	harness.Must(t, begin.Parse(c.expect(wire.KindBegin)))
	c.firstWindow = begin.IncomingWindow
	return c
}

// connectRaw logs in and sends the open frame.
func connectRaw(t *testing.T, at harness.Addresses, hostname string) *rawClient {
	t.Helper()
	nc, err := net.Dial("tcp", at.AMQP)
	harness.Must(t, err)
	t.Cleanup(func() { nc.Close() })
	nc.SetDeadline(time.Now().Add(harness.Timeout))
	c := &rawClient{t: t, nc: nc, frames: wire.NewFrameReader(nc, nil, 1<<20)}

	login := wire.Composite(wire.KindSASLInit, wire.Symbol("PLAIN"), []byte("\x00guest\x00guest"))
	c.write(append(wire.AppendFrame([]byte(wire.HeaderSASL), wire.FrameSASL, 0, login), wire.HeaderAMQP...))
	c.send(wire.KindOpen, "raw", hostname)

	_, err = c.frames.Header()
	harness.Must(t, err)
	c.expect(wire.KindSASLMechanisms)
	c.expect(wire.KindSASLOutcome)
	_, err = c.frames.Header()
	harness.Must(t, err)
	return c
}

func (c *rawClient) write(b []byte) {
	c.t.Helper()
	_, err := c.nc.Write(b)
	harness.Must(c.t, err)
}

func (c *rawClient) send(kind wire.Kind, fields ...any) {
	c.t.Helper()
	c.write(wire.AppendFrame(nil, wire.FrameAMQP, 0, wire.Composite(kind, fields...)))
}

// expect returns the fields of the next frame, which must be of that kind.
func (c *rawClient) expect(kind wire.Kind) wire.Value {
	c.t.Helper()
	return c.expectFrame(kind).Fields
}

// expectFrame is expect for the whole frame. It skips the flow frames that only renew the session's window.
func (c *rawClient) expectFrame(kind wire.Kind) wire.Frame {
	c.t.Helper()
	fr, err := c.frames.Next()
	harness.Must(c.t, err)

	var flow wire.Flow
	if fr.Kind == wire.KindFlow && flow.Parse(fr.Fields) == nil && !flow.Handle.Set {
		return c.expectFrame(kind)
	}
	if fr.Kind != kind {
		fields, _ := fr.Fields.Decode()
		c.t.Fatalf("got %v %v, want %v", fr.Kind, fields, kind)
	}
	return fr
}

// expectError returns the condition in the last field of the next frame.
func (c *rawClient) expectError(kind wire.Kind) wire.Symbol {
	c.t.Helper()
	decoded, err := c.expect(kind).Decode()
	harness.Must(c.t, err)
	fields := decoded.(wire.List)
	failure, ok := fields[len(fields)-1].(wire.Described)
	if !ok {
		return "no error"
	}
	return failure.Value.(wire.List)[0].(wire.Symbol)
}

// attachReceiver attaches handle 0 to a queue.
func (c *rawClient) attachReceiver(queue string) {
	c.t.Helper()
	c.send(wire.KindAttach, "link", uint32(0), true, nil, nil,
		wire.Composite(wire.KindSource, queueAddress(queue)), wire.Composite(wire.KindTarget))
	c.expect(wire.KindAttach)
}

// attachSender attaches a handle to an address, and returns the fields of the answer.
func (c *rawClient) attachSender(handle uint32, address string) (answer wire.Attach) {
	c.t.Helper()
	c.send(wire.KindAttach, "link", handle, false, nil, nil, wire.Composite(wire.KindSource),
		wire.Composite(wire.KindTarget, address), nil, nil, uint32(0))
	harness.Must(c.t, answer.Parse(slices.Clone(c.expect(wire.KindAttach))))
	c.expect(wire.KindFlow)
	return answer
}

// attachManagement attaches handle 0 for responses and handle 1 for requests.
func (c *rawClient) attachManagement() {
	c.t.Helper()
	c.send(wire.KindAttach, "link", uint32(0), true, nil, nil,
		wire.Composite(wire.KindSource, "/management"), wire.Composite(wire.KindTarget))
	c.expect(wire.KindAttach)
	c.attachSender(1, "/management")
}

// transfer sends copies of a message of one frame in one write.
func (c *rawClient) transfer(handle uint32, settled bool, payload []byte, copies int) {
	c.t.Helper()
	var b []byte
	for range copies {
		var start int
		b, start = wire.BeginFrame(b, wire.FrameAMQP, 0)
		t := wire.Transfer{Handle: handle, DeliveryID: wire.Optional{Value: c.transfers, Set: true}, Settled: settled}
		b = wire.EndFrame(append(t.Append(b), payload...), start)
		c.transfers++
	}
	c.write(b)
}

// flow grants credit on handle 0 after received messages of one frame each.
func (c *rawClient) flow(received, window, credit uint32, drain bool) {
	c.t.Helper()
	c.send(wire.KindFlow, received, window, uint32(0), uint32(1000), uint32(0), received, credit, nil, drain)
}

func TestDrainDeliversWhatIsReadyAndEndsTheCredit(t *testing.T) {
	c := dial(t, shared)
	queue := c.declare(nil)
	c.publish(queue, numbered(2)...)
	raw := dialRaw(t, 100)
	raw.attachReceiver(queue)

	raw.flow(0, 100, 5, true)
	raw.expect(wire.KindTransfer)
	raw.expect(wire.KindTransfer)
	var answer wire.Flow
	harness.Must(t, answer.Parse(raw.expect(wire.KindFlow)))
	got := [...]any{answer.Drain, answer.DeliveryCount.Value, answer.LinkCredit.Value, answer.Available.Value}
	want(t, "drain, delivery-count, link-credit and available", got, [...]any{true, uint32(5), uint32(0), uint32(0)})

	c.publish(queue, text("later"))
	want(t, "ready messages without credit", c.ready(queue), 1)
}

func TestTransfersWaitForTheSessionWindow(t *testing.T) {
	c := dial(t, shared)
	queue := c.declare(nil)
	c.publish(queue, numbered(5)...)
	raw := dialRaw(t, 1)
	raw.attachReceiver(queue)

	for received := range uint32(3) {
		raw.flow(received, 1, 10, false)
		raw.expect(wire.KindTransfer)
	}
	raw.send(wire.KindDetach, uint32(0), true)
	raw.expect(wire.KindDetach)
	want(t, "ready messages after the detach", c.ready(queue), 5)
}

func TestBadInputGetsAConditionAndRequeuesMessages(t *testing.T) {
	for name, tc := range map[string]struct {
		input     []byte
		ends      wire.Kind
		condition wire.Symbol
	}{
		"frame too large": {[]byte("\x7f\xff\xff\xff\x02\x00\x00\x00"), wire.KindClose, "amqp:connection:framing-error"},
		"frame too small": {[]byte("\x00\x00\x00\x00\x02\x00\x00\x00"), wire.KindClose, "amqp:connection:framing-error"},
		"no performative": {wire.AppendFrame(nil, wire.FrameAMQP, 0, wire.Value{0x40}), wire.KindClose, "amqp:decode-error"},
		"missing field": {wire.AppendFrame(nil, wire.FrameAMQP, 0, wire.Composite(wire.KindFlow)),
			wire.KindClose, "amqp:decode-error"},
		"unknown channel": {wire.AppendFrame(nil, wire.FrameAMQP, 9, wire.Composite(wire.KindEnd)),
			wire.KindClose, "amqp:illegal-state"},
		"unknown handle": {wire.AppendFrame(nil, wire.FrameAMQP, 0, wire.Composite(wire.KindDetach, uint32(9))), wire.KindEnd,
			"amqp:session:unattached-handle"},
		"wrong direction": {wire.AppendFrame(nil, wire.FrameAMQP, 0, wire.Composite(wire.KindTransfer, uint32(0))),
			wire.KindEnd, "amqp:illegal-state"},
	} {
		t.Run(name, func(t *testing.T) {
			c := dial(t, shared)
			queue := c.declare(nil)
			c.publish(queue, text("held"))
			raw := dialRaw(t, 100)
			raw.attachReceiver(queue)
			raw.flow(0, 100, 1, false)
			raw.expect(wire.KindTransfer)

			raw.write(tc.input)
			want(t, "condition", raw.expectError(tc.ends), tc.condition)
			wait.Equal(t, "ready messages", 1, func() uint64 { return c.ready(queue) })
		})
	}
}

func TestTransactionsAreRefused(t *testing.T) {
	raw := dialRaw(t, 100)
	raw.send(wire.KindAttach, "link", uint32(0), false, nil, nil,
		wire.Composite(wire.KindSource), wire.Composite(wire.KindCoordinator))
	raw.expect(wire.KindAttach)
	want(t, "condition", raw.expectError(wire.KindDetach), "amqp:not-implemented")
}

func TestOneDispositionSettlesAnyRange(t *testing.T) {
	c := dial(t, shared)
	queue := c.declare(nil)
	c.publish(queue, numbered(5)...)
	raw := dialRaw(t, 100)
	raw.attachReceiver(queue)
	raw.flow(0, 100, 5, false)
	for range 5 {
		raw.expect(wire.KindTransfer)
	}

	accepted := wire.Composite(wire.KindAccepted)
	raw.send(wire.KindDisposition, true, uint32(math.MaxUint32-9), uint32(1), true, accepted) // wraps around
	raw.send(wire.KindDisposition, true, uint32(4), uint32(1<<30), true, accepted)
	raw.send(wire.KindDisposition, true, uint32(100), uint32(200), true, accepted)
	raw.send(wire.KindDetach, uint32(0), true)
	raw.expect(wire.KindDetach)
	want(t, "ready messages after the detach", c.ready(queue), 2)
}

func TestManagementResponsesWithoutCreditEndTheSession(t *testing.T) {
	raw := dialRaw(t, 100)
	raw.attachManagement()

	raw.transfer(1, true, wire.Composite(wire.KindProperties, strings.Repeat("i", 100_000), nil, "/queues/none", "GET", "$me"), 4)
	want(t, "condition", raw.expectError(wire.KindEnd), "amqp:resource-limit-exceeded")
}

func TestManagementRequestMayBeginWithItsBody(t *testing.T) {
	queue := dial(t, shared).declare(nil)
	raw := dialRaw(t, 100)
	raw.attachManagement()
	raw.flow(0, 100, 1, false)

	body := wire.Append(wire.AppendKind(nil, wire.KindValue), nil)
	raw.transfer(1, true, append(body, wire.Composite(wire.KindProperties, "1", nil, queueAddress(queue), "DELETE", "$me")...), 1)

	var response wire.Message
	harness.Must(t, response.Parse(raw.expectFrame(wire.KindTransfer).Payload))
	status, _ := response.Properties[wire.Subject].Text()
	want(t, "status", string(status), "200")
}

func TestAnnotationWithABinaryKeyIsRejected(t *testing.T) {
	c := dial(t, shared)
	queue := c.declare(nil)
	raw := dialRaw(t, 100)
	raw.attachSender(0, queueAddress(queue))

	raw.transfer(0, false, wire.Append(wire.AppendKind(nil, wire.KindMessageAnnotations),
		wire.Map{{Key: []byte("key"), Value: true}}), 1)
	var d wire.Disposition
	harness.Must(t, d.Parse(raw.expect(wire.KindDisposition)))
	outcome, _ := d.State.Kind()
	want(t, "outcome", outcome, wire.KindRejected)
	want(t, "messages", c.ready(queue), 0)
}
