package listener

import (
	"container/list"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"sync"
	"time"
)

// ErrDisplaced is reported for a connection that was closed before its login to make room for another.
var ErrDisplaced = errors.New("closed before its login to make room for other connections")

const (
	// connectionCost is the memory that a connection is assumed to need before its login. It covers
	// the first freeInput bytes that the client sends. Further ones count twice, as buffers double.
	connectionCost = 64 << 10
	freeInput      = 16 << 10
	// maxWaiting limits the connections that wait for the budget. Each holds only its socket.
	maxWaiting = 1 << 16
	// maxSilence is how long a connection may wait for its client while others wait for the budget.
	maxSilence = 2 * time.Second
	// overdue is the multiple of Options.HandshakeTimeout after which a connection gives way to
	// waiting ones, however busy it is. An HTTP client never has to log in.
	overdue = 3
)

// Unauthenticated is the memory budget of the connections that have not logged in, on all listeners
// that share it. It is safe for concurrent use.
//
// A new connection that does not fit displaces the oldest one of the source that holds the most,
// unless its own source holds about as much. It then waits, unread, until others have logged in or
// have been silent for too long. Closing the oldest instead would let no login finish while a fleet
// reconnects faster than the node verifies passwords.
type Unauthenticated struct {
	limit int64

	mu      sync.Mutex
	used    int64
	sources map[sourceKey]*source
	served  list.List // *pending, oldest first
	turns   list.List // *source with waiting connections, in the order of their turns
	waiting int
	timer   *time.Timer // runs while connections wait
}

// sourceKey identifies the connections of one address to one listener. IPv6 addresses are grouped by /64.
type sourceKey struct {
	listener *Listener
	address  netip.Addr
}

type source struct {
	key     sourceKey
	used    int64
	waiting list.List     // *pending, oldest first
	turn    *list.Element // in Unauthenticated.turns, or nil
}

// pending is a connection's entry in the budget. Unauthenticated.mu guards it.
type pending struct {
	conn   *conn
	start  func()
	source *source       // nil once it has left the budget
	place  *list.Element // in Unauthenticated.served, or in source.waiting while cost is 0
	cost   int64

	servedAt time.Time
	input    int64
	readAt   time.Time // start of the read in progress, or zero
}

// NewUnauthenticated returns a budget of the given bytes. New connections are served while half of
// it is free. The other half is for large requests.
func NewUnauthenticated(bytes int64) *Unauthenticated {
	return &Unauthenticated{limit: bytes, sources: make(map[sourceKey]*source)}
}

// effects is what must be done after Unauthenticated.mu has been released.
type effects struct{ displaced, started []*pending }

// unlock serves the waiting connections that fit, releases mu and applies the effects.
func (u *Unauthenticated) unlock(e *effects) {
	for u.waiting > 0 && u.hasRoom() {
		s := u.turns.Front().Value.(*source)
		u.turns.MoveToBack(s.turn)
		p := s.waiting.Front().Value.(*pending)
		u.endWait(p)
		u.serve(p, e)
	}

	if u.waiting > 0 && u.timer == nil {
		u.timer = time.AfterFunc(maxSilence/8, u.displaceStale)
	}
	u.mu.Unlock()

	for _, p := range e.displaced {
		p.conn.displace()
	}
	for _, p := range e.started {
		p.start()
	}
}

func (u *Unauthenticated) hasRoom() bool { return u.used+connectionCost <= u.limit/2 }

// add counts a connection, and calls start when it may be served. The error wraps ErrBudget if too many wait.
func (u *Unauthenticated) add(c *conn, start func()) error {
	var e effects
	u.mu.Lock()
	defer u.unlock(&e)

	p := &pending{conn: c, start: start, source: u.sourceOf(c)}
	s := p.source
	for !u.hasRoom() && s.turn == nil {
		victim := u.victim(nil)
		if victim == nil || victim.source.used <= s.used+connectionCost {
			break
		}
		u.displace(victim, &e)
	}

	switch {
	case u.hasRoom():
		u.serve(p, &e)
	case u.waiting >= maxWaiting:
		u.dropIfEmpty(s)
		return fmt.Errorf("%w wait for their login (limit %d)", ErrBudget, maxWaiting)
	default:
		p.place = s.waiting.PushBack(p)
		u.waiting++
		if s.turn == nil {
			s.turn = u.turns.PushBack(s)
		}
	}
	c.pending.Store(p)
	return nil
}

func (u *Unauthenticated) sourceOf(c *conn) *source {
	key := sourceKey{c.listener, clientOf(c.RemoteAddr())}
	s := u.sources[key]
	if s == nil {
		s = &source{key: key}
		u.sources[key] = s
	}
	return s
}

func (u *Unauthenticated) dropIfEmpty(s *source) {
	if s.used == 0 && s.turn == nil {
		delete(u.sources, s.key)
	}
}

func (u *Unauthenticated) serve(p *pending, e *effects) {
	p.place = u.served.PushBack(p)
	p.servedAt = time.Now()
	u.setCost(p, connectionCost)
	e.started = append(e.started, p)
}

func (u *Unauthenticated) setCost(p *pending, cost int64) {
	u.used += cost - p.cost
	p.source.used += cost - p.cost
	p.cost = cost
}

func (u *Unauthenticated) endWait(p *pending) {
	s := p.source
	s.waiting.Remove(p.place)
	u.waiting--
	if s.waiting.Len() == 0 {
		u.turns.Remove(s.turn)
		s.turn = nil
	}
}

// victim returns the oldest served connection of the source that holds the most, or nil. If in is
// not nil, it considers only the connections that count against it.
func (u *Unauthenticated) victim(in *Budget) (victim *pending) {
	for at := u.served.Front(); at != nil; at = at.Next() {
		p := at.Value.(*pending)
		if (victim == nil || p.source.used > victim.source.used) && (in == nil || slices.Contains(p.conn.opt.Budgets, in)) {
			victim = p
		}
	}
	return victim
}

func (u *Unauthenticated) displace(p *pending, e *effects) {
	u.removeLocked(p)
	e.displaced = append(e.displaced, p)
}

// displaceFrom closes a connection that counts against b, and reports whether there was one. u may be nil.
func (u *Unauthenticated) displaceFrom(b *Budget) bool {
	if u == nil {
		return false
	}
	var e effects
	u.mu.Lock()
	defer u.unlock(&e)
	victim := u.victim(b)
	if victim != nil {
		u.displace(victim, &e)
	}
	return victim != nil
}

// displaceStale closes a silent or overdue connection for each one that waits.
func (u *Unauthenticated) displaceStale() {
	var e effects
	u.mu.Lock()
	defer u.unlock(&e)
	u.timer = nil
	for at := u.served.Front(); at != nil && u.used+int64(u.waiting)*connectionCost > u.limit/2; {
		p := at.Value.(*pending)
		at = at.Next()
		silent := !p.readAt.IsZero() && time.Since(p.readAt) >= maxSilence
		if silent || time.Since(p.servedAt) >= overdue*p.conn.opt.HandshakeTimeout {
			u.displace(p, &e)
		}
	}
}

// remove ends a connection's charge. It is idempotent.
func (u *Unauthenticated) remove(p *pending) {
	u.mu.Lock()
	defer u.unlock(&effects{})
	u.removeLocked(p)
}

func (u *Unauthenticated) removeLocked(p *pending) {
	if p.source == nil {
		return
	}
	if p.cost == 0 {
		u.endWait(p)
	} else {
		u.served.Remove(p.place)
		u.setCost(p, 0)
	}
	u.dropIfEmpty(p.source)
	p.source = nil
}

// move charges a served connection to the client that a proxy has named.
func (u *Unauthenticated) move(p *pending) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if p.source == nil {
		return
	}
	p.source.used -= p.cost
	u.dropIfEmpty(p.source)
	p.source = u.sourceOf(p.conn)
	p.source.used += p.cost
}

// read reads from the socket of a served connection, and charges the input.
func (u *Unauthenticated) read(p *pending, b []byte) (int, error) {
	u.mu.Lock()
	p.readAt = time.Now()
	u.mu.Unlock()

	n, err := p.conn.TCPConn.Read(b)

	var e effects
	u.mu.Lock()
	defer u.unlock(&e)
	p.readAt = time.Time{}
	p.input += int64(n)
	if p.source != nil {
		u.setCost(p, connectionCost+2*max(p.input-freeInput, 0))
	}
	for u.used > u.limit {
		u.displace(u.victim(nil), &e)
	}
	return n, err
}
