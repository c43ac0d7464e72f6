package auth

import (
	"container/list"
	"context"
	"sync"
)

// gate limits the logins that are in one stage, and admits the others in order of arrival. Its limit
// may change, so each call names it. The mutex of its Throttle guards it.
type gate struct {
	inside  int
	waiting list.List // chan struct{}, closed on admission
}

// enter waits for a place, with mu released meanwhile. Unless it returns ctx's error, the caller must
// call leave.
func (g *gate) enter(ctx context.Context, mu *sync.Mutex, limit func() int) error {
	if g.waiting.Len() == 0 && g.inside < limit() {
		g.inside++
		return nil
	}

	admitted := make(chan struct{})
	place := g.waiting.PushBack(admitted)
	if !awaitUnlocked(ctx, mu, admitted) {
		g.waiting.Remove(place)
		return ctx.Err()
	}
	return nil
}

// leave frees a place and admits the logins that fit.
func (g *gate) leave(limit func() int) {
	g.inside--
	for g.waiting.Len() > 0 && g.inside < limit() {
		g.inside++
		close(g.waiting.Remove(g.waiting.Front()).(chan struct{}))
	}
}
