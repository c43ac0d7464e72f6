package auth

import (
	"container/list"
	"context"
	"sync"
)

// Turns shares a number of slots between parties, such as client addresses, that may each ask for many.
// While the slots are all taken, the parties that wait get the next ones in rotation, and the requests of one
// party are served in order of arrival. So one party can use every slot while nobody else waits.
//
// A rotation alone would give a fleet behind one address no more than each of 10,000 addresses that guess.
// A party therefore earns an extra turn with a request that succeeds, and extra turns alternate with those
// of the rotation. So a party's next request waits for about two turns per party, however many they ask for.
//
// Nothing is refused. The caller must bound the number of requests. Turns is safe for concurrent use.
type Turns[Party comparable] struct {
	mu           sync.Mutex
	free         int // 0 while any party waits
	queues       map[Party]*queue[Party]
	rotation     list.List // *queue, in the order of their turns
	extra        list.List // *queue, in the order in which they earned an extra turn
	lastWasExtra bool
}

// queue holds the waiting requests of one party. It exists only while there are any.
type queue[Party comparable] struct {
	party     Party
	requests  list.List     // chan struct{}, closed when it gets a slot
	turn      *list.Element // in Turns.rotation
	extraTurn *list.Element // in Turns.extra, or nil
}

// NewTurns returns Turns with a number of free slots.
func NewTurns[Party comparable](slots int) *Turns[Party] {
	return &Turns[Party]{free: slots, queues: make(map[Party]*queue[Party])}
}

// Acquire waits for a slot. Unless it returns ctx's error or ErrAbandoned, the caller must call Release.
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

	if isAbandoned(ctx) {
		t.passOn()
		return ErrAbandoned
	}
	return nil
}

// Reward gives a party whose request has succeeded an extra turn, if it has more that wait. Call it
// before Release.
func (t *Turns[Party]) Reward(party Party) {
	t.mu.Lock()
	defer t.mu.Unlock()

	if q := t.queues[party]; q != nil && q.extraTurn == nil {
		q.extraTurn = t.extra.PushBack(q)
	}
}

// Release passes a slot on to the party whose turn it is.
func (t *Turns[Party]) Release() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.passOn()
}

// passOn gives a slot to the party whose turn it is, or frees the slot if nobody waits. The caller holds mu.
func (t *Turns[Party]) passOn() {
	if t.rotation.Len() == 0 {
		t.free++
		return
	}

	q := t.takeTurn()
	request := q.requests.Front()
	t.remove(q, request)
	close(request.Value.(chan struct{}))
}

// takeTurn uses up the next turn, and returns the queue whose turn it was. A party must be waiting.
func (t *Turns[Party]) takeTurn() *queue[Party] {
	isExtra := t.extra.Len() > 0 && !t.lastWasExtra
	t.lastWasExtra = isExtra
	if isExtra {
		q := t.extra.Remove(t.extra.Front()).(*queue[Party])
		q.extraTurn = nil
		return q
	}

	next := t.rotation.Front()
	t.rotation.MoveToBack(next)
	return next.Value.(*queue[Party])
}

func (t *Turns[Party]) remove(q *queue[Party], request *list.Element) {
	q.requests.Remove(request)
	if q.requests.Len() > 0 {
		return
	}

	t.rotation.Remove(q.turn)
	if q.extraTurn != nil {
		t.extra.Remove(q.extraTurn)
	}
	delete(t.queues, q.party)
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
