package kafka

import (
	"context"
	"errors"
	"fmt"
	"net"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trivium-mq/trivium/protocols/listener"
)

// reply is one position in a connection's response order. Its handler completes it
// exactly once, from any goroutine, with send, sendRaw, noResponse or later.
type reply struct {
	correlation  int32
	key, version int16         // of the request
	slots        int64         // see slotsFor
	ready        chan struct{} // closed when one of the fields below is set

	resp kmsg.Response // nil if no response is sent
	raw  []byte        // an encoded frame without its size
	late func(context.Context, *writer) error
	end  bool // close the connection after this reply

	// If access is set and a question about a permission goes unanswered during the request, the connection closes
	// instead, and the client repeats the request. The response would lack topics, groups or offsets without saying so.
	access     authorizer
	unanswered uint32 // before the request
}

func newReply(correlation int32) *reply {
	return &reply{correlation: correlation, ready: make(chan struct{})}
}

// send completes the reply with resp, which the writer encodes.
func (r *reply) send(resp kmsg.Response) {
	r.resp = resp
	close(r.ready)
}

// sendRaw completes the reply with the body of a frame, to which the writer adds only the size.
func (r *reply) sendRaw(b []byte) {
	r.raw = b
	close(r.ready)
}

// noResponse completes the reply without a response. If end is set, the connection is
// closed.
func (r *reply) noResponse(end bool) {
	r.end = end
	close(r.ready)
}

// later makes the writer run fn after all earlier responses are sent.
func (r *reply) later(fn func(context.Context, *writer) error) {
	r.late = fn
	close(r.ready)
}

// Response limits.
const (
	// maxPending is the number of requests per connection that may await a response.
	// Further requests stay in the socket.
	maxPending = 16
	// requestSlots is the number of a connection's pendingSlots that such a request takes.
	requestSlots = 16
	pendingSlots = maxPending * requestSlots
	// commitBytesPerSlot is the size of an OffsetCommit request that takes one slot.
	commitBytesPerSlot = 512
	// flushAt is the number of buffered response bytes that triggers a write.
	flushAt = 64 << 10
	// writeTimeout limits how long a client may read nothing of a response.
	writeTimeout = time.Minute
)

// slotsFor returns the slots that a request takes until its response. A small commit takes fewer than other requests,
// because clients do not batch commits, so only a long pipeline keeps up with a consumer that commits each record.
func slotsFor(h header) int64 {
	if h.key == keyOffsetCommit {
		return min(1+int64(h.frameSize)/commitBytesPerSlot, requestSlots)
	}
	return requestSlots
}

// errClosedByReply is returned when a reply closes the connection.
var errClosedByReply = errors.New("kafka: connection closed by the broker")

// writer sends a connection's responses in request order. It is used by one goroutine.
type writer struct {
	conn    net.Conn
	pending <-chan *reply
	out     []byte
	traced  *conn
	request header // of the current reply, without the client ID
	// responded is called after each reply.
	responded func(*reply)
}

// run sends responses until pending is closed and drained, ctx is done or a write
// fails.
func (w *writer) run(ctx context.Context) error {
	for {
		r, err := w.next(ctx)
		if r == nil || err != nil {
			return err
		}
		w.request = header{key: r.key, version: r.version, correlation: r.correlation}
		if err := w.respond(ctx, r); err != nil {
			return err
		}
		w.responded(r)
	}
}

// next returns the next reply once it is complete, or nil after the last one. It
// flushes buffered responses before it blocks.
func (w *writer) next(ctx context.Context) (*reply, error) {
	var r *reply
	var open bool
	select {
	case r, open = <-w.pending:
	default:
		if err := w.flush(); err != nil {
			return nil, err
		}
		select {
		case r, open = <-w.pending:
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		}
	}
	if !open {
		return nil, w.flush()
	}

	select {
	case <-r.ready:
		return r, nil
	default:
	}

	if err := w.flush(); err != nil {
		return nil, err
	}

	select {
	case <-r.ready:
		return r, nil
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
}

func (w *writer) respond(ctx context.Context, r *reply) error {
	if r.access != nil {
		if err := r.access.UnansweredSince(r.unanswered); err != nil {
			return errors.Join(err, w.flush())
		}
	}

	start := len(w.out)
	switch {
	case r.late != nil:
		if err := w.flush(); err != nil {
			return err
		}
		return r.late(ctx, w)
	case r.raw != nil:
		w.out = append(w.out, 0, 0, 0, 0)
		w.out = append(w.out, r.raw...)
		patchSize(w.out, start, 0)
	case r.resp != nil:
		// ApiVersions response headers never have a tag section (KIP-511).
		w.out = appendHeader(w.out, r.correlation, r.resp.IsFlexible() && r.resp.Key() != keyApiVersions)
		w.out = r.resp.AppendTo(w.out)
		patchSize(w.out, start, 0)
	}

	if w.traced.tap.On() && len(w.out) > start {
		w.traced.traceResponse(w.request, w.out[start:])
	}
	if r.end {
		if err := w.flush(); err != nil {
			return err
		}
		return errClosedByReply
	}
	if len(w.out) >= flushAt {
		return w.flush()
	}
	return nil
}

// respondAfter sends a response after a delay, or as soon as drain is done. Later
// responses wait too.
func (w *writer) respondAfter(ctx context.Context, pause time.Duration, drain context.Context, r *reply) error {
	timer := time.NewTimer(pause)
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-ctx.Done():
		return context.Cause(ctx)
	case <-drain.Done():
	}
	return w.respond(ctx, r)
}

func (w *writer) flush() error {
	if len(w.out) == 0 {
		return nil
	}

	if err := w.send(net.Buffers{w.out}); err != nil {
		return err
	}

	if cap(w.out) > maxRetainedBuffer {
		w.out = nil
	}
	w.out = w.out[:0]
	return nil
}

// write sends bufs with one system call where the socket allows it.
func (w *writer) write(bufs net.Buffers) error {
	if w.traced.tap.On() {
		w.traced.traceResponse(w.request, bufs...)
	}
	return w.send(bufs)
}

func (w *writer) send(bufs net.Buffers) error {
	w.traced.memory.writing.Store(true)
	defer w.traced.memory.writing.Store(false)

	if err := listener.WriteWhileMoving(w.conn, bufs, writeTimeout); err != nil {
		return fmt.Errorf("write response: %w", err)
	}
	return nil
}
