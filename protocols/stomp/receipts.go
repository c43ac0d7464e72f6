package stomp

import (
	"errors"
	"slices"
	"strings"
	"sync"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker/clientevent"
	"github.com/trivium-mq/trivium/protocols/flow"
	"github.com/trivium-mq/trivium/protocols/stomp/wire"
)

const (
	// maxPendingBytes limits the memory of a connection's pending receipts. A client that reaches it waits for the disk.
	maxPendingBytes = 512 << 10
	// pendingBytes is the memory of a pending receipt without its ID.
	pendingBytes = 48
)

// receipts turns the outcomes of a connection's publishes into RECEIPT frames. It implements kernel.Completion, and is
// safe for concurrent use. Lock order: mu, then the lock of the Outbox.
//
// In STOMP a receipt covers all earlier frames, so clients ask for one only now and then. Publishes to different queues
// complete in any order, however. Every publish therefore has an entry in pending, and a receipt is sent when its entry
// and all earlier ones are complete. STOMP cannot refuse a single message, so the first failure ends the connection, and
// no receipt follows it.
type receipts struct {
	conn *flow.Conn

	mu      sync.Mutex
	pending []pendingReceipt
	first   uint64      // the token of pending[0]
	bytes   int         // the memory of pending
	failed  *errorFrame // the first failure that has reached the front of pending, or nil
}

type pendingReceipt struct {
	id        string
	requested bool // the frame has asked for a receipt
	confirmed bool // see isConfirmed
	complete  bool
	err       error
}

func appendReceipt(b []byte, id string) []byte {
	return wire.AppendFrame(b, "RECEIPT", "", "receipt-id", id)
}

// add appends the entry for a frame, and returns the token with which to complete it. confirmed is the result of
// isConfirmed.
func (r *receipts) add(f *wire.Frame, confirmed bool) (token uint64) {
	id, requested := f.Lookup("receipt")

	r.mu.Lock()
	defer r.mu.Unlock()
	r.pending = append(r.pending, pendingReceipt{id: strings.Clone(id), requested: requested, confirmed: confirmed})
	r.bytes += pendingBytes + len(id)
	return r.first + uint64(len(r.pending)) - 1
}

// removeLast undoes add, for a publish that the kernel has not accepted.
func (r *receipts) removeLast() {
	r.mu.Lock()
	defer r.mu.Unlock()

	last := len(r.pending) - 1
	r.bytes -= pendingBytes + len(r.pending[last].id)
	r.pending = r.pending[:last]
}

// sendInOrder sends the receipt of f, if f asks for one, once all earlier publishes are stored.
func (r *receipts) sendInOrder(f *wire.Frame) {
	if f.Has("receipt") {
		r.Completed(r.add(f, true), kernel.Result{})
	}
}

func (r *receipts) isFull() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.bytes > maxPendingBytes
}

// failure returns the error that has ended the receipts, or nil.
func (r *receipts) failure() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.failed == nil {
		return nil
	}
	return reportedError{r.failed}
}

// Completed implements kernel.Completion. As in AMQP, only a full queue may drop a message without telling the client,
// and only if the client has not asked for the outcome.
func (r *receipts) Completed(token uint64, res kernel.Result) {
	r.mu.Lock()
	defer r.mu.Unlock()

	p := &r.pending[token-r.first]
	p.complete = true
	if res.Err == nil {
		return
	}

	r.conn.Record(clientevent.PublishRefused, res.Err.Error(), res.Err)
	if !p.confirmed {
		r.conn.CountDiscard(res.Err)
	}
	if p.confirmed || !errors.Is(res.Err, kernel.ErrQueueFull) {
		p.err = res.Err
	}
}

// Flush implements kernel.Completion. It sends the receipts that are due.
func (r *receipts) Flush() {
	r.mu.Lock()
	defer r.mu.Unlock()

	due := 0
	for due < len(r.pending) && r.pending[due].complete {
		r.bytes -= pendingBytes + len(r.pending[due].id)
		due++
	}
	if due == 0 {
		return
	}

	if r.failed == nil {
		r.failed = r.send(r.pending[:due])
		if failed := r.failed; failed != nil {
			r.conn.Gate.AfterOutage(func() { r.conn.Force(failed) })
		}
	}
	r.pending = slices.Delete(r.pending, 0, due)
	r.first += uint64(due)
	if len(r.pending) == 0 && cap(r.pending)*pendingBytes > wire.KeptBuffer {
		r.pending = nil
	}
}

// send sends the receipts of complete entries up to the first failure, which it returns.
func (r *receipts) send(complete []pendingReceipt) *errorFrame {
	out := r.conn.Out
	out.Lock()
	defer out.UnlockAndWake(len(out.Buf))

	for _, p := range complete {
		if p.err != nil {
			failed := asErrorFrame(p.err)
			failed.receipt = p.id
			return failed
		}
		if p.requested && out.Open() {
			out.Buf = appendReceipt(out.Buf, p.id)
		}
	}
	return nil
}
