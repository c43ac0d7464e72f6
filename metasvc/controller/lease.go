package controller

import (
	"context"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/storage/raftgroup"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

// forever is the expiry of the lease of the catalog's only voter, which no other node can replace.
const forever time.Duration = math.MaxInt64

// driftDivisor shortens a lease for its holder, whose clock may be slower than the controller's.
const driftDivisor = 20

// lease is this process's lease. Its times are durations since origin.
type lease struct {
	cfg    *Config
	origin time.Time
	until  atomic.Int64 // expiry
	outage atomic.Int64 // when the node becomes unavailable, unless the lease is renewed

	catchUps catchUps

	changed kernel.Notifier // the lease was regained, a catch-up is done, or the node has become unavailable
	wanted  chan struct{}   // a caller waits for the lease
	low     *time.Timer     // fires when half of the lease is left

	mu       sync.Mutex // held for writes, and while the watchers run
	timer    *time.Timer
	reported bool // the watchers' last value
	watchers []func(bool)
}

func (l *lease) init(cfg *Config) {
	l.cfg = cfg
	l.origin = time.Now()
	l.wanted = make(chan struct{}, 1)
	l.low = time.NewTimer(forever)
	l.timer = time.AfterFunc(forever, func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.report()
	})
}

func (l *lease) now() time.Duration { return time.Since(l.origin) }

// sole reports whether this node is the catalog's leader and only voter.
func (l *lease) sole() bool { return l.cfg.Catalog.Raft().Lease() == raftgroup.Forever }

// held reports whether the lease is valid. It reads the clock, because timers are late after the process was paused.
func (l *lease) held() bool {
	until := time.Duration(l.until.Load())
	if until == forever {
		return l.sole()
	}
	return l.now() < until
}

func (l *lease) available() bool { return l.now() < time.Duration(l.outage.Load()) }

// extend gives process id a lease, unless it is fenced or has ended. The replica must have applied every change that
// was committed before start. The catalog's only voter passes forever as start.
func (l *lease) extend(id kernel.ProcessID, start time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()

	length := l.cfg.ownLease()
	until, outage := forever, forever
	if start != forever {
		until = start + length - length/driftDivisor
		outage = start + l.cfg.outage()
	}
	if l.cfg.Catalog.State().LeaseLost(id) || until <= time.Duration(l.until.Load()) {
		return
	}

	l.until.Store(int64(until))
	l.outage.Store(int64(outage))
	l.low.Reset(until - l.now() - length/2)
	l.report()
	l.changed.Broadcast()
}

// drop gives up the lease. The node stays available for at most the given time.
func (l *lease) drop(available time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.until.Store(0)
	l.outage.Store(min(l.outage.Load(), int64(l.now()+available)))
	l.report()
}

// report tells the watchers about a change, and schedules the next report. The caller holds mu.
func (l *lease) report() {
	left := time.Duration(l.outage.Load()) - l.now()
	available := left > 0
	l.timer.Stop()
	if available {
		l.timer.Reset(left)
	}
	if available == l.reported {
		return
	}

	l.reported = available
	for _, fn := range l.watchers {
		fn(available)
	}
	l.changed.Broadcast()
}

// await waits for the lease, or for a catch-up that begins later, until stop is closed. With brief it
// also gives up once the node is unavailable.
func (l *lease) await(stop <-chan struct{}, brief bool) bool {
	for round := l.catchUps.begun.Load(); !l.held(); {
		changed := l.changed.Wait()
		if l.held() || l.catchUps.done.Load() > round {
			break
		}
		if brief && !l.available() {
			return false
		}

		if l.until.Load() == int64(forever) || l.catchUps.needed.Load() { // forever: another voter has joined
			wakeup.Signal(l.wanted)
		}
		select {
		case <-changed:
		case <-stop:
			return false
		}
	}
	return true
}

// HasLease reports whether this process has a lease, and so whether State has every completed
// change. It does not block. A healthy node can lack a lease for a moment, so a request must not
// fail because of it; see AwaitRenewal.
func (c *Client) HasLease() bool { return c.lease.held() }

// Available reports whether this process has a lease or has had one within the last few seconds.
// It does not block.
func (c *Client) Available() bool { return c.lease.available() }

// AwaitRenewal waits as AwaitLease does, and reports whether it succeeded. It gives up when the node becomes
// unavailable or stop is closed.
func (c *Client) AwaitRenewal(stop <-chan struct{}) bool { return c.lease.await(stop, true) }

// AwaitLease waits until State has every change that was complete before the call. That takes a
// lease or, on a node with a slow disk, a call to the controller. The error is CodeUnavailable.
func (c *Client) AwaitLease(ctx context.Context) error {
	if !c.lease.await(ctx.Done(), false) {
		return kernel.NewError(kernel.CodeUnavailable, "this node cannot reach a majority of the cluster")
	}
	return nil
}

// OnAvailable calls fn with the result of Available, and then sequentially whenever it changes.
// fn must not block or call OnAvailable.
func (c *Client) OnAvailable(fn func(available bool)) {
	c.lease.mu.Lock()
	defer c.lease.mu.Unlock()
	c.lease.watchers = append(c.lease.watchers, fn)
	fn(c.lease.reported)
}
