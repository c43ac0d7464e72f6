package session

import (
	"bytes"
	"encoding/binary"
	"math"
	"sync"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/storage/kv"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

// maxSleep limits the wait for due work, because the wall clock may be set forward meanwhile.
const maxSleep = 10 * time.Second

// due is a session's entry in one of the two stored indexes of due work, which are sorted by time. The entry is derived
// from the session's record, and is written in the same commits.
type due struct {
	at int64 // Unix milliseconds; 0 if there is no work
	// publishes is set if a will or a presence event is due. Those have their own index, so that
	// they do not wait for the removal of other sessions.
	publishes bool
}

// nextWork returns when the passage of time next affects the session.
func (r *record) nextWork() due {
	d := due{publishes: len(r.Outbox) > 0 || r.WillAt != 0}
	times := []int64{r.RetryAt, r.WillAt, r.ExpiresAt}
	if r.Ended {
		times = times[:1]
	}
	for _, at := range times {
		if at != 0 && (d.at == 0 || at < d.at) {
			d.at = at
		}
	}
	return d
}

func (d due) key(n name) []byte {
	prefix := expiryPrefix
	if d.publishes {
		prefix = willPrefix
	}
	key := make([]byte, 0, len(prefix)+9+len(n.tenant)+len(n.clientID))
	return n.append(binary.BigEndian.AppendUint64(append(key, prefix...), uint64(d.at)))
}

// position is a place in an index of due work.
type position struct {
	at   int64
	name []byte // nil precedes all sessions
}

// dueIndex tracks how far the sweeper has read one index of due work. It is safe for concurrent use.
type dueIndex struct {
	prefix string
	wake   chan struct{} // capacity 1

	mu sync.Mutex
	// next precedes all work that is still to be started. Reads begin there, which also skips the
	// deleted keys that the store has not compacted yet.
	next position
}

func newDueIndex(prefix string) *dueIndex {
	return &dueIndex{prefix: prefix, wake: make(chan struct{}, 1)}
}

// now returns the time up to which the work of the index is due.
func (x *dueIndex) now(m *manager) int64 {
	now := m.cfg.Now().UnixMilli()
	if x.prefix == expiryPrefix {
		return kernel.ExpiryTime(now)
	}
	return now
}

// rewind makes the next read begin at p or earlier.
func (x *dueIndex) rewind(p position) {
	x.mu.Lock()
	defer x.mu.Unlock()
	if p.at < x.next.at || (p.at == x.next.at && bytes.Compare(p.name, x.next.name) < 0) {
		x.next = p
		wakeup.Signal(x.wake)
	}
}

// await waits until work may be due and returns where to read it. The caller must rewind to the
// first entry that it does not handle. ok is false if the term has ended.
func (x *dueIndex) await(m *manager) (p position, ok bool) {
	for m.ctx.Err() == nil {
		now := x.now(m)
		x.mu.Lock()
		p = x.next
		if p.at <= now {
			x.next = position{at: math.MaxInt64}
			x.mu.Unlock()
			return p, true
		}
		x.mu.Unlock()

		sleep := maxSleep
		if !kernel.ClockAgreed() {
			sleep = retryPause
		}
		select {
		case <-x.wake:
		case <-time.After(time.Duration(min(p.at-now, sleep.Milliseconds())) * time.Millisecond):
		case <-m.ctx.Done():
		}
	}
	return p, false
}

// read returns a batch of the sessions from p on whose work is due.
func (x *dueIndex) read(m *manager, p position) (names []name, err error) {
	now := x.now(m)
	from := append(binary.BigEndian.AppendUint64([]byte(x.prefix), uint64(p.at)), p.name...)
	err = m.store.IterateFrom([]byte(x.prefix), from, func(key, _ []byte) error {
		key = key[len(x.prefix):]
		at := int64(binary.BigEndian.Uint64(key))
		if at > now || len(names) == sweepBatch {
			x.rewind(position{at, bytes.Clone(key[8:])})
			return kv.ErrStop
		}
		names = append(names, parseName(key[8:]))
		return nil
	})
	return names, err
}
