package amqp

import (
	"math/rand/v2"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker/packettrace"
	"github.com/trivium-mq/trivium/kernel/rules/account"
	"github.com/trivium-mq/trivium/protocols/amqp/wire"
	"github.com/trivium-mq/trivium/protocols/listener"
)

const (
	// keepBuffer is the largest write buffer kept for reuse.
	keepBuffer = 1 << 20
	// largeMessage is the size from which a message gets a pooled write buffer.
	largeMessage = 8 << 10
	// fullBuffer is the backlog at which consumers get no more credit. If replies alone reach it,
	// the reader stops handling requests.
	fullBuffer = 1 << 20
	// lowMemoryBuffer replaces fullBuffer while Config.OutTotal is exceeded.
	lowMemoryBuffer = 64 << 10
	// accountStep is the granularity at which a connection reports its backlog to the
	// shared budget.
	accountStep = 32 << 10
	// fastWriteTime is the longest write that still counts the client as a fast reader.
	fastWriteTime = time.Second
	// pollTime is the minimum interval between polls of the output budget.
	pollTime = 250 * time.Millisecond
)

// outbox buffers outgoing frames for the writer goroutine. Its mutex also guards the
// state that must match the order of those frames: delivery tags and credit.
type outbox struct {
	mu      sync.Mutex
	buf     []byte        // waiting to be written
	wake    chan struct{} // capacity 1; signalled when buf becomes non-empty
	drained sync.Cond     // broadcast after each write and by end

	tap   packettrace.Tap // for both directions; needs no lock
	watch account.Watch   // needs no lock

	total        *account.Buffer // output budget shared by the tenant's connections
	counted      int             // bytes charged to total
	poll         bool            // the writer polls total
	fastReader   bool            // the client has read large writes quickly
	memoryWanted bool            // a consumer has waited for total since the last poll

	reserved              int           // bytes of total reserved for the next append
	pushed, pushedWriting int           // bytes of deliveries in buf, and in writing
	writing               int           // bytes taken and not yet written
	interval              time.Duration // between heartbeats, 0 = none
	closing               bool          // connection.close has been appended: nothing may follow but close-ok
	ended                 bool          // no more frames are accepted
}

func newOutbox(total *account.Buffer) *outbox {
	out := &outbox{wake: make(chan struct{}, 1), total: total}
	out.drained.L = &out.mu
	return out
}

// unlockAndWake unlocks mu and wakes the writer if the buffer is no longer empty. before is
// len(buf) at the time mu was locked.
func (out *outbox) unlockAndWake(before int) {
	wake := before == 0 && len(out.buf) > 0
	out.account()
	out.mu.Unlock()
	if wake {
		out.wakeWriter()
	}
}

func (out *outbox) wakeWriter() {
	select {
	case out.wake <- struct{}{}:
	default:
	}
}

// send appends one method.
func (out *outbox) send(channel uint16, m wire.Method) {
	out.mu.Lock()
	before := len(out.buf)
	if !out.closing && !out.ended {
		out.buf = wire.AppendMethod(out.buf, channel, m)
	}
	out.unlockAndWake(before)
}

// sendLast appends a final method. Later calls to send are dropped.
func (out *outbox) sendLast(channel uint16, m wire.Method) {
	out.mu.Lock()
	before := len(out.buf)
	if !out.ended {
		out.buf = wire.AppendMethod(out.buf, channel, m)
	}
	out.closing = true
	out.unlockAndWake(before)
}

// backlog returns the number of bytes not yet written to the socket.
func (out *outbox) backlog() int { return len(out.buf) + out.writing }

// account reports the backlog to the shared budget. The caller holds mu.
func (out *outbox) account() {
	if d := out.backlog() + out.reserved - out.counted; d >= accountStep || d <= -accountStep || (d < 0 && out.backlog() == 0) {
		out.total.Add(d)
		out.counted += d
	}
}

// overdraft returns how far the shared budget may be exceeded for a message of n
// bytes. Only an idle fast reader gets an overdraft, so that stalled clients cannot
// block it and the excess stays bounded. The caller holds mu.
func (out *outbox) overdraft(n int) int {
	if out.fastReader && out.backlog() == 0 {
		return max(out.total.Limit()/4, n)
	}
	return 0
}

// replyOverdraft is overdraft for a direct reply, which cannot wait for the budget. Every client
// that keeps up gets it, so that clients which do not read cost others no replies.
func (out *outbox) replyOverdraft(n int) int {
	if out.backlog() < fullBuffer {
		return max(out.total.Limit()/4, n)
	}
	return 0
}

// reserve takes n bytes of the shared budget for the next append and reports whether
// it succeeded. The caller holds mu.
func (out *outbox) reserve(n int) bool { return out.reserveWithin(n, out.overdraft(n)) }

// reserveWithin is reserve with a given overdraft.
func (out *outbox) reserveWithin(n, overdraft int) bool {
	if !out.total.Reserve(n, overdraft) {
		out.watch.Want(out.total)
		return false
	}
	out.reserved += n
	out.counted += n
	return true
}

// grow enlarges the buffer for a large message in one step. The caller holds mu.
func (out *outbox) grow(d *kernel.Delivery, frameMax int) {
	size := d.Record.Size
	if size < largeMessage {
		return
	}
	frames := size/(frameMax-wire.FrameOverhead) + 4
	size += frames*wire.FrameOverhead + d.Record.HeaderCount()*8 + 1024
	switch need := len(out.buf) + size; {
	case need <= cap(out.buf):
	case need > minPooled/2 && need <= maxPooled:
		out.buf = resize(out.buf, need)
	default:
		out.buf = slices.Grow(out.buf, size)
	}
}

// chargeTo moves the connection to another output budget.
func (out *outbox) chargeTo(total *account.Buffer) {
	out.mu.Lock()
	defer out.mu.Unlock()
	out.total.Add(-out.counted)
	out.total = total
	total.Add(out.counted)
}

// full reports whether the backlog has reached its limit.
func (out *outbox) full() bool { return out.fills(out.backlog()) }

func (out *outbox) fills(bytes int) bool {
	return bytes >= fullBuffer || (bytes >= lowMemoryBuffer && out.total.Over())
}

// waitDrained blocks while replies fill the buffer. Deliveries do not count, because credit limits them,
// and a client may be unable to read until it has written a large publish.
func (out *outbox) waitDrained() {
	out.mu.Lock()
	for out.fills(out.backlog()-out.pushed-out.pushedWriting) && !out.ended {
		out.drained.Wait()
	}
	out.mu.Unlock()
}

// setInterval sets the time between heartbeats.
func (out *outbox) setInterval(d time.Duration) {
	out.mu.Lock()
	out.interval = d
	out.mu.Unlock()
	out.wakeWriter() // let the writer see it
}

// end stops the writer after what is buffered has been written.
func (out *outbox) end() {
	out.mu.Lock()
	out.ended = true
	out.drained.Broadcast()
	out.mu.Unlock()
	out.wakeWriter()
}

// take returns the buffered bytes and installs empty as the new buffer.
func (out *outbox) take(empty []byte) (b []byte, interval time.Duration, last bool) {
	out.mu.Lock()
	defer out.mu.Unlock()
	if len(out.buf) > 0 {
		b, out.buf = out.buf, empty[:0]
		out.writing = len(b)
		out.pushed, out.pushedWriting = 0, out.pushed
	}
	return b, out.interval, out.ended
}

// written records that the taken bytes were written. It returns with mu held, so that
// the caller can refill credit atomically.
func (out *outbox) written() {
	out.mu.Lock()
	out.writing, out.pushedWriting = 0, 0
	out.account()
	out.drained.Broadcast()
}

// run is the writer loop. It returns after end or when a write fails. It calls after
// with mu held following each write; after must unlock mu.
func (out *outbox) run(nc net.Conn, after func()) error {
	defer out.discard()
	client := &watchedReader{out: out, nc: nc}
	out.watch.Client = client

	var spare []byte
	timer := time.NewTimer(time.Hour)
	defer timer.Stop()

	silent := time.Duration(0)
	for {
		b, interval, last := out.take(spare)
		if len(b) > 0 {
			silent = 0
			if out.tap.On() {
				traceOutput(&out.tap, b)
			}
			begin := time.Now()
			err := client.write(b)
			fast := len(b) < lowMemoryBuffer || time.Since(begin) < fastWriteTime
			spare = b
			if cap(spare) > keepBuffer {
				recycle(spare)
				spare = nil
			}

			out.written()
			out.fastReader = fast && (out.fastReader || len(b) >= lowMemoryBuffer)
			after()
			if err != nil {
				out.end()
				return err
			}
			if !last {
				continue // more output may have arrived
			}
		}

		if last {
			return nil
		}

		if wait := out.pollIn(interval - silent); wait > 0 {
			if out.idle(timer, wait) {
				silent += wait
			}
			out.mu.Lock()
			after()
			continue
		}

		if out.idle(timer, interval-silent) {
			out.heartbeat()
		}
		silent = 0
	}
}

// pollMemory makes the writer poll the shared budget. The caller holds mu.
func (out *outbox) pollMemory() {
	out.watch.Want(out.total)
	out.memoryWanted = true
	if !out.poll {
		out.poll = true
		out.wakeWriter()
	}
}

// pollIn returns the time until the next poll of the shared budget, or 0 if no
// consumer is waiting or a heartbeat is due first.
func (out *outbox) pollIn(heartbeat time.Duration) time.Duration {
	out.mu.Lock()
	defer out.mu.Unlock()
	wait := pollTime + rand.N(pollTime) // jitter
	if !out.poll || (heartbeat > 0 && heartbeat <= wait) {
		return 0
	}
	return wait
}

// watchedReader is the client to which an outbox writes. It implements account.Receiver.
type watchedReader struct {
	out     *outbox
	nc      net.Conn
	evicted atomic.Bool
}

// write waits for a slow client until the connection is closing or the client is evicted.
func (r *watchedReader) write(b []byte) error {
	r.out.watch.Begin()
	_, err := r.nc.Write(b)
	r.out.watch.End()

	if r.evicted.Load() {
		return account.ErrSlowHolder
	}
	return err
}

// Holds implements account.Receiver.
func (r *watchedReader) Holds() *account.Buffer {
	r.out.mu.Lock()
	defer r.out.mu.Unlock()
	if r.out.counted == 0 {
		return nil
	}
	return r.out.total
}

// Moved implements account.Receiver.
func (r *watchedReader) Moved() int64 { return listener.Traffic{Conn: r.nc}.Total() }

// EvictReader implements account.Receiver.
func (r *watchedReader) EvictReader(error) {
	r.evicted.Store(true)
	r.nc.SetWriteDeadline(time.Unix(1, 0))
}

// discard drops unwritten output.
func (out *outbox) discard() {
	out.mu.Lock()
	out.buf, out.writing = nil, 0
	out.account()
	out.mu.Unlock()
}

// idle waits for output and reports whether limit elapsed first. A limit of 0 or less
// means no timeout.
func (out *outbox) idle(timer *time.Timer, limit time.Duration) bool {
	if limit <= 0 {
		<-out.wake
		return false
	}
	timer.Reset(limit)
	select {
	case <-out.wake:
		return false
	case <-timer.C:
		return true
	}
}

func (out *outbox) heartbeat() {
	out.mu.Lock()
	if len(out.buf) == 0 && !out.closing {
		out.buf = wire.AppendHeartbeat(out.buf)
	}
	out.mu.Unlock()
}
