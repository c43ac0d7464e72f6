package rpc

import (
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/peer"
)

// minRate is the rate in bytes per second below which a request counts as not moving.
const minRate = 16 << 10

// Meter is implemented by the AuthInfo of a connection that knows how much of its output the peer has received.
type Meter interface {
	// Delivered returns the number of bytes that the peer has received. It must not block.
	Delivered() uint64
}

// Watchdog limits the wait for an answer from another node, without failing a large request that is still
// crossing a narrow link. It is safe for concurrent use.
//
// The connection is shared, so its progress may be that of other calls. The wait is therefore extended only
// by as long as the request would take at minRate.
type Watchdog struct {
	timeout time.Duration
	size    func() int
	expire  func()

	mu        sync.Mutex
	timer     *time.Timer
	started   time.Time // zero while stopped
	meter     Meter     // may be nil
	delivered uint64    // the meter's value when the timer was set
}

// StartWatchdog returns a running Watchdog that calls expire once timeout has passed without progress. size
// returns the bytes of the request that is awaited. Both are called from another goroutine, without a lock.
func StartWatchdog(timeout time.Duration, size func() int, expire func()) *Watchdog {
	w := &Watchdog{timeout: timeout, size: size, expire: expire, started: time.Now()}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.timer = time.AfterFunc(timeout, w.check)
	return w
}

// Watch names the stream that carries the requests.
func (w *Watchdog) Watch(stream grpc.ClientStream) {
	var meter Meter
	if p, ok := peer.FromContext(stream.Context()); ok {
		meter, _ = p.AuthInfo.(Meter)
	}

	w.mu.Lock()
	defer w.mu.Unlock()
	w.meter = meter
	w.readMeter()
}

// Reset starts the wait again.
func (w *Watchdog) Reset() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.started = time.Now()
	w.readMeter()
	w.timer.Reset(w.timeout)
}

// Stop ends the wait.
func (w *Watchdog) Stop() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.started = time.Time{}
	w.timer.Stop()
}

// readMeter returns the bytes that were delivered since its last call. The caller holds mu.
func (w *Watchdog) readMeter() uint64 {
	before := w.delivered
	if w.meter != nil {
		w.delivered = w.meter.Delivered()
	}
	return w.delivered - before
}

func (w *Watchdog) check() {
	if w.hasExpired(w.size()) {
		w.expire()
	}
}

// hasExpired reports whether the wait is over. If a request of the given size may still be in transfer, it sets the
// timer again and returns false.
func (w *Watchdog) hasExpired(size int) bool {
	w.mu.Lock()
	defer w.mu.Unlock()

	waited := time.Since(w.started)
	if w.started.IsZero() || waited < w.timeout { // Stop or Reset has overtaken the timer
		return false
	}

	moving := float64(w.readMeter()) >= minRate*w.timeout.Seconds()
	mayBeUnfinished := float64(size) >= minRate*waited.Seconds()
	if moving && mayBeUnfinished {
		w.timer.Reset(w.timeout)
		return false
	}
	return true
}
