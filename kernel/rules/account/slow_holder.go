package account

import (
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trivium-mq/trivium/kernel"
)

// A connection that holds memory is closed only if others have waited for that memory for Patience, and
// it has moved less than slowRate in that time. Any faster client is waited for.
const (
	Patience = 30 * time.Second
	slowRate = 1000 // bytes per second
)

// Reasons for closing a connection.
var (
	ErrSlowHolder = errors.New(
		"the client moved less than 1 kB/s while others waited 30 s for its memory (vhost limit " + kernel.QuotaMemory + ")")
	ErrWriteTimeout = errors.New("the client has stopped reading")
)

// pace tells whether a connection is slower than slowRate.
type pace struct {
	since time.Time
	bytes int64 // moved by then
}

func (p *pace) restart(now time.Time, moved int64) { p.since, p.bytes = now, moved }

// slow reports whether the connection has needed more than Patience for the bytes that slowRate moves
// in that time.
func (p *pace) slow(now time.Time, moved int64) bool {
	if moved-p.bytes >= slowRate*int64(Patience/time.Second) {
		p.restart(now, moved)
	}
	return now.Sub(p.since) >= Patience
}

// demand records the requests for memory of clients that poll for it. It is safe for concurrent use.
type demand struct {
	mu          sync.Mutex
	first, last time.Time // of a series of requests with no gap longer than Patience
}

func (d *demand) note(now time.Time) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if now.Sub(d.last) > Patience {
		d.first = now
	}
	d.last = now
}

// state reports whether there is a series of requests, and whether it has lasted for Patience.
func (d *demand) state(now time.Time) (wanted, starved bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	wanted = now.Sub(d.last) <= Patience
	return wanted, wanted && d.last.Sub(d.first) >= Patience
}

// Receiver is the connection of a Watch. Its methods are called from another goroutine, and must not
// block.
type Receiver interface {
	// Holds returns the Buffer that the connection's unsent output is charged to, or nil if it has none.
	Holds() *Buffer
	// Moved returns the total bytes that the client has read and sent.
	Moved() int64
	// EvictReader closes the connection for ErrSlowHolder or ErrWriteTimeout.
	EvictReader(reason error)
}

// watchInterval is how often a write that has not finished is examined.
const watchInterval = time.Second

// Watch applies the rule of Patience to the writes of one connection. It takes the place of a write
// deadline, which would measure the size of a write and not the client's progress. It is safe for
// concurrent use, and must not be copied.
type Watch struct {
	// Client is required.
	Client Receiver
	// Timeout, if positive, also evicts a client that moves nothing for that long.
	Timeout time.Duration

	blocked, slow atomic.Bool

	mu      sync.Mutex
	timer   *time.Timer
	writing bool
	pace    pace
	moved   int64
	movedAt time.Time
}

// Begin starts to watch a write.
func (w *Watch) Begin() {
	w.mu.Lock()
	defer w.mu.Unlock()

	w.writing = true
	if w.timer == nil {
		w.timer = time.AfterFunc(watchInterval, w.check)
	} else {
		w.timer.Reset(watchInterval)
	}
}

// End stops watching. Call it when the write has returned.
func (w *Watch) End() {
	w.mu.Lock()
	defer w.mu.Unlock()

	w.writing = false
	w.timer.Stop()
	if w.blocked.Load() {
		w.blocked.Store(false)
		w.slow.Store(false)
	}
}

// Slow reports whether the current write has been slower than 1 kB/s for Patience.
func (w *Watch) Slow() bool { return w.slow.Load() }

// Want records that the connection is waiting for memory of b. The request is ignored while the connection's own write
// is blocked, because it could not use the memory. w may be nil if the connection is not writing.
func (w *Watch) Want(b *Buffer) {
	if b != nil && (w == nil || !w.blocked.Load()) {
		b.demand.note(time.Now())
	}
}

func (w *Watch) check() {
	now := time.Now()
	timedOut := w.measure(now, w.Client.Moved())

	switch {
	case timedOut:
		w.Client.EvictReader(ErrWriteTimeout)
	case w.Slow() && w.Client.Holds().starved(now):
		w.Client.EvictReader(ErrSlowHolder)
	}
}

// measure records the client's progress, and reports whether Timeout has passed without any.
func (w *Watch) measure(now time.Time, moved int64) (timedOut bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.writing {
		return false
	}

	first := !w.blocked.Swap(true)
	if first {
		w.pace.restart(now, moved)
	}
	if first || moved != w.moved {
		w.moved, w.movedAt = moved, now
	}

	w.slow.Store(w.pace.slow(now, moved))
	w.timer.Reset(watchInterval)
	return w.Timeout > 0 && now.Sub(w.movedAt) >= w.Timeout
}

// starved reports whether the buffer is nearly full, and clients have lacked its memory for Patience.
func (b *Buffer) starved(now time.Time) bool {
	if b == nil {
		return false
	}
	_, starved := b.demand.state(now)
	return starved && b.used.Load() > b.limit()/4*3
}
