package account

import (
	"container/list"
	"sync"
	"time"
)

// If the network is faster than the disk, readers fill the whole Input with complete messages that only wait for the
// log. Those messages could just as well wait in their sockets. A Backlog therefore counts the complete large messages
// of a tenant, and no connection begins to read another one while there are too many.
//
// These invariants hold:
//
//   - Incomplete messages do not count, so a slow sender delays nobody.
//   - A message counts for at most backlogPatience, so one that waits for a leader or a full queue does not stop
//     the messages for other destinations.
//   - Waiters go in the order of their arrival, one for each message that leaves. While there is room, a timer
//     lets more go, twice as many each time, because those before them may be slow senders.
const (
	// LargeMessage is the size in bytes beyond which a message is subject to the Backlog.
	LargeMessage = 64 << 10

	maxBacklog      = 8 << 20
	backlogPatience = time.Second
	releaseInterval = 10 * time.Millisecond
)

// Backlog counts the complete large messages of a tenant that the log has not taken yet. It is safe for concurrent use.
type Backlog struct {
	mu        sync.Mutex
	bytes     int
	waiters   list.List // chan struct{}, oldest first
	burst     int       // how many waiters the timer lets go next
	releasing bool      // a timer will call releaseBurst
}

// Add counts a complete message until the caller calls remove.
func (b *Backlog) Add(size int) (remove func()) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.bytes += size

	expiry := time.AfterFunc(backlogPatience, func() { b.subtract(size) })
	return func() {
		if expiry.Stop() {
			b.subtract(size)
		}
	}
}

func (b *Backlog) subtract(size int) {
	b.mu.Lock()
	defer b.mu.Unlock()

	b.bytes -= size
	if b.bytes <= maxBacklog {
		b.release(1)
	}
}

// Turn returns a channel that is closed when the caller may read a large message, or nil if it may now. A caller
// that stops waiting needs to do nothing.
func (b *Backlog) Turn() <-chan struct{} {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.bytes <= maxBacklog && b.waiters.Len() == 0 {
		return nil
	}

	turn := make(chan struct{})
	b.waiters.PushBack(turn)
	if !b.releasing {
		b.releasing = true
		b.burst = 1
		time.AfterFunc(releaseInterval, b.releaseBurst)
	}
	return turn
}

func (b *Backlog) releaseBurst() {
	b.mu.Lock()
	defer b.mu.Unlock()

	switch {
	case b.bytes > maxBacklog:
		b.burst = 1
	case b.bytes > maxBacklog/2: // the log has enough to do
		b.release(1)
	default:
		b.release(b.burst)
		b.burst = min(2*b.burst, b.waiters.Len()+1)
	}

	b.releasing = b.waiters.Len() > 0
	if b.releasing {
		time.AfterFunc(releaseInterval, b.releaseBurst)
	}
}

// release lets up to n waiters go. The caller holds mu.
func (b *Backlog) release(n int) {
	for ; n > 0 && b.waiters.Len() > 0; n-- {
		close(b.waiters.Remove(b.waiters.Front()).(chan struct{}))
	}
}
