package kernel

import (
	"slices"

	"github.com/trivium-mq/trivium/storage/invariants"
)

// Burst is a run of publishes that have arrived together, usually in one read from a socket. Starting a commit, waking a
// subscriber's writer, sending confirms and counting each cost more than a small publish. Whoever would do such work for a
// publish of a burst defers it, and does it once when the burst ends.
//
// A burst belongs to the goroutine that publishes. That goroutine must call End before it waits for anything, because the
// deferred work is what lets the earlier messages arrive. Builds that check invariants verify that. End is cheap if nothing
// is deferred, and the burst can be used again after it.
//
// The zero value is ready to use. A nil *Burst stands for a publish that has arrived alone, for which nothing is deferred.
type Burst struct {
	deferred []Deferrer
	once     []Deferrer // see DeferOnce
	noWait   invariants.NoWait
}

// Deferrer has deferred work until the end of a Burst.
type Deferrer interface {
	// BurstEnded does the work, on the burst's goroutine. It must neither block nor use the burst.
	BurstEnded(b *Burst)
}

// For returns the burst of a publish, or nil if that publish is alone. more says that further input has already arrived.
func (b *Burst) For(more bool) *Burst {
	if more || b.isOpen() {
		return b
	}
	return nil
}

func (b *Burst) isOpen() bool { return len(b.deferred)+len(b.once) > 0 }

// Defer makes End call d. The caller remembers that it has done so, because each call of Defer causes one call of d.
func (b *Burst) Defer(d Deferrer) {
	b.open()
	b.deferred = append(b.deferred, d)
}

// DeferOnce makes End call d once, however often d is passed. It searches a list, so it is for the few data groups that
// a burst can reach. They are called before the others, so that their disks begin to work first.
func (b *Burst) DeferOnce(d Deferrer) {
	if !slices.Contains(b.once, d) {
		b.open()
		b.once = append(b.once, d)
	}
}

func (b *Burst) open() {
	if invariants.Enabled && !b.isOpen() {
		b.noWait.Begin("a burst of publishes")
	}
}

// End does the deferred work. b may be nil.
func (b *Burst) End() {
	if b != nil && b.isOpen() {
		b.end()
	}
}

func (b *Burst) end() {
	b.noWait.End()
	b.once = b.call(b.once)
	b.deferred = b.call(b.deferred)
}

// call calls the members of list, and returns it empty.
func (b *Burst) call(list []Deferrer) []Deferrer {
	for _, d := range list {
		d.BurstEnded(b)
	}
	clear(list)
	return list[:0]
}
