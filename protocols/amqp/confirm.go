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
// number. It is the channel's kernel.Completion. Lock order: confirms.mu, then the lock of out.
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

func (cf *confirms) at(seq uint64) *outcome { return &cf.ring[seq&uint64(len(cf.ring)-1)] }

// begin assigns the next sequence number.
func (cf *confirms) begin() uint64 {
	cf.mu.Lock()
	defer cf.mu.Unlock()
	if cf.next-cf.base == uint64(len(cf.ring)) {
		cf.grow()
	}
	seq := cf.next
	cf.next++
	*cf.at(seq) = pending
	return seq
}

// undo takes back the sequence number that begin assigned last. It is called for a publish that will be retried or that
// closes the channel.
func (cf *confirms) undo(seq uint64) {
	cf.mu.Lock()
	defer cf.mu.Unlock()
	if seq+1 == cf.next {
		cf.next--
	}
}

func (cf *confirms) grow() {
	old := cf.ring
	cf.ring = make([]outcome, 2*len(old))
	for seq := cf.base; seq < cf.next; seq++ {
		*cf.at(seq) = old[seq&uint64(len(old)-1)]
	}
}

// mandatoryToken is set in the token of a mandatory publish, in addition to its sequence number.
const mandatoryToken = 1 << 63

var errQueueDeleted = kernel.NewError(kernel.CodeNotFound, "the queue was deleted while a mandatory message was on its way")

// failureOf returns why a publish must not be confirmed, or nil. A mandatory message that was routed and then reached no
// queue cannot be returned, because its body is gone by then.
func failureOf(token uint64, res kernel.Result) error {
	if res.Unmatched && token&mandatoryToken != 0 {
		return errQueueDeleted
	}
	return res.Err
}

// Completed implements kernel.Completion. Every error becomes a nack: the client must
// assume that the message was not stored.
func (cf *confirms) Completed(token uint64, res kernel.Result) {
	seq := token &^ mandatoryToken
	if err := failureOf(token, res); err != nil {
		cf.ch.c.recordError(clientevent.PublishRefused, err)
		cf.finish(seq, nacked)
		return
	}
	cf.finish(seq, acked)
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
	c.counters.Discards.Add(kernel.DiscardPublishFailed, 1, kernel.DiscardSource{
		Tenant: c.vhost,
		Client: c.nc.RemoteAddr().String(),
		Err:    res.Err,
	})
	switch {
	case kernel.UnavailableOrUnknown(res.Err):
		u.ch.reportAsyncError(exceptionf(wire.ConnectionForced,
			"the leader failed; messages published without confirms may be lost"))
	case !errors.Is(res.Err, kernel.ErrQueueFull):
		u.ch.reportAsyncError(res.Err)
	default:
		c.recordError(clientevent.PublishRefused, res.Err)
	}
}

// Flush implements kernel.Completion.
func (unconfirmed) Flush() {}

func (cf *confirms) finish(seq uint64, o outcome) {
	cf.mu.Lock()
	defer cf.mu.Unlock()
	*cf.at(seq) = o
	if seq == cf.front {
		cf.front++
	} else {
		cf.late = append(cf.late, seq)
	}
}

// Flush implements kernel.Completion and sends the confirms. Each run of equal outcomes from base on becomes one frame
// with multiple set. Outcomes after a pending publish are sent individually, because multiple would confirm the pending
// publish too.
func (cf *confirms) Flush() {
	cf.mu.Lock()
	defer cf.mu.Unlock()

	out := cf.ch.c.out
	out.Lock()
	before := len(out.Buf)
	cf.flushRuns()

	for _, seq := range cf.late {
		if at := cf.at(seq); seq >= cf.base && *at != sent {
			cf.appendConfirm(seq, *at, false)
			*at = sent
		}
	}

	cf.late = cf.late[:0]
	cf.ch.confirmed = cf.base - 1
	out.UnlockAndWake(before)
}

// flushRuns confirms the completed prefix of the window and advances base.
func (cf *confirms) flushRuns() {
	// The loop tracks a run of equal outcomes, from first to last. The initial empty run has the outcome sent, for
	// which appendConfirm appends nothing.
	first := uint64(0)
	last := uint64(0)
	run := sent
	for ; cf.base < cf.next; cf.base++ {
		o := *cf.at(cf.base)
		if o == pending {
			break
		}
		if o != run { // a multiple confirm must not span a confirm that was already sent
			cf.appendConfirm(last, run, last != first)
			first, run = cf.base, o
		}
		last = cf.base
	}
	cf.appendConfirm(last, run, last != first)
	cf.front = max(cf.front, cf.base)
}

// appendConfirm appends the ack or nack for seq. The caller holds cf.mu and the lock of conn.out.
func (cf *confirms) appendConfirm(seq uint64, o outcome, multiple bool) {
	out := cf.ch.c.out
	if cf.closed || !out.Open() {
		return
	}
	switch o {
	case acked:
		cf.ack = wire.BasicAck{DeliveryTag: seq, Multiple: multiple}
		out.Buf = wire.AppendMethod(out.Buf, cf.ch.id, &cf.ack)
	case nacked:
		cf.nack = wire.BasicNack{DeliveryTag: seq, Multiple: multiple}
		out.Buf = wire.AppendMethod(out.Buf, cf.ch.id, &cf.nack)
	}
}

// close suppresses all further confirms.
func (cf *confirms) close() {
	cf.mu.Lock()
	defer cf.mu.Unlock()
	cf.closed = true
}

// resolve records an outcome decided by the reader goroutine. conn.flush sends it.
func (cf *confirms) resolve(seq uint64, o outcome) {
	cf.finish(seq, o)
	if !cf.queued {
		cf.queued = true
		cf.ch.c.pendingConfirms = append(cf.ch.c.pendingConfirms, cf)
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
