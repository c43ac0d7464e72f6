package controller

import (
	"context"
	"sync"
)

// lockSet holds the locks of a command by the hash of their key. true is exclusive. A hash
// collision only causes a needless retry.
type lockSet map[uint64]bool

// lockQueue grants lock sets in order of arrival. A set joins the queues of all its keys at once,
// which rules out deadlocks. The zero value is ready to use.
type lockQueue struct {
	mu   sync.Mutex
	last map[uint64]*lockTurn
}

// lockTurn is one exclusive request for a key, or consecutive shared ones.
type lockTurn struct {
	key       uint64
	exclusive bool
	holders   int
	previous  <-chan struct{} // done of the preceding turn, or nil
	done      chan struct{}
}

// acquire waits for the locks. waited reports whether another holder came first.
func (q *lockQueue) acquire(ctx context.Context, set lockSet) (release func(), waited bool, err error) {
	turns := q.enqueue(set)
	for _, t := range turns {
		if t.previous == nil {
			continue
		}

		select {
		case <-t.previous:
			continue
		default:
			waited = true
		}

		select {
		case <-t.previous:
		case <-ctx.Done():
			go q.release(turns)
			return nil, true, errBusy
		}
	}

	return func() { q.release(turns) }, waited, nil
}

func (q *lockQueue) enqueue(set lockSet) []*lockTurn {
	q.mu.Lock()
	defer q.mu.Unlock()

	if q.last == nil {
		q.last = make(map[uint64]*lockTurn)
	}
	turns := make([]*lockTurn, 0, len(set))
	for key, exclusive := range set {
		t := q.last[key]
		if t == nil || t.exclusive || exclusive {
			next := &lockTurn{key: key, exclusive: exclusive, done: make(chan struct{})}
			if t != nil {
				next.previous = t.done
			}
			t, q.last[key] = next, next
		}
		t.holders++
		turns = append(turns, t)
	}
	return turns
}

// release ends the turns. It first waits for their predecessors, so that an abandoned request
// does not let its successors overtake them.
func (q *lockQueue) release(turns []*lockTurn) {
	for _, t := range turns {
		if t.previous != nil {
			<-t.previous
		}
	}

	q.mu.Lock()
	defer q.mu.Unlock()

	for _, t := range turns {
		t.holders--
		if t.holders == 0 {
			close(t.done)
			if q.last[t.key] == t {
				delete(q.last, t.key)
			}
		}
	}
}

// historySize is the number of keys after which a lockHistory starts a new generation.
const historySize = 1 << 15

// lockHistory remembers the last revisions at which keys were locked. It keeps two generations
// of keys, and treats a command that is older than both as a conflict.
type lockHistory struct {
	mu                sync.Mutex
	current, previous map[uint64]lockUse
	floor             uint64 // all locks after this revision are remembered
	rotated           uint64 // revision at which current was started
	latest            uint64 // highest recorded revision
}

// lockUse holds the last revisions at which a key was locked.
type lockUse struct{ any, exclusive uint64 }

func newLockHistory(revision uint64) *lockHistory {
	return &lockHistory{current: make(map[uint64]lockUse), floor: revision, rotated: revision, latest: revision}
}

// conflicts reports whether a command after base may have held a lock that conflicts with set.
func (h *lockHistory) conflicts(set lockSet, base uint64) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	for key, exclusive := range set {
		for _, use := range [...]lockUse{h.current[key], h.previous[key]} {
			if use.exclusive > base || (exclusive && use.any > base) {
				return true
			}
		}
	}
	return base < h.floor
}

// record notes that set was held at a revision.
func (h *lockHistory) record(set lockSet, revision uint64) {
	h.mu.Lock()
	defer h.mu.Unlock()

	h.latest = max(h.latest, revision)
	for key, exclusive := range set {
		use := h.current[key]
		use.any = max(use.any, revision)
		if exclusive {
			use.exclusive = revision
		}
		h.current[key] = use
	}

	if len(h.current) >= historySize {
		h.previous, h.current = h.current, make(map[uint64]lockUse)
		h.floor, h.rotated = h.rotated, h.latest
	}
}
