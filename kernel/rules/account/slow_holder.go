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
	// stallLimit applies to the holders of a Charge. Only a few large ones fit a Budget, so a client that moves nothing
	// at all is not given another Patience once others have waited that long.
	stallLimit = 2 * time.Second
)

// Reasons for closing a connection.
var (
	ErrSlowHolder = errors.New(
		"the client moved too little data while others waited 30 s for its memory (vhost limit " + kernel.QuotaMemory + ")")
	ErrWriteTimeout = errors.New("the client has stopped reading")
)

// pace tells whether a connection is slower than a rate.
type pace struct {
	since time.Time
	bytes int64 // moved by then
}

func (p *pace) restart(now time.Time, moved int64) { p.since, p.bytes = now, moved }

// slow reports whether the connection has needed more than Patience for the bytes that rate, in bytes per second,
// moves in that time.
func (p *pace) slow(now time.Time, moved, rate int64) bool {
	if moved-p.bytes >= rate*int64(Patience/time.Second) {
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

// isStarved reports whether there is a series of requests that has lasted for Patience.
func (d *demand) isStarved(now time.Time) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return now.Sub(d.last) <= Patience && d.last.Sub(d.first) >= Patience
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
	charge        atomic.Pointer[Charge] // see BeginCharged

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

// BeginCharged is Begin for a write of memory that c pays for. c may be nil.
func (w *Watch) BeginCharged(c *Charge) {
	w.charge.Store(c)
	w.Begin()
}

// End stops watching. Call it when the write has returned.
func (w *Watch) End() {
	w.mu.Lock()
	defer w.mu.Unlock()

	w.writing = false
	w.timer.Stop()
	if w.charge.Load() != nil {
		w.charge.Store(nil)
	}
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
	if b == nil || (w != nil && w.blocked.Load()) {
		return
	}

	now := time.Now()
	b.demand.note(now)
	if b.node.isFull() {
		b.node.demand.note(now)
	}
}

func (w *Watch) check() {
	now := time.Now()
	stalled := w.measure(now, w.Client.Moved())

	switch {
	case w.Timeout > 0 && stalled >= w.Timeout:
		w.Client.EvictReader(ErrWriteTimeout)
	case w.Slow() && w.Client.Holds().starved(now), (w.Slow() || stalled >= stallLimit) && w.charge.Load().Starves():
		w.Client.EvictReader(ErrSlowHolder)
	}
}

// measure records the client's progress, and returns for how long it has made none.
func (w *Watch) measure(now time.Time, moved int64) (stalled time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.writing {
		return 0
	}

	first := !w.blocked.Swap(true)
	if first {
		w.pace.restart(now, moved)
	}
	if first || moved != w.moved {
		w.moved, w.movedAt = moved, now
	}

	w.slow.Store(w.pace.slow(now, moved, slowRate))
	w.timer.Reset(watchInterval)
	return now.Sub(w.movedAt)
}

// starved reports whether clients have lacked the buffer's memory for Patience: it is nearly full, or it holds a large
// message while the NodeLimit is exceeded.
func (b *Buffer) starved(now time.Time) bool {
	if b == nil {
		return false
	}
	if b.node.isFull() && b.used.Load() > minBuffer && b.node.demand.isStarved(now) {
		return true
	}
	return b.demand.isStarved(now) && b.used.Load() > b.limit()/4*3
}
