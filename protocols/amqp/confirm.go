package amqp

import (
	"errors"
	"sync"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker/clientevent"
	"github.com/trivium-mq/trivium/protocols/amqp/wire"
)

// outcome is the state of one publish in the confirm window.
type outcome uint8

const (
	pending outcome = iota
	acked           // ack not yet sent
	nacked          // nack not yet sent
	sent            // confirm sent out of order
)

// confirms tracks the unconfirmed publishes of a channel in a ring indexed by sequence
// number. It is the channel's kernel.Completion. Lock order: confirms.mu, then out.mu.
type confirms struct {
	ch     *channel
	queued bool // in conn.pendingConfirms; owned by the reader

	mu     sync.Mutex
	ring   []outcome // length is a power of two
	base   uint64    // lowest unconfirmed sequence number
	next   uint64    // sequence number of the next publish
	front  uint64    // all lower sequence numbers are complete
	late   []uint64  // completed out of order since the last flush
	closed bool
	ack    wire.BasicAck
	nack   wire.BasicNack
}

const minConfirmRing = 64

func newConfirms(ch *channel) *confirms {
	return &confirms{ch: ch, ring: make([]outcome, minConfirmRing), base: 1, next: 1, front: 1}
}

func (w *confirms) at(seq uint64) *outcome { return &w.ring[seq&uint64(len(w.ring)-1)] }

// begin assigns the next sequence number.
func (w *confirms) begin() uint64 {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.next-w.base == uint64(len(w.ring)) {
		w.grow()
	}
	seq := w.next
	w.next++
	*w.at(seq) = pending
	return seq
}

// undo reverts the last begin, for a publish that will be retried or that closes the
// channel.
func (w *confirms) undo(seq uint64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if seq+1 == w.next {
		w.next--
	}
}

func (w *confirms) grow() {
	old := w.ring
	w.ring = make([]outcome, 2*len(old))
	for seq := w.base; seq < w.next; seq++ {
		*w.at(seq) = old[seq&uint64(len(old)-1)]
	}
}

// Completed implements kernel.Completion. Every error becomes a nack: the client must
// assume that the message was not stored.
func (w *confirms) Completed(seq uint64, res kernel.Result) {
	if res.Err != nil {
		w.ch.c.record(clientevent.PublishRefused, res.Err.Error())
		w.finish(seq, nacked)
		return
	}
	w.finish(seq, acked)
}

// unconfirmed is the kernel.Completion of a channel without confirms.
type unconfirmed struct{ ch *channel }

// Completed implements kernel.Completion. Only a full queue may drop a message without
// telling the client, as in RabbitMQ.
func (u unconfirmed) Completed(_ uint64, res kernel.Result) {
	if res.Err == nil {
		return
	}
	c := u.ch.c
	c.counters.Discards.Add(kernel.DiscardPublishFailed, 1, kernel.DiscardSource{Tenant: c.vhost, Client: c.nc.RemoteAddr().String(), Err: res.Err})
	switch {
	case kernel.Unserved(res.Err):
		u.ch.reportAsyncError(exceptionf(wire.ConnectionForced, "the leader failed; messages published without confirms may be lost"))
	case !errors.Is(res.Err, kernel.ErrQueueFull):
		u.ch.reportAsyncError(res.Err)
	default:
		c.record(clientevent.PublishRefused, res.Err.Error())
	}
}

// Flush implements kernel.Completion.
func (unconfirmed) Flush() {}

func (w *confirms) finish(seq uint64, o outcome) {
	w.mu.Lock()
	defer w.mu.Unlock()
	*w.at(seq) = o
	if seq == w.front {
		w.front++
	} else {
		w.late = append(w.late, seq)
	}
}

// Flush implements kernel.Completion and sends the confirms. Each run of equal
// outcomes at the start of the window becomes one frame with multiple set. Outcomes
// beyond a pending publish are sent individually.
func (w *confirms) Flush() {
	w.mu.Lock()
	defer w.mu.Unlock()
	o := w.ch.c.out
	o.mu.Lock()
	before := len(o.buf)
	w.flushRuns()
	for _, seq := range w.late {
		if at := w.at(seq); seq >= w.base && *at != sent {
			w.appendConfirm(seq, *at, false)
			*at = sent
		}
	}
	w.late = w.late[:0]
	w.ch.confirmed = w.base - 1
	o.done(before)
}

// flushRuns confirms the completed prefix of the window and advances base.
func (w *confirms) flushRuns() {
	// appendConfirm skips sent
	first := uint64(0)
	last := uint64(0)
	run := sent
	for ; w.base < w.next; w.base++ {
		o := *w.at(w.base)
		if o == pending {
			break
		}
		if o != run { // a multiple confirm must not span one already sent
			w.appendConfirm(last, run, last != first)
			first, run = w.base, o
		}
		last = w.base
	}
	w.appendConfirm(last, run, last != first)
	w.front = max(w.front, w.base)
}

// appendConfirm appends the ack or nack for seq. The caller holds both mutexes.
func (w *confirms) appendConfirm(seq uint64, o outcome, multiple bool) {
	out := w.ch.c.out
	if w.closed || out.closing || out.ended {
		return
	}
	switch o {
	case acked:
		w.ack = wire.BasicAck{DeliveryTag: seq, Multiple: multiple}
		out.buf = wire.AppendMethod(out.buf, w.ch.id, &w.ack)
	case nacked:
		w.nack = wire.BasicNack{DeliveryTag: seq, Multiple: multiple}
		out.buf = wire.AppendMethod(out.buf, w.ch.id, &w.nack)
	}
}

// close suppresses all further confirms.
func (w *confirms) close() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.closed = true
}

// resolve records an outcome decided by the reader goroutine. conn.flush sends it.
func (w *confirms) resolve(seq uint64, o outcome) {
	w.finish(seq, o)
	if !w.queued {
		w.queued = true
		w.ch.c.pendingConfirms = append(w.ch.c.pendingConfirms, w)
	}
}

func (ch *channel) onConfirmSelect(m *wire.ConfirmSelect) error {
	if ch.tx != nil {
		return exceptionf(wire.PreconditionFailed, "cannot switch from tx to confirm mode")
	}
	if ch.confirms == nil {
		ch.confirms = newConfirms(ch)
		ch.confirming.Store(true)
		ch.pub.Close() // no publish is in flight: see awaitPublishes
		ch.pub = ch.c.client.publishers.Publisher(ch.confirms)
	}
	ch.respond(m.NoWait, &wire.ConfirmSelectOk{})
	return nil
}
