package listener

import (
	"container/list"
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
)

// Places limits the connections that have logged in, for a protocol whose clients keep a connection open between
// requests. It is safe for concurrent use.
//
// A place is one of the connections that the limit allows. A fleet of clients could hold all places and lock out
// everyone else. To prevent that, each connection with a place is in one of two states:
//
//   - It is idle between requests. A connection that needs a place, and finds none free, takes that of the
//     connection that has been idle longest, which is closed. Its client reconnects for the next request.
//   - It is busy with a request of a party, such as a tenant, and cannot be displaced.
//
// Two invariants keep busy connections from locking anyone out. First, a tenth of the places can be made busy only by
// operators. Second, a party that already has busy places gets another only while it has fewer than shareFactor times
// the number of places that would then be left. A request that may not have a place yet waits for one.
type Places struct {
	limit    int // 0 = none
	reserved int // the part of limit that is kept for operators

	mu      sync.Mutex
	idle    list.List // *conn, longest idle first
	busy    int
	parties map[Party]*partyState // only parties with busy places or waiting requests
}

// Party identifies a set of clients, such as a tenant, whose busy places are counted together.
type Party struct {
	Name     string
	Operator bool // the party may use the reserved places
}

// shareFactor lets one party make three quarters of the places busy, and a second three quarters of the rest.
const shareFactor = 3

type partyState struct {
	Party
	busy    int
	waiting list.List // *placeRequest, oldest first
}

// placeRequest is a connection that waits for a place.
type placeRequest struct {
	conn    *conn
	granted chan struct{}
}

// place is the state of a connection in Places, whose mutex guards it. At most one of its first two fields is set.
type place struct {
	idle   *list.Element
	busy   *partyState
	closed bool
}

// NewPlaces returns a limit of n connections; 0 is no limit.
func NewPlaces(n int) *Places {
	p := &Places{limit: n, parties: map[Party]*partyState{}}
	if n > 1 {
		p.reserved = (n + 9) / 10
	}
	return p
}

// Occupy records that a request on nc has logged in, like Authenticated, and first waits for a place in Options.Places.
// The connection is busy for the party until SetIdle or Close. If the connection gets no place before ctx is done,
// Occupy returns an error that wraps ErrBudget, and the caller must refuse the request and close nc. It ignores
// connections from other packages.
func Occupy(ctx context.Context, nc net.Conn, party Party) error {
	c := socketOf(nc)
	if c == nil {
		return nil
	}

	if places := c.opt.Places; places != nil && !places.occupy(ctx, c, party) {
		err := fmt.Errorf("%s -> %s: %w (limit %d)", c.RemoteAddr(), c.LocalAddr(), ErrBudget, places.limit)
		if !errors.Is(ctx.Err(), context.Canceled) { // otherwise the client has left
			c.listener.stats.Refused.Add(1)
			c.listener.report(err)
		}
		return err
	}

	c.markAuthenticated()
	return nil
}

// occupy waits until c has a busy place or ctx is done, and reports whether c got a place.
func (p *Places) occupy(ctx context.Context, c *conn, party Party) bool {
	p.mu.Lock()
	if c.place.busy != nil { // the request has logged in before
		p.mu.Unlock()
		return true
	}

	s := p.parties[party]
	if s == nil {
		s = &partyState{Party: party}
		p.parties[party] = s
	}
	request := &placeRequest{conn: c, granted: make(chan struct{})}
	inQueue := s.waiting.PushBack(request)
	p.unlockAndClose(p.grant(s))

	select {
	case <-request.granted:
	case <-ctx.Done():
	}

	p.mu.Lock()
	defer p.mu.Unlock()
	s.waiting.Remove(inQueue) // does nothing after a grant
	p.forgetIfUnused(s)
	return c.place.busy != nil
}

// grant gives places to the waiting requests of a party, as far as mayGrow allows. It returns the idle connections that
// have lost their places, which the caller must close. The caller holds mu.
func (p *Places) grant(s *partyState) (displaced []*conn) {
	for s.waiting.Len() > 0 && p.mayGrow(s) {
		request := s.waiting.Remove(s.waiting.Front()).(*placeRequest)
		if c := request.conn; !c.place.closed {
			p.endIdle(c)
			c.place.busy = s
			s.busy++
			p.busy++
		}
		close(request.granted)

		// p.busy never exceeds the limit, so there is an idle connection to displace if the total does.
		if p.limit > 0 && p.busy+p.idle.Len() > p.limit {
			displaced = append(displaced, p.takeLongestIdle())
		}
	}
	return displaced
}

// mayGrow reports whether a party may have another busy place. The caller holds mu.
func (p *Places) mayGrow(s *partyState) bool {
	if p.limit == 0 {
		return true
	}

	left := p.limit - p.busy - 1
	if !s.Operator {
		left -= p.reserved
	}
	return left >= 0 && (s.busy == 0 || s.busy < shareFactor*left)
}

// idleCandidates is how many connections takeLongestIdle examines.
const idleCandidates = 8

// takeLongestIdle removes the connection that has been idle longest from its place, and returns it. At least one
// connection must be idle. The caller holds mu, and must close the connection.
func (p *Places) takeLongestIdle() *conn {
	// A client cannot tell whether a request that met a closed connection has taken effect, so a connection
	// whose next request has arrived is spared if possible.
	for range idleCandidates {
		if !HasInput(p.idle.Front().Value.(*conn)) {
			break
		}
		p.idle.MoveToBack(p.idle.Front())
	}

	c := p.idle.Front().Value.(*conn)
	p.endIdle(c)
	c.place.closed = true
	return c
}

// closeIdle closes the connection that has been idle longest, and reports whether there was one.
func (p *Places) closeIdle() bool {
	p.mu.Lock()
	var displaced []*conn
	if p.idle.Len() > 0 {
		displaced = append(displaced, p.takeLongestIdle())
	}
	p.unlockAndClose(displaced)
	return len(displaced) > 0
}

// noteActivity makes a busy connection idle if its request has ended. That connection, or one that was idle already,
// goes to the back of the idle list, so it is the last to be displaced.
func (p *Places) noteActivity(c *conn, requestEnded bool) {
	p.mu.Lock()
	var displaced []*conn
	switch {
	case c.place.idle != nil:
		p.idle.MoveToBack(c.place.idle)
	case c.place.busy != nil && requestEnded:
		c.place.idle = p.idle.PushBack(c)
		displaced = p.endBusy(c)
	}
	p.unlockAndClose(displaced)
}

// remove frees the place of a connection that is closed.
func (p *Places) remove(c *conn) {
	p.mu.Lock()
	c.place.closed = true
	p.endIdle(c)
	p.unlockAndClose(p.endBusy(c))
}

func (p *Places) endIdle(c *conn) {
	if c.place.idle != nil {
		p.idle.Remove(c.place.idle)
		c.place.idle = nil
	}
}

// endBusy ends the busy state of c, if any, and grants places to the waiting requests. It returns the connections that
// the caller must close. The caller holds mu.
func (p *Places) endBusy(c *conn) (displaced []*conn) {
	own := c.place.busy
	if own == nil {
		return nil
	}
	c.place.busy = nil
	own.busy--
	p.busy--
	p.forgetIfUnused(own)

	// The party with the fewest busy places goes first, so that the shares even out.
	for {
		var next *partyState
		for _, s := range p.parties {
			if s.waiting.Len() > 0 && p.mayGrow(s) && (next == nil || s.busy < next.busy) {
				next = s
			}
		}
		if next == nil {
			return displaced
		}
		displaced = append(displaced, p.grant(next)...)
	}
}

func (p *Places) forgetIfUnused(s *partyState) {
	if s.busy == 0 && s.waiting.Len() == 0 && p.parties[s.Party] == s {
		delete(p.parties, s.Party)
	}
}

// unlockAndClose releases mu, which Close takes, and then closes displaced connections.
func (p *Places) unlockAndClose(displaced []*conn) {
	p.mu.Unlock()
	for _, c := range displaced {
		c.listener.stats.Displaced.Add(1)
		_ = c.Close()
	}
}
