package listener

import (
	"container/list"
	"errors"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
)

// ErrDisplaced is reported for a connection that was closed before its login to make room for another.
var ErrDisplaced = errors.New("closed before its login to make room for other connections")

const (
	// connectionCost is the memory that an admitted connection is assumed to need before its login. It covers the first
	// freeInput bytes that the client sends. Further bytes are charged separately; see largeInput.
	connectionCost = 64 << 10
	freeInput      = 16 << 10
	// sourceShare is the most that one source may hold, as a multiple of the memory that is free.
	sourceShare = 4
	// minPending is the lower bound of the limit on connections that have not logged in. A larger budget allows one
	// connection for each socketCost bytes, because a connection holds only its socket until it is admitted.
	minPending = 1 << 16
	socketCost = 1 << 10
	// sourceSample is how many sources are compared to find the one with the most connections.
	sourceSample = 1024
)

// Unauthenticated is the memory budget of the connections that have not logged in, on all listeners
// that share it. It is safe for concurrent use.
//
// A connection is silent until its first message is complete; see FirstMessage. It then waits, unread, until it is
// admitted, which means that it is charged connectionCost and may be read. A connection stays admitted until it logs in
// or reaches its own deadline, however many others wait. If newcomers could displace admitted connections, no login
// would finish during a connection storm.
//
// A source is one client address on one listener, and the sources take turns at admission. Half of the budget admits
// any connection, but no source may hold more than sourceShare times the free part of that half. A quarter admits only
// the first connection of a source, so a few addresses cannot keep the others out. The last quarter is used only for
// large input, which is charged nowhere else; see largeInput.
//
// A connection is displaced (closed to make room) only if it is idle (see SetIdle), if a limit on open connections is
// reached, or if its own input is more than the budget could ever hold.
type Unauthenticated struct {
	limit int64

	mu      sync.Mutex
	used    int64 // bytes charged to admitted connections
	large   largeInput
	count   int // connections in any state
	sources map[sourceKey]*source
	turns   list.List // *source with waiting connections, in the order of their turns
	idle    list.List // *pending that are admitted and idle, oldest first
}

// sourceKey identifies the connections of one address to one listener. IPv6 addresses are grouped by /64.
type sourceKey struct {
	listener *Listener
	address  netip.Addr
}

// source holds the connections that share a sourceKey, and the bytes that they are charged.
type source struct {
	key     sourceKey
	used    int64
	large   int64         // its part of largeInput.used
	all     list.List     // *pending, oldest first
	waiting list.List     // *pending, oldest first
	turn    *list.Element // in Unauthenticated.turns, or nil
}

// pending is a connection's entry in the budget. Unauthenticated.mu guards it.
type pending struct {
	conn   *conn
	start  func()
	source *source // nil once it has left the budget
	cost   int64   // 0 until it is admitted
	large  int64   // its part of largeInput.used

	// input is the number of bytes read since the connection was last idle, minus the bytes granted as large input. The
	// reader needs another grant when input reaches freeInput.
	input atomic.Int64

	inAll, inWaiting, inIdle, inLarge *list.Element // nil if it is not in that list
}

// NewUnauthenticated returns a budget of the given bytes.
func NewUnauthenticated(bytes int64) *Unauthenticated {
	return &Unauthenticated{limit: bytes, sources: make(map[sourceKey]*source)}
}

// effects lists the connections to close and the connections to start after Unauthenticated.mu has been released.
type effects struct{ displaced, admitted []*pending }

// admitAndUnlock admits the waiting connections that fit, releases mu and applies the effects.
func (u *Unauthenticated) admitAndUnlock(e *effects) {
	u.admitWaiting(e)
	for u.turns.Len() > 0 && u.idle.Len() > 0 {
		u.displace(u.idle.Front().Value.(*pending), e)
		u.admitWaiting(e)
	}
	u.mu.Unlock()

	for _, p := range e.displaced {
		p.conn.displace()
	}
	for _, p := range e.admitted {
		p.start()
	}
}

// admitWaiting admits one connection of each source in turn. A source that must wait keeps its turn.
func (u *Unauthenticated) admitWaiting(e *effects) {
	for at := u.turns.Front(); at != nil && u.hasRoomForNewSource(); {
		s := at.Value.(*source)
		next := at.Next()
		if !u.hasRoomFor(s) {
			at = next
			continue
		}

		p := s.waiting.Front().Value.(*pending)
		u.turns.MoveToBack(at)
		u.endWait(p)
		u.setCost(p, connectionCost)
		e.admitted = append(e.admitted, p)

		at = next
		if at == nil {
			at = s.turn
		}
	}
}

func (u *Unauthenticated) hasRoomForNewSource() bool { return u.used+connectionCost <= u.limit/4*3 }

func (u *Unauthenticated) hasRoomFor(s *source) bool {
	free := u.limit/2 - u.used
	return s.used == 0 || (free >= connectionCost && s.used < sourceShare*free)
}

// add registers a new, silent connection. If there are too many connections, it displaces the oldest connection of the
// largest source.
func (u *Unauthenticated) add(c *conn) {
	var e effects
	u.mu.Lock()
	defer u.admitAndUnlock(&e)

	if int64(u.count) >= max(minPending, u.limit/socketCost) {
		u.displace(u.largestSource(nil).oldest(), &e)
	}

	p := &pending{conn: c}
	u.attach(p)
	c.pending.Store(p)
}

// enqueue queues a silent connection for admission, and calls start when the connection is admitted. It reports false
// if the connection has been closed.
func (u *Unauthenticated) enqueue(c *conn, start func()) bool {
	u.mu.Lock()
	defer u.admitAndUnlock(&effects{})

	p := c.pending.Load()
	if p == nil || p.source == nil {
		return false
	}

	u.follow(p)
	s := p.source
	p.start = start
	p.inWaiting = s.waiting.PushBack(p)
	if s.turn == nil {
		s.turn = u.turns.PushBack(s)
	}
	return true
}

// attach adds a connection to the source of its client.
func (u *Unauthenticated) attach(p *pending) {
	key := sourceKey{p.conn.listener, clientOf(p.conn.RemoteAddr())}
	s := u.sources[key]
	if s == nil {
		s = &source{key: key}
		u.sources[key] = s
	}

	p.source = s
	p.inAll = s.all.PushBack(p)
	s.used += p.cost
	s.large += p.large
	u.count++
}

// detach undoes attach for a connection that is not waiting for admission.
func (u *Unauthenticated) detach(p *pending) {
	s := p.source
	s.all.Remove(p.inAll)
	s.used -= p.cost
	s.large -= p.large
	u.count--
	p.source = nil

	if s.all.Len() == 0 {
		delete(u.sources, s.key)
	}
}

// follow moves a connection to another source if a proxy has named a different client address. The connection must not
// be waiting for admission.
func (u *Unauthenticated) follow(p *pending) {
	if p.source != nil && p.source.key.address != clientOf(p.conn.RemoteAddr()) {
		u.detach(p)
		u.attach(p)
	}
}

// move locks mu and calls follow for an admitted connection.
func (u *Unauthenticated) move(p *pending) {
	u.mu.Lock()
	defer u.admitAndUnlock(&effects{})
	u.follow(p)
}

func (u *Unauthenticated) setCost(p *pending, cost int64) {
	u.used += cost - p.cost
	p.source.used += cost - p.cost
	p.cost = cost
}

func (u *Unauthenticated) endWait(p *pending) {
	s := p.source
	s.waiting.Remove(p.inWaiting)
	p.inWaiting = nil

	if s.waiting.Len() == 0 {
		u.turns.Remove(s.turn)
		s.turn = nil
	}
}

// setIdle records whether an admitted connection is idle.
func (u *Unauthenticated) setIdle(p *pending, idle bool) {
	u.mu.Lock()
	defer u.admitAndUnlock(&effects{})

	u.endIdle(p)
	if idle && p.source != nil {
		p.inIdle = u.idle.PushBack(p)
		u.large.release(p)
		p.input.Store(0)
	}
}

func (u *Unauthenticated) endIdle(p *pending) {
	if p.inIdle != nil {
		u.idle.Remove(p.inIdle)
		p.inIdle = nil
	}
}

// largestSource returns the source with the most connections, or nil. If in is not nil, it considers only the sources
// whose listener uses the Budget in.
func (u *Unauthenticated) largestSource(in *Budget) (largest *source) {
	compared := 0
	for _, s := range u.sources {
		if in != nil && !slices.Contains(s.key.listener.opt.Budgets, in) {
			continue
		}
		if largest == nil || s.all.Len() > largest.all.Len() {
			largest = s
		}

		compared++
		if compared == sourceSample {
			break
		}
	}
	return largest
}

func (s *source) oldest() *pending { return s.all.Front().Value.(*pending) }

// candidate returns the connection to close when b is full, and the number of connections of its source. It returns nil
// if none counts against b.
func (u *Unauthenticated) candidate(b *Budget) (p *pending, ofSource int) {
	u.mu.Lock()
	defer u.mu.Unlock()

	s := u.largestSource(b)
	if s == nil {
		return nil, 0
	}
	return s.oldest(), s.all.Len()
}

// evict closes a connection unless it has logged in or ended.
func (u *Unauthenticated) evict(p *pending) {
	var e effects
	u.mu.Lock()
	defer u.admitAndUnlock(&e)

	if p.source != nil {
		u.displace(p, &e)
	}
}

func (u *Unauthenticated) displace(p *pending, e *effects) {
	u.removeLocked(p)
	e.displaced = append(e.displaced, p)
}

// remove ends a connection's charge. It is idempotent.
func (u *Unauthenticated) remove(p *pending) {
	u.mu.Lock()
	defer u.admitAndUnlock(&effects{})
	u.removeLocked(p)
}

func (u *Unauthenticated) removeLocked(p *pending) {
	if p.source == nil {
		return
	}

	if p.inWaiting != nil {
		u.endWait(p)
	}
	u.endIdle(p)
	u.large.release(p)
	u.setCost(p, 0)
	u.detach(p)
}
