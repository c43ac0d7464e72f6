package auth

import (
	"container/list"
	"context"
	"sync"
)

// gate limits how many logins are in one stage at a time. The limit may change, so each call passes a function that
// returns it. A gate is guarded by the mutex of its Throttle.
//
// The waiting logins are admitted in order of arrival, until a client gives up. That shows that the queue is longer
// than the clients' patience. The client of the oldest login would then always give up during the check, and no client
// would ever get in. So from then on the newest login is admitted first, until the queue is empty.
type gate struct {
	inside      int
	waiting     list.List // *waiter, oldest first
	newestFirst bool
}

// waiter is a login in the queue of a gate.
type waiter struct {
	ctx     context.Context
	decided chan struct{} // closed when it leaves the queue
	err     error         // nil if it was admitted
}

// enter waits for a place, with mu released meanwhile. Unless it returns ctx's error or ErrAbandoned, the caller
// must call leave.
func (g *gate) enter(ctx context.Context, mu *sync.Mutex, limit func() int) error {
	if g.waiting.Len() == 0 {
		g.newestFirst = false
		if g.inside < limit() {
			g.inside++
			return nil
		}
	}

	w := &waiter{ctx: ctx, decided: make(chan struct{})}
	place := g.waiting.PushBack(w)
	if awaitUnlocked(ctx, mu, w.decided) {
		return w.err
	}

	g.waiting.Remove(place)
	g.newestFirst = g.newestFirst || ctx.Err() == context.Canceled
	return ctx.Err()
}

// leave frees a place and admits the logins that fit.
func (g *gate) leave(limit func() int) {
	g.inside--

	// The oldest logins are examined in either order, so that their connections do not pile up.
	for g.waiting.Len() > 0 && g.dismissIfAbandoned(g.waiting.Front()) {
	}

	for g.waiting.Len() > 0 && g.inside < limit() {
		next := g.waiting.Front()
		if g.newestFirst {
			next = g.waiting.Back()
		}
		if !g.dismissIfAbandoned(next) {
			g.inside++
			g.decide(next, nil)
		}
	}
}

// dismissIfAbandoned ends the wait of a login whose client has given up, and reports whether it has.
func (g *gate) dismissIfAbandoned(place *list.Element) bool {
	if !isAbandoned(place.Value.(*waiter).ctx) {
		return false
	}

	g.newestFirst = true
	g.decide(place, ErrAbandoned)
	return true
}

func (g *gate) decide(place *list.Element, err error) {
	w := g.waiting.Remove(place).(*waiter)
	w.err = err
	close(w.decided)
}
