package raftgroup

import (
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
)

// Forever is the lease expiry of a group's only voter.
const Forever int64 = math.MaxInt64

// Lease tracks how long this node is certain to be the only leader without asking a
// quorum. A voter that has accepted an append neither starts an election nor votes for one
// heartbeat timeout. The lease therefore starts at the send time of the newest append
// accepted by a quorum, and is shorter than that timeout.
//
// VerifyLeader does not renew the lease, because the library lets it succeed on a late
// response to a much older request.
type Lease struct {
	Until atomic.Int64 // expiry on the now clock; 0 if there is no lease

	abandoned atomic.Uint64 // the last term that this node has given up; written under mu

	now     func() int64 // ns, monotonic
	length  int64        // ns
	self    string
	renewed func() // called when an expired lease is valid again; may be nil

	mu        sync.Mutex
	term      uint64 // leadership term; 0 if not the leader
	suspended int    // leadership transfers in progress
	voter     bool   // this node is a voter
	others    []string
	accepted  map[string]acceptance
	notBefore map[string]int64 // by member: answers to requests that were sent earlier do not count
	times     []int64          // scratch
}

// acceptance is the newest append that a voter has accepted.
type acceptance struct {
	term uint64
	sent int64
}

// NewLease returns an inactive lease that uses the clock, timing and node ID of cfg.
func NewLease(cfg *Config) *Lease {
	l := &Lease{
		now:       cfg.Mono,
		length:    int64(cfg.Timing.Lease),
		self:      cfg.NodeID,
		renewed:   cfg.OnLease,
		accepted:  make(map[string]acceptance),
		notBefore: make(map[string]int64),
	}
	if l.now == nil {
		start := time.Now()
		l.now = func() int64 { return int64(time.Since(start)) }
	}
	return l
}

// Begin starts the lease for a leadership term, or ends it if term is 0.
func (l *Lease) Begin(term uint64, c raft.Configuration) {
	l.mu.Lock()
	l.term = term
	l.setVoters(c)
	l.updateAndUnlock()
}

// configure updates the voters from a new configuration.
func (l *Lease) configure(c raft.Configuration) {
	l.mu.Lock()
	l.setVoters(c)
	l.updateAndUnlock()
}

func (l *Lease) setVoters(c raft.Configuration) {
	l.voter, l.others = false, l.others[:0]
	for _, s := range c.Servers {
		switch {
		case s.Suffrage != raft.Voter:
		case string(s.ID) == l.self:
			l.voter = true
		default:
			l.others = append(l.others, string(s.ID))
		}
	}
}

// hasOtherVoters reports whether the last configuration has a voter other than this node.
func (l *Lease) hasOtherVoters() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.others) > 0
}

// Acked records that a member has accepted an append sent at the given time.
func (l *Lease) Acked(id string, term uint64, sent int64) {
	l.mu.Lock()
	a := l.accepted[id]
	outdated := term < a.term || (term == a.term && sent <= a.sent)
	if outdated || sent < l.notBefore[id] {
		l.mu.Unlock()
		return
	}
	l.accepted[id] = acceptance{term, sent}
	l.updateAndUnlock()
}

// IgnoreEarlierAnswers makes the lease ignore a member's answers to all requests that have been sent so far, including
// answers that have yet to arrive. It must be called when that member may take this node for crashed, and so may vote
// without waiting. This node remains the leader, and the answer to its next heartbeat counts again.
func (g *Group) IgnoreEarlierAnswers(id string) {
	l := g.lease
	l.mu.Lock()
	l.notBefore[id] = l.now() + 1
	delete(l.accepted, id)
	l.updateAndUnlock()
}

// Suspend invalidates the lease during a leadership transfer.
func (l *Lease) Suspend() {
	l.mu.Lock()
	l.suspended++
	l.updateAndUnlock()
}

// Resume undoes Suspend. It discards earlier acks, because the transfer target may have
// started an election.
func (l *Lease) Resume() {
	l.mu.Lock()
	l.suspended--
	clear(l.accepted)
	l.updateAndUnlock()
}

// abandon gives up a term. The node holds no lease in it again, and muteTransport makes the library step down.
func (l *Lease) abandon(term uint64) {
	l.mu.Lock()
	l.abandoned.Store(max(term, l.abandoned.Load()))
	l.updateAndUnlock()
}

// isAbandoned reports whether this node has given up a term, or a later one.
func (l *Lease) isAbandoned(term uint64) bool { return term <= l.abandoned.Load() }

// updateAndUnlock recomputes the expiry and releases mu.
func (l *Lease) updateAndUnlock() {
	until := l.end()
	old := l.Until.Swap(until)
	l.mu.Unlock()
	if l.renewed != nil && until != 0 && old != Forever {
		if now := l.now(); old <= now && until > now {
			l.renewed()
		}
	}
}

// end computes the lease's expiry: the send time of the newest append that a quorum has accepted, plus the lease's
// length. It returns 0 without a lease. The caller holds mu.
func (l *Lease) end() int64 {
	if l.term == 0 || l.suspended > 0 || l.isAbandoned(l.term) {
		return 0
	}

	need, voters := 0, len(l.others)
	if l.voter {
		voters++
		need--
	}

	need += voters/2 + 1
	if need <= 0 {
		return Forever
	}

	l.times = l.times[:0]
	for _, id := range l.others {
		if a := l.accepted[id]; a.term == l.term {
			l.times = append(l.times, a.sent)
		}
	}

	if len(l.times) < need {
		return 0
	}
	slices.Sort(l.times)
	return l.times[len(l.times)-need] + l.length
}

// leaseTransport reports accepted appends to the lease. Watching AppendEntries is enough,
// because Raft sends heartbeats through it even while it uses a pipeline.
type leaseTransport struct {
	peerTransport
	lease *Lease
}

// AppendEntries implements raft.Transport.
func (t *leaseTransport) AppendEntries(
	id raft.ServerID,
	addr raft.ServerAddress,
	req *raft.AppendEntriesRequest,
	resp *raft.AppendEntriesResponse,
) error {
	sent := t.lease.now()
	err := t.peerTransport.AppendEntries(id, addr, req, resp)
	if err == nil && resp.Success && resp.Term == req.Term {
		t.lease.Acked(string(id), req.Term, sent)
	}
	return err
}

// Lease returns the time until which this node is certain to be the only leader, in
// nanoseconds on the [Config.Mono] clock. It is 0 or in the past without a lease, and
// Forever if there is no other voter. The call is a single atomic load.
func (g *Group) Lease() int64 { return g.lease.Until.Load() }
