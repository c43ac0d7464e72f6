package amqp

import (
	"errors"
	"math/rand/v2"
	"net"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker/packettrace"
	"github.com/trivium-mq/trivium/kernel/rules/account"
	"github.com/trivium-mq/trivium/protocols/amqp/wire"
)

const (
	// keepBuffer is the largest write buffer kept for reuse.
	keepBuffer = 1 << 20
	// largeMessage is the size from which a message gets a pooled write buffer.
	largeMessage = 8 << 10
	// fullBuffer is the backlog at which consumers get no more credit and the reader stops
	// handling requests.
	fullBuffer = 1 << 20
	// lowMemoryBuffer replaces fullBuffer while Config.OutTotal is exceeded.
	lowMemoryBuffer = 64 << 10
	// accountStep is the granularity at which a connection reports its backlog to the
	// shared budget.
	accountStep = 32 << 10
	// While Config.OutTotal is exceeded, a client must read stallBytes per stallTime or be
	// disconnected. This guarantees that memory is eventually freed.
	stallTime  = 15 * time.Second
	stallBytes = 128 << 10
	// fastWriteTime is the longest write that still counts the client as a fast reader.
	fastWriteTime = time.Second
	// pollTime is the minimum interval between polls of the output budget.
	pollTime = 250 * time.Millisecond
)

var errStalled = errors.New("client stopped reading while the output budget is exhausted")

// outbox buffers outgoing frames for the writer goroutine. Its mutex also guards the
// state that must match the order of those frames: delivery tags and credit.
type outbox struct {
	mu      sync.Mutex
	buf     []byte        // waiting to be written
	wake    chan struct{} // capacity 1; signalled when buf becomes non-empty
	drained sync.Cond     // broadcast after each write and by end

	tap packettrace.Tap // for both directions; needs no lock

	total         *account.Buffer // output budget shared by the tenant's connections
	counted       int             // bytes charged to total
	finalDeadline bool            // the write deadline must not be extended
	poll          bool            // the writer polls total
	fastReader    bool            // the client has read large writes quickly
	memoryWanted  bool            // a consumer has waited for total since the last poll

	reserved int           // bytes of total reserved for the next append
	writing  int           // bytes taken and not yet written
	interval time.Duration // between heartbeats, 0 = none
	closing  bool          // connection.close has been appended: nothing may follow but close-ok
	ended    bool          // no more frames are accepted
}

func newOutbox(total *account.Buffer) *outbox {
	o := &outbox{wake: make(chan struct{}, 1), total: total}
	o.drained.L = &o.mu
	return o
}

// done unlocks mu and wakes the writer if the buffer is no longer empty. before is
// len(buf) at the time mu was locked.
func (o *outbox) done(before int) {
	wake := before == 0 && len(o.buf) > 0
	o.account()
	o.mu.Unlock()
	if wake {
		o.wakeWriter()
	}
}

func (o *outbox) wakeWriter() {
	select {
	case o.wake <- struct{}{}:
	default:
	}
}

// send appends one method.
func (o *outbox) send(channel uint16, m wire.Method) {
	o.mu.Lock()
	before := len(o.buf)
	if !o.closing && !o.ended {
		o.buf = wire.AppendMethod(o.buf, channel, m)
	}
	o.done(before)
}

// sendLast appends a final method. Later calls to send are dropped.
func (o *outbox) sendLast(channel uint16, m wire.Method) {
	o.mu.Lock()
	before := len(o.buf)
	if !o.ended {
		o.buf = wire.AppendMethod(o.buf, channel, m)
	}
	o.closing = true
	o.done(before)
}

// backlog returns the number of bytes not yet written to the socket.
func (o *outbox) backlog() int { return len(o.buf) + o.writing }

// account reports the backlog to the shared budget. The caller holds mu.
func (o *outbox) account() {
	if d := o.backlog() + o.reserved - o.counted; d >= accountStep || d <= -accountStep || d < 0 && o.backlog() == 0 {
		o.total.Add(d)
		o.counted += d
	}
}

// overdraft returns how far the shared budget may be exceeded for a message of n
// bytes. Only an idle fast reader gets an overdraft, so that stalled clients cannot
// block it and the excess stays bounded. The caller holds mu.
func (o *outbox) overdraft(n int) int {
	if o.fastReader && o.backlog() == 0 {
		return max(o.total.Limit()/4, n)
	}
	return 0
}

// replyOverdraft is overdraft for a direct reply, which cannot wait for the budget. Every client
// that keeps up gets it, so that clients which do not read cost others no replies.
func (o *outbox) replyOverdraft(n int) int {
	if o.backlog() < fullBuffer {
		return max(o.total.Limit()/4, n)
	}
	return 0
}

// reserve takes n bytes of the shared budget for the next append and reports whether
// it succeeded. The caller holds mu.
func (o *outbox) reserve(n int) bool { return o.reserveWithin(n, o.overdraft(n)) }

// reserveWithin is reserve with a given overdraft.
func (o *outbox) reserveWithin(n, overdraft int) bool {
	if !o.total.Reserve(n, overdraft) {
		return false
	}
	o.reserved += n
	o.counted += n
	return true
}

// grow enlarges the buffer for a large message in one step. The caller holds mu.
func (o *outbox) grow(d *kernel.Delivery, frameMax int) {
	size := d.Record.Size
	if size < largeMessage {
		return
	}
	frames := size/(frameMax-wire.FrameOverhead) + 4
	size += frames*wire.FrameOverhead + d.Record.HeaderCount()*8 + 1024
	switch need := len(o.buf) + size; {
	case need <= cap(o.buf):
	case need > minPooled/2 && need <= maxPooled:
		o.buf = resize(o.buf, need)
	default:
		o.buf = slices.Grow(o.buf, size)
	}
}

// chargeTo moves the connection to another output budget.
func (o *outbox) chargeTo(total *account.Buffer) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.total.Add(-o.counted)
	o.total = total
	total.Add(o.counted)
}

// isOver reports whether the output budget is used up. The caller does not hold mu.
func (o *outbox) isOver() bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.total.Over()
}

// full reports whether the backlog has reached its limit.
func (o *outbox) full() bool {
	return o.backlog() >= fullBuffer || o.backlog() >= lowMemoryBuffer && o.total.Over()
}

// waitDrained blocks while the buffer is full.
func (o *outbox) waitDrained() {
	o.mu.Lock()
	for o.full() && !o.ended {
		o.drained.Wait()
	}
	o.mu.Unlock()
}

// setInterval sets the time between heartbeats.
func (o *outbox) setInterval(d time.Duration) {
	o.mu.Lock()
	o.interval = d
	o.mu.Unlock()
	o.wakeWriter() // let the writer see it
}

// end stops the writer after what is buffered has been written.
func (o *outbox) end() {
	o.mu.Lock()
	o.ended = true
	o.drained.Broadcast()
	o.mu.Unlock()
	o.wakeWriter()
}

// take returns the buffered bytes and installs empty as the new buffer.
func (o *outbox) take(empty []byte) (b []byte, interval time.Duration, last bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if len(o.buf) > 0 {
		b, o.buf = o.buf, empty[:0]
		o.writing = len(b)
	}
	return b, o.interval, o.ended
}

// written records that the taken bytes were written. It returns with mu held, so that
// the caller can refill credit atomically.
func (o *outbox) written() {
	o.mu.Lock()
	o.writing = 0
	o.account()
	o.drained.Broadcast()
}

// run is the writer loop. It returns after end or when a write fails. It calls after
// with mu held following each write; after must unlock mu.
func (o *outbox) run(nc net.Conn, after func()) error {
	defer o.discard()
	var spare []byte
	timer := time.NewTimer(time.Hour)
	defer timer.Stop()
	silent := time.Duration(0)
	for {
		b, interval, last := o.take(spare)
		if len(b) > 0 {
			silent = 0
			if o.tap.On() {
				traceOutput(&o.tap, b)
			}
			begin := time.Now()
			err := o.write(nc, b)
			fast := len(b) < lowMemoryBuffer || time.Since(begin) < fastWriteTime
			spare = b
			if cap(spare) > keepBuffer {
				recycle(spare)
				spare = nil
			}
			o.written()
			o.fastReader = fast && (o.fastReader || len(b) >= lowMemoryBuffer)
			after()
			if err != nil {
				o.end()
				return err
			}
			if !last {
				continue // more output may have arrived
			}
		}
		if last {
			return nil
		}
		if wait := o.pollIn(interval - silent); wait > 0 {
			if o.idle(timer, wait) {
				silent += wait
			}
			o.mu.Lock()
			after()
			continue
		}
		if o.idle(timer, interval-silent) {
			o.heartbeat()
		}
		silent = 0
	}
}

// pollMemory makes the writer poll the shared budget. The caller holds mu.
func (o *outbox) pollMemory() {
	o.memoryWanted = true
	if !o.poll {
		o.poll = true
		o.wakeWriter()
	}
}

// pollIn returns the time until the next poll of the shared budget, or 0 if no
// consumer is waiting or a heartbeat is due first.
func (o *outbox) pollIn(heartbeat time.Duration) time.Duration {
	o.mu.Lock()
	defer o.mu.Unlock()
	wait := pollTime + rand.N(pollTime) // jitter
	if !o.poll || heartbeat > 0 && heartbeat <= wait {
		return 0
	}
	return wait
}

// write writes b. It waits indefinitely for a slow client unless the connection is
// closing or the client stalls while memory is low.
func (o *outbox) write(nc net.Conn, b []byte) error {
	for {
		o.mu.Lock()
		if !o.finalDeadline {
			nc.SetWriteDeadline(time.Now().Add(stallTime))
		}
		o.mu.Unlock()
		n, err := nc.Write(b)
		if err == nil {
			return nil
		}
		o.mu.Lock()
		final := o.finalDeadline
		o.mu.Unlock()
		if final || !errors.Is(err, os.ErrDeadlineExceeded) {
			return err
		}
		b = b[n:]
		if n < stallBytes && o.isOver() {
			return errStalled
		}
	}
}

// setFinalDeadline gives the client closeTimeout to read the remaining output.
func (o *outbox) setFinalDeadline(nc net.Conn) {
	o.mu.Lock()
	o.finalDeadline = true
	nc.SetWriteDeadline(time.Now().Add(closeTimeout))
	o.mu.Unlock()
}

// discard drops unwritten output.
func (o *outbox) discard() {
	o.mu.Lock()
	o.buf, o.writing = nil, 0
	o.account()
	o.mu.Unlock()
}

// idle waits for output and reports whether limit elapsed first. A limit of 0 or less
// means no timeout.
func (o *outbox) idle(timer *time.Timer, limit time.Duration) bool {
	if limit <= 0 {
		<-o.wake
		return false
	}
	timer.Reset(limit)
	select {
	case <-o.wake:
		return false
	case <-timer.C:
		return true
	}
}

func (o *outbox) heartbeat() {
	o.mu.Lock()
	if len(o.buf) == 0 && !o.closing {
		o.buf = wire.AppendHeartbeat(o.buf)
	}
	o.mu.Unlock()
}
