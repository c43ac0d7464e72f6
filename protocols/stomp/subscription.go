package stomp

import (
	"strconv"
	"strings"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/delivery/consume"
	"github.com/trivium-mq/trivium/protocols/amqpmessage"
	"github.com/trivium-mq/trivium/protocols/flow"
	"github.com/trivium-mq/trivium/protocols/stomp/wire"
)

// ackMode is the value of the header ack in a SUBSCRIBE frame.
type ackMode string

const (
	ackAuto       ackMode = "auto"
	ackCumulative ackMode = "client"
	ackIndividual ackMode = "client-individual"
)

// subscription is a consumer of a queue's share group. It implements kernel.FlowController and flow.Consumer.
type subscription struct {
	// These do not change after the first credit.
	conn      *conn
	consumer  *consume.Consumer
	tag       string // see tagOf
	mode      ackMode
	prefetch  int // 0 means no limit
	queue     string
	topic     string // the log that it reads
	ownsQueue bool   // the queue stands for a subscription to a topic or an exchange
	replays   bool   // it reads the log from a position of its own

	unsubscribed bool // owned by the reader

	// These are guarded by the lock of the Outbox. Only the reader changes taken, so it may read that without the lock.
	window    flow.Window
	stopped   bool       // by UNSUBSCRIBE or the deletion of the queue; nothing more is delivered
	unsettled []delivery // ordered by number; see take
	open      int        // entries of unsettled that no ack has taken
	taken     int        // deliveries that an ack has taken, and whose outcome the kernel does not have yet
}

// start grants the first credit.
func (s *subscription) start() {
	out := s.conn.Out
	out.Lock()
	defer out.Unlock()
	if !s.stopped {
		s.window.Start(out, s)
	}
}

func (s *subscription) stop() {
	s.conn.Out.Lock()
	defer s.conn.Out.Unlock()
	s.window.Stop()
	s.stopped = true
}

// leaver describes a stopped subscription for flow.LeaveAll.
func (s *subscription) leaver() flow.Leaver {
	s.conn.Out.Lock()
	defer s.conn.Out.Unlock()

	l := flow.Leaver{Leave: s.consumer.Leave, Topic: s.topic}
	for _, d := range s.unsettled {
		if !d.taken {
			l.Hold(d.offset)
		}
	}
	return l
}

func (s *subscription) isStopped() bool {
	s.conn.Out.Lock()
	defer s.conn.Out.Unlock()
	return s.stopped
}

// requeueOpen requeues the deliveries that no ack has taken, in their places.
func (s *subscription) requeueOpen() {
	var requeued settlement
	s.conn.Out.Lock()
	for _, d := range s.unsettled {
		if !d.taken {
			requeued.add(kernel.Ack{Outcome: kernel.Release, Partition: d.partition, First: d.offset, Last: d.offset})
		}
	}
	s.conn.Out.Unlock()

	for _, ack := range requeued.acks {
		s.consumer.SettleAck(ack)
	}
}

// leaveIfDone leaves the share group after UNSUBSCRIBE, unless a held commit has yet to apply its acks.
func (s *subscription) leaveIfDone() {
	if s.unsubscribed && s.taken == 0 {
		s.consumer.Leave()
	}
}

// Room implements flow.Consumer.
func (s *subscription) Room() int {
	return max(min(s.Capacity(), flow.MaxUnsettled)-s.open-s.taken, 0)
}

// Capacity implements flow.Consumer.
func (s *subscription) Capacity() int {
	if s.prefetch == 0 {
		return kernel.UnlimitedCapacity
	}
	return s.prefetch
}

// SetCapacity implements flow.Consumer.
func (s *subscription) SetCapacity(n int) { s.consumer.SetCapacity(n) }

// Credit implements flow.Consumer.
func (s *subscription) Credit(n int) { s.consumer.Credit(n) }

// Admit implements kernel.FlowController.
func (s *subscription) Admit(records, bytes int) bool {
	s.conn.Out.Lock()
	defer s.conn.Out.Unlock()
	return s.window.Admit(records, bytes, false)
}

// Deliver implements kernel.Receiver. It encodes the messages into the connection's buffer.
func (s *subscription) Deliver(batch []kernel.Delivery) {
	const headBytes = 1024 // an estimate of the headers that a MESSAGE frame adds to a record

	c, out := s.conn, s.conn.Out
	out.Lock()
	before := len(out.Buf)
	defer out.UnlockAndWake(before)

	if s.stopped || !out.Open() {
		s.window.Delivered(len(batch), 0)
		kernel.SettleBatch(s.consumer, kernel.Cancel, batch)
		return
	}

	for i := range batch {
		d := &batch[i]
		c.lastDelivery++
		if s.mode != ackAuto {
			s.unsettled = append(s.unsettled, delivery{number: c.lastDelivery, partition: d.Partition, offset: d.Offset})
			s.open++
		}
		out.Grow(d.Record.Size + headBytes)
		out.Buf = s.appendMessage(out.Buf, d, c.lastDelivery)
	}

	if s.mode == ackAuto {
		kernel.SettleBatch(s.consumer, kernel.Accept, batch)
	}

	c.encoder.Trim()
	out.Pushed(len(out.Buf) - before)
	s.window.NoteSource(batch)
	s.window.Delivered(len(batch), (len(out.Buf)-before)/len(batch))
}

// appendMessage appends the MESSAGE frame for a delivery. The caller holds the lock of the Outbox.
func (s *subscription) appendMessage(b []byte, d *kernel.Delivery, number uint64) []byte {
	m := &s.conn.encoder
	m.Read(d.Record, s.topic)
	switch {
	case s.replays:
		m.SetCounter(amqpmessage.Counter{Name: "x-stream-offset", Value: d.Offset})
	case s.consumer.Type() == kernel.Quorum:
		for _, counter := range amqpmessage.QuorumCounters(d) {
			m.SetCounter(counter)
		}
	}

	b = append(b, "MESSAGE\n"...)
	if id, hasID := strings.CutPrefix(s.tag, idTag); hasID {
		b = wire.AppendHeader(b, "subscription", id)
	}

	var scratch [256]byte
	b = wire.AppendHeader(b, "destination", appendDestination(scratch[:0], m.Exchange, m.Key))
	messageID := s.appendMessageID(scratch[:0], number)
	b = wire.AppendHeader(b, "message-id", messageID)
	b = wire.AppendHeader(b, "redelivered", strconv.FormatBool(d.Redelivered))
	if s.mode != ackAuto && s.conn.version == "1.2" {
		b = wire.AppendHeader(b, "ack", messageID)
	}

	b = appendProperties(b, &m.Properties)
	return wire.AppendBody(b, d.Record.Value)
}

// Ended implements kernel.Receiver. As in RabbitMQ, the connection stays open if the queue was deleted. Any other reason,
// such as a consumer timeout or a revoked permission, closes it, so that the client's library notices.
func (s *subscription) Ended(reason error) {
	if code := kernel.CodeOf(reason); code != kernel.CodeNotFound && code != kernel.CodeDropped {
		s.conn.Force(reason) // without stop, which would let a failed commit pass for that of a deleted queue
		return
	}

	s.stop()
	id := s.tag[len(idTag):]
	cancelled := badRequest("Server cancelled subscription", "The queue of subscription %q was deleted.\n", id)
	s.conn.Out.Send(cancelled.encode("subscription", id))
}
