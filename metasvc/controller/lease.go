package controller

import (
	"context"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/kernelpb"
)

// forever is the expiry of the lease of the catalog's only voter, which no other node can replace.
const forever time.Duration = math.MaxInt64

// lease is this process's lease.
type lease struct {
	origin time.Time
	until  atomic.Int64 // expiry as the time since origin

	mu       sync.Mutex // held while the watchers run
	timer    *time.Timer
	reported bool // the watchers' last value
	watchers []func(bool)
	regained atomic.Pointer[chan struct{}] // closed and replaced when reported becomes true
}

func (l *lease) init() {
	l.origin = time.Now()
	l.regained.Store(new(make(chan struct{})))
	l.timer = time.AfterFunc(forever, l.report)
}

func (l *lease) now() time.Duration { return time.Since(l.origin) }

// held reads the clock, because the timer is late after the process was paused.
func (l *lease) held() bool {
	until := time.Duration(l.until.Load())
	return until == forever || l.now() < until
}

func (l *lease) set(until time.Duration) {
	l.until.Store(int64(until))
	l.report()
}

// report tells the watchers about a change, and schedules the report of the expiry.
func (l *lease) report() {
	l.mu.Lock()
	defer l.mu.Unlock()
	left := time.Duration(l.until.Load()) - l.now()
	held := left > 0
	l.timer.Stop()
	if held {
		l.timer.Reset(left)
	}
	if held == l.reported {
		return
	}
	l.reported = held
	for _, fn := range l.watchers {
		fn(held)
	}
	if held {
		close(*l.regained.Swap(new(make(chan struct{}))))
	}
}

// HasLease reports whether this process has a lease, and so whether State has every completed
// change. It does not block.
func (c *Client) HasLease() bool { return c.lease.held() }

// AwaitLease waits until this process has a lease. The error is CodeUnavailable.
func (c *Client) AwaitLease(ctx context.Context) error {
	for {
		regained := *c.lease.regained.Load()
		if c.HasLease() {
			return nil
		}
		select {
		case <-regained:
		case <-time.After(c.cfg.Lease / renewalsPerLease): // a brief lapse may not be reported
		case <-ctx.Done():
			return kernel.Errorf(kernel.CodeUnavailable, "", "", "this node cannot reach a majority of the cluster")
		}
	}
}

// OnLease calls fn with the current state of the lease, and then sequentially whenever the lease
// is lost or regained. fn must not block or call OnLease.
func (c *Client) OnLease(fn func(held bool)) {
	c.lease.mu.Lock()
	defer c.lease.mu.Unlock()
	c.lease.watchers = append(c.lease.watchers, fn)
	fn(c.lease.reported)
}

// Leased returns the processes that may hold a lease, including this one, in order.
func (c *Client) Leased(ctx context.Context) ([]kernel.ProcessID, error) {
	resp, err := c.remote.Leased(ctx, &kernelpb.Empty{})
	if err != nil {
		return nil, err
	}
	ids := make([]kernel.ProcessID, len(resp.Processes))
	for i, id := range resp.Processes {
		ids[i] = kernel.ProcessID(id)
	}
	return ids, nil
}
