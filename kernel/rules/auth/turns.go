package auth

import (
	"container/list"
	"context"
	"sync"
)

// Turns shares a number of slots between parties, such as client addresses, that may each ask for many.
// While the slots are all taken, the parties that wait get the next ones in rotation, and the requests of one
// party are served in order of arrival. So one party can use every slot while nobody else waits, but delays a
// request of another by at most one of its own, however many it has. Nothing is refused. The caller must bound
// the number of requests. Turns is safe for concurrent use.
type Turns[Party comparable] struct {
	mu       sync.Mutex
	free     int // 0 while any party waits
	queues   map[Party]*queue[Party]
	rotation list.List // *queue, in the order of their turns
}

// queue holds the waiting requests of one party. It exists only while there are any.
type queue[Party comparable] struct {
	party    Party
	requests list.List     // chan struct{}, closed when it gets a slot
	turn     *list.Element // in Turns.rotation
}

// NewTurns returns Turns with a number of free slots.
func NewTurns[Party comparable](slots int) *Turns[Party] {
	return &Turns[Party]{free: slots, queues: make(map[Party]*queue[Party])}
}

// Acquire waits for a slot. Unless it returns ctx's error, the caller must call Release.
func (t *Turns[Party]) Acquire(ctx context.Context, party Party) error {
	t.mu.Lock()
	defer t.mu.Unlock()

	if t.free > 0 {
		t.free--
		return nil
	}

	q := t.queues[party]
	if q == nil {
		q = &queue[Party]{party: party}
		q.turn = t.rotation.PushBack(q)
		t.queues[party] = q
	}
	granted := make(chan struct{})
	request := q.requests.PushBack(granted)

	if !awaitUnlocked(ctx, &t.mu, granted) {
		t.remove(q, request)
		return ctx.Err()
	}
	return nil
}

// Release passes a slot on to the party whose turn it is.
func (t *Turns[Party]) Release() {
	t.mu.Lock()
	defer t.mu.Unlock()

	next := t.rotation.Front()
	if next == nil {
		t.free++
		return
	}

	t.rotation.MoveToBack(next)
	q := next.Value.(*queue[Party])
	request := q.requests.Front()
	t.remove(q, request)
	close(request.Value.(chan struct{}))
}

func (t *Turns[Party]) remove(q *queue[Party], request *list.Element) {
	q.requests.Remove(request)
	if q.requests.Len() == 0 {
		t.rotation.Remove(q.turn)
		delete(t.queues, q.party)
	}
}

// awaitUnlocked releases mu until granted is closed or ctx ends. It reports whether granted is closed once
// it holds mu again.
func awaitUnlocked(ctx context.Context, mu *sync.Mutex, granted <-chan struct{}) bool {
	mu.Unlock()
	select {
	case <-granted:
	case <-ctx.Done():
	}
	mu.Lock()

	select {
	case <-granted:
		return true
	default:
		return false
	}
}
