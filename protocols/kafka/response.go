package kafka

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trivium-mq/trivium/kernel/rules/account"
)

// reply is one position in a connection's response order. Its handler completes it
// exactly once, from any goroutine, with send, sendRaw, noResponse or later.
type reply struct {
	correlation  int32
	key, version int16         // of the request
	slots        int64         // see slotsFor
	held         int           // bytes; see responseMemory
	ready        chan struct{} // closed when one of the fields below is set

	resp kmsg.Response // nil if no response is sent
	raw  []byte        // an encoded frame
	late func(context.Context, *writer) error
	end  bool // close the connection after this reply

	// postponed is set, and the reply left incomplete, if the request must be handled again when its tenant has room
	// for a large response. It belongs to the reader.
	postponed bool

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

// sendRaw completes the reply with an encoded frame.
func (r *reply) sendRaw(frame []byte) {
	r.raw = frame
	close(r.ready)
}

// frameOf returns a frame with the given body.
func frameOf(body []byte) []byte {
	frame := append(make([]byte, 4, 4+len(body)), body...)
	patchSize(frame, 0, 0)
	return frame
}

// appendResponse appends the frame of a response.
func appendResponse(dst []byte, correlation int32, resp kmsg.Response) []byte {
	start := len(dst)
	// ApiVersions response headers never have a tag section (KIP-511).
	dst = appendHeader(dst, correlation, resp.IsFlexible() && resp.Key() != keyApiVersions)
	frame := resp.AppendTo(dst)
	if frame == nil { // see maxString
		frame = withShortStrings(resp).AppendTo(dst)
	}

	patchSize(frame, start, 0)
	return frame
}

// answer completes r with an encoded frame and charges it, or postpones r. Only the reader may call it.
func (c *conn) answer(r *reply, frame []byte) {
	if len(frame) <= smallResponse || !onlyReads(r.key) {
		c.responses.hold(r, len(frame))
	} else if !c.responses.tryHold(r, cap(frame)) {
		r.postponed = true
		return
	}
	r.sendRaw(frame)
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
	pending <-chan *reply
	out     []byte
	traced  *conn
	request header // of the current reply, without the client ID
	// records pays for the response of a fetch while that is written, and is otherwise nil.
	records *account.Charge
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
		err := r.late(ctx, w)
		w.records = nil
		return err
	case len(r.raw) > flushAt:
		return w.writeFrame(r.raw)
	case r.raw != nil:
		w.out = append(w.out, r.raw...)
	case r.resp != nil:
		w.out = appendResponse(w.out, r.correlation, r.resp)
		if len(w.out)-start > smallResponse && (r.key == keyJoinGroup || r.key == keySyncGroup) {
			w.out = slices.Clone(w.out[:start])
			return w.writeGroupState(r)
		}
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

// writeFrame sends the frame of a reply without copying it. The reply has been charged for it.
func (w *writer) writeFrame(frame []byte) error {
	if err := w.flush(); err != nil {
		return err
	}
	if w.traced.tap.On() {
		w.traced.traceResponse(w.request, frame)
	}
	return w.send(net.Buffers{frame}, 0)
}

// writeGroupState sends a large response to JoinGroup or SyncGroup once its tenant has room for it. Until it is encoded,
// such a response only refers to the memory of its group.
func (w *writer) writeGroupState(r *reply) error {
	if err := w.flush(); err != nil {
		return err
	}

	// A connection whose later replies are in the buffer does not wait, because it might wait for itself.
	memory := &w.traced.responses
	if memory.isFull() {
		if err := memory.awaitRoom(memory.holdsLarge); err != nil {
			return err
		}
	}

	frame := appendResponse(nil, r.correlation, r.resp)
	memory.hold(r, cap(frame))
	return w.writeFrame(frame)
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

	if err := w.send(net.Buffers{w.out}, len(w.out)); err != nil {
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

	size := 0
	for _, b := range bufs {
		size += len(b)
	}
	return w.send(bufs, size)
}

// send writes bufs, and charges their tenant for uncharged bytes meanwhile.
func (w *writer) send(bufs net.Buffers, uncharged int) error {
	w.traced.memory.writing.Store(true)
	defer w.traced.memory.writing.Store(false)

	if err := w.traced.responses.write(bufs, uncharged, w.records); err != nil {
		return fmt.Errorf("write response: %w", err)
	}
	return nil
}
