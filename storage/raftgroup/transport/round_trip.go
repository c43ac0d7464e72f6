package transport

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
)

// LongRoundTrip is the round-trip time from which it pays to send small appends without waiting for
// earlier ones. Below it, a commit takes mostly the time of its fsyncs, and fewer appends are faster.
const LongRoundTrip = 2 * time.Millisecond

const (
	// roundTripSamples is the number of recent responses that are kept per peer. The fastest is the estimate, because
	// the others may have waited for the peer's disk or processor.
	roundTripSamples = 16
	// roundTripAge is how long a silent peer keeps its samples.
	roundTripAge = 5 * time.Second
)

// roundTrips estimates the network's round-trip time to each peer of a group, mostly from heartbeats.
// An estimate is 0 until it has all its samples, or one from a pre-vote. The zero value is ready to use, and is safe for
// concurrent use.
type roundTrips struct {
	quorum atomic.Int64 // see groupTransport.RoundTrip

	mu    sync.Mutex
	peers map[raft.ServerID]*peerSamples
}

type peerSamples struct {
	took     [roundTripSamples]time.Duration
	next     int // index in took
	answered time.Time
}

func (p *peerSamples) fastest() time.Duration { return slices.Min(p.took[:]) }

// observe records the times of a request and of its response.
func (r *roundTrips) observe(id raft.ServerID, sent, answered time.Time) {
	r.record(id, sent, answered, false)
}

// observePreVote is like observe. A pre-vote waits for no disk, so one is enough for a peer without recent samples.
// A new leader thus knows the distance from its first entry on.
func (r *roundTrips) observePreVote(id raft.ServerID, sent, answered time.Time) {
	r.record(id, sent, answered, true)
}

func (r *roundTrips) record(id raft.ServerID, sent, answered time.Time, suffices bool) {
	if IsStandby(string(id)) {
		return // no quorum includes it
	}

	r.mu.Lock()
	defer r.mu.Unlock()

	if r.peers == nil {
		r.peers = make(map[raft.ServerID]*peerSamples)
	}
	if r.peers[id] == nil {
		r.peers[id] = new(peerSamples)
	}
	p := r.peers[id]
	if suffices && answered.Sub(p.answered) > roundTripAge {
		for i := range p.took {
			p.took[i] = answered.Sub(sent)
		}
	}
	p.took[p.next] = answered.Sub(sent)
	p.next = (p.next + 1) % roundTripSamples
	p.answered = answered

	estimates := make([]time.Duration, 0, 8)
	for id, p := range r.peers {
		if answered.Sub(p.answered) > roundTripAge {
			delete(r.peers, id)
		} else {
			estimates = append(estimates, p.fastest())
		}
	}
	slices.Sort(estimates)
	r.quorum.Store(int64(estimates[(len(estimates)-1)/2]))
}

// to returns the estimate for one peer.
func (r *roundTrips) to(id raft.ServerID) time.Duration {
	r.mu.Lock()
	defer r.mu.Unlock()
	if p := r.peers[id]; p != nil {
		return p.fastest()
	}
	return 0
}
