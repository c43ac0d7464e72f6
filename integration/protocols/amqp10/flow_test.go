package amqp10

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	amqp "github.com/Azure/go-amqp"
	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/protocols/amqp10/wire"
)

// flood sends messages of size bytes on a session of its own, as fast as flow control allows, until the test
// ends. It returns their number so far.
func (c *client) flood(queue string, size int) *atomic.Int64 {
	c.t.Helper()
	session, err := c.conn.NewSession(soon(c.t), nil)
	harness.Must(c.t, err)
	s, err := session.NewSender(soon(c.t), queueAddress(queue), nil)
	harness.Must(c.t, err)

	var sent atomic.Int64
	go func() {
		m := amqp.NewMessage(make([]byte, size))
		for _, err := s.SendWithReceipt(c.t.Context(), m, nil); err == nil; _, err = s.SendWithReceipt(c.t.Context(), m, nil) {
			sent.Add(1)
		}
	}()
	return &sent
}

// awaitSteady waits until a value has not changed for a second.
func awaitSteady(t *testing.T, what string, get func() int64) {
	t.Helper()
	last, since := get(), time.Now()
	wait.For(t, what, func() bool {
		if now := get(); now != last {
			last, since = now, time.Now()
		}
		return time.Since(since) >= time.Second
	})
}

// receiveAll receives and accepts count messages, each of which needs a frame from the client first.
func (c *client) receiveAll(queue string, count int) {
	c.t.Helper()
	r := c.receiver(queueAddress(queue), nil)
	for range count {
		harness.Must(c.t, r.AcceptMessage(soon(c.t), c.receive(r)))
	}
	harness.Must(c.t, r.Close(soon(c.t)))
}

func TestAlarmStopsASenderAndNotTheReceiverBesideIt(t *testing.T) {
	slow.Skip(t)
	b := harness.StartCluster(t, harness.ClusterConfig{Nodes: 1, Faults: true, Guest: true}).Nodes[0]
	c := dial(t, b.Addresses)
	in, out := c.declare(nil), c.declare(nil)
	c.publish(in, numbered(150)...)
	harness.Must(t, b.FillDisk())
	wait.Contains(t, "metrics", `trivium_alarm{resource="disk"} 1`, func() string { return b.Metrics(t) })

	for _, size := range []int{10_000, 100_000, 6 << 20} {
		c = dial(t, b.Addresses)
		sent := c.flood(out, size)
		wait.AtLeast(t, "sent messages", 1, sent.Load)
		c.receiveAll(in, 50)
		if got := sent.Load() * int64(size); got > 12<<20 {
			t.Errorf("sent bytes in messages of %d: got %d, want about one window", size, got)
		}
	}
	want(t, "messages left", dial(t, b.Addresses).ready(in), 0)
}

func TestRateQuotaSlowsASenderAndNotTheReceiverBesideIt(t *testing.T) {
	slow.Skip(t)
	b := harness.Start(t)
	c := dial(t, b.Addresses)
	in, out := c.declare(nil), c.declare(nil)
	c.publish(in, numbered(50)...)
	b.API().Must(t, "PUT", "quotas", map[string]any{"vhost": "/", "limits": map[string]int{"max-byte-rate": 100_000}})

	// A node that stopped reading would take a second for each frame.
	sent := c.flood(out, 100_000)
	wait.AtLeast(t, "sent messages", 20, sent.Load)
	c.receiveAll(in, 50)

	b.API().Must(t, "PUT", "quotas", map[string]any{"vhost": "/", "limits": map[string]int{"max-byte-rate": 1 << 30}})
	wait.AtLeast(t, "sent messages at a higher rate", 200, sent.Load)
}

func TestSlowDiskStopsASenderAndNotItsConnection(t *testing.T) {
	slow.Skip(t)
	node := harness.StartCluster(t, harness.ClusterConfig{Nodes: 1, Faults: true, Guest: true}).Nodes[0]
	c := dial(t, node.Addresses)
	out := c.declare(nil)
	harness.Must(t, node.InjectFault(harness.Rule{Op: "sync", Name: "*.wal", Delay: 4 * time.Second}))

	sent := c.flood(out, 100_000)
	wait.AtLeast(t, "sent messages", 1, sent.Load)
	awaitSteady(t, "the sender stops", sent.Load)

	// A node that stopped reading would answer when the disk has taken the frames before these.
	ctx, cancel := context.WithTimeout(t.Context(), harness.Timeout)
	defer cancel()
	for range 10 {
		_, err := c.conn.NewSession(ctx, nil)
		harness.Must(t, err)
	}

	stopped := sent.Load()
	harness.Must(t, node.ClearFaults())
	wait.AtLeast(t, "sent messages after the fault", stopped+200, sent.Load)
}

func TestFramesBeyondTheWindowAreNoError(t *testing.T) {
	c := dial(t, shared)
	queue := c.declare(nil)
	raw := dialRaw(t, 100)
	raw.attachSender(0, queueAddress(queue))

	count := 10 * int(raw.firstWindow)
	raw.transfer(0, true, wire.AppendDataHeader(nil, 0), count)
	wait.Equal(t, "messages", uint64(count), func() uint64 { return c.ready(queue) })
}

func TestMessageOfTheMaximumSizePassesTheSmallestWindow(t *testing.T) {
	slow.Skip(t)
	c := dial(t, harness.Start(t, "--amqp-blocked-buffer", "64KiB").Addresses)
	queue := c.declare(nil)
	const sectionHeader = 8
	body := bytes.Repeat([]byte{7}, 16<<20-sectionHeader)

	c.publish(queue, amqp.NewMessage(body))
	want(t, "the body is unchanged", bytes.Equal(c.receive(c.receiver(queueAddress(queue), nil)).GetData(), body), true)
}

// arraysOfNulls returns about size bytes that hold 16 nulls in every three.
func arraysOfNulls(size int) wire.Value {
	count := size / 3
	b := binary.BigEndian.AppendUint32([]byte{0xf0}, uint32(5+3*count))
	b = append(binary.BigEndian.AppendUint32(b, uint32(count)), 0xe0)
	return append(b, bytes.Repeat([]byte{2, 16, 0x40}, count)...)
}

// wantPeakWithin fails if the broker has used more than one and a half times a memory limit of 256 MiB.
func wantPeakWithin(t *testing.T, b *harness.Broker) {
	t.Helper()
	if _, peak, ok := b.Memory(); ok && peak > 384<<20 {
		t.Errorf("peak memory: got %d MiB, want at most 384", peak>>20)
	}
	want(t, "a memory alarm was raised", strings.Contains(b.Output(), "memory alarm raised"), false)
}

func TestNestedAnnotationsStayWithinTheMemoryLimit(t *testing.T) {
	slow.Skip(t)
	const senders = 60
	b := harness.Start(t, "--memory-limit", "256MiB")
	c := dial(t, b.Addresses)
	queue := c.declare(nil)
	payload := wire.Append(wire.AppendKind(nil, wire.KindMessageAnnotations),
		wire.Map{{Key: wire.Symbol("x-a"), Value: arraysOfNulls(129_000)}})

	for range senders {
		raw := dialRawAt(t, b.Addresses, 100)
		raw.attachSender(0, queueAddress(queue))
		raw.transfer(0, false, payload, 1)
	}
	wait.Equal(t, "messages", senders, func() uint64 { return c.ready(queue) })
	wantPeakWithin(t, b)
}

func TestUnreadManagementResponsesStayWithinTheMemoryLimit(t *testing.T) {
	slow.Skip(t)
	const requests = 300 // of 2 MB each
	b := harness.Start(t, "--memory-limit", "256MiB")
	_, ch := b.DialAMQP(t)
	harness.Declare(t, ch, "q")
	for i := range 20 {
		harness.Must(t, ch.QueueBind("q", "k", "amq.direct", false, amqp091.Table{"a": fmt.Sprintf("%0100000d", i)}))
	}

	raw := dialRawAt(t, b.Addresses, 1<<30)
	raw.attachManagement()
	raw.flow(0, 1<<30, requests, false)
	raw.write([]byte(strings.Repeat(wire.Heartbeat, 30_000))) // they enlarge the read buffer
	raw.transfer(1, true, wire.Composite(wire.KindProperties, "1", nil, "/bindings?src=amq.direct&dstq=q&key=k", "GET", "$me"),
		requests)

	awaitSteady(t, "the broker waits for the client", func() int64 { return int64(b.CPU() / (200 * time.Millisecond)) })
	wantPeakWithin(t, b)

	for answered := 0; answered < 20; {
		var transfer wire.Transfer
		harness.Must(t, transfer.Parse(raw.expect(wire.KindTransfer)))
		if !transfer.More {
			answered++
		}
	}
}

func TestNestedBodyIsNotCheckedForADelivery(t *testing.T) {
	slow.Skip(t)
	b := harness.Start(t)
	_, ch := b.DialAMQP(t)
	harness.Declare(t, ch, "q")
	harness.Must(t, ch.Confirm(false))

	// Only a decoder would find that the last element has an unknown format code.
	body := wire.Append(wire.AppendKind(nil, wire.KindValue), arraysOfNulls(100_000))
	body[len(body)-1] = 0x01
	harness.PublishConfirmed(t, ch, "", "q", amqp091.Publishing{Type: "amqp-1.0", Body: body})

	raw := dialRawAt(t, b.Addresses, 100)
	raw.attachReceiver("q")
	raw.flow(0, 100, 1, false)
	var m wire.Message
	harness.Must(t, m.Parse(raw.expectFrame(wire.KindTransfer).Payload))
	want(t, "the body is unchanged", bytes.Equal(m.Body, body), true)
}
