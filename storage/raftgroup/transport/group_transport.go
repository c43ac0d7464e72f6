package transport

import (
	"io"
	"strings"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/trivium-mq/trivium/storage/wakeup"
)

// AckObserver is notified of what peers have acknowledged to this node: log entries and
// votes. Its methods run on Raft's goroutines and must not block.
type AckObserver interface {
	// Acknowledged reports that the peer's log matches this node's up to index. stored is
	// set if the peer has just persisted entries, and therefore the term. A peer with a
	// failing disk also acknowledges empty appends in a term that it could not persist.
	Acknowledged(group uint32, raftID string, term, index uint64, stored bool)
	// Voted reports that the peer has granted a vote in the term.
	Voted(group uint32, raftID string, term uint64)
}

// groupTransport sends every incoming RPC through Raft's main loop; see [Mux.Group]. It
// passes the target's Raft ID to the stream layer and responses to the AckObserver.
// Embedding preserves the optional interfaces.
type groupTransport struct {
	*raft.NetworkTransport
	requests <-chan raft.RPC
	group    uint32
	resolve  func(raftID string) (string, error)
	observer AckObserver
	times    roundTrips
}

var _ raft.WithPreVote = (*groupTransport)(nil)

// Consumer implements raft.Transport.
func (gt *groupTransport) Consumer() <-chan raft.RPC { return gt.requests }

// SetHeartbeatHandler implements raft.Transport; see [Mux.Group].
func (*groupTransport) SetHeartbeatHandler(func(raft.RPC)) {}

// RoundTrip returns the network's round-trip time to the nearer half of the peers that answer, or 0 if it
// is not known.
func (gt *groupTransport) RoundTrip() time.Duration { return time.Duration(gt.times.quorum.Load()) }

// These are the numbers of appends that a pipeline may have in flight. A follower syncs each append separately, so a
// nearby follower is faster with fewer, larger appends. A distant follower needs enough appends to fill the round trip.
const (
	nearAppends    = 2
	distantAppends = 24
)

// window returns the number of appends that may be in flight to a peer.
func (gt *groupTransport) window(id raft.ServerID) int {
	if gt.times.to(id) < LongRoundTrip {
		return nearAppends
	}
	return distantAppends
}

// slowAppend is the time per append from which a follower counts as slow, unless the round trip is similar.
const slowAppend = 100 * time.Millisecond

// followerPace tells whether a follower needs much longer to store an append than the network needs to carry it. A
// second append in flight would then only wait for a sync of its own, and that sync would delay all later entries.
type followerPace struct {
	slow     atomic.Bool
	answered time.Time // when the previous append was answered; only observe uses it
}

// observe records the times of an append with entries and of its response.
func (p *followerPace) observe(sent, answered time.Time, roundTrip time.Duration) {
	took := min(answered.Sub(sent), answered.Sub(p.answered)) // leave out the wait for earlier appends
	p.answered = answered
	p.slow.Store(took >= max(slowAppend, 4*roundTrip))
}

// target encodes a node's Raft ID and current address for layer.Dial.
func (gt *groupTransport) target(id raft.ServerID, addr raft.ServerAddress) raft.ServerAddress {
	if gt.resolve != nil {
		if now, err := gt.resolve(string(id)); err == nil {
			addr = raft.ServerAddress(now)
		}
	}
	return raft.ServerAddress(id) + "\x00" + addr
}

func splitTarget(addr raft.ServerAddress) (id, at string) {
	id, at, ok := strings.Cut(string(addr), "\x00")
	if !ok {
		return "", id
	}
	return id, at
}

// AppendEntriesPipeline implements raft.Transport.
func (gt *groupTransport) AppendEntriesPipeline(id raft.ServerID, addr raft.ServerAddress) (raft.AppendPipeline, error) {
	p, err := gt.NetworkTransport.AppendEntriesPipeline(id, gt.target(id, addr))
	if err != nil {
		return nil, err
	}

	var pace followerPace
	look := func(f raft.AppendFuture) {
		gt.appended(id, f.Request(), f.Response())
		if len(f.Request().Entries) > 0 {
			pace.observe(f.Start(), time.Now(), gt.times.to(id))
		}
	}
	window := func() int {
		if pace.slow.Load() {
			return 1
		}
		return gt.window(id)
	}
	return newObservedPipeline(p, look, window), nil
}

// AppendEntries implements raft.Transport.
func (gt *groupTransport) AppendEntries(
	id raft.ServerID,
	addr raft.ServerAddress,
	req *raft.AppendEntriesRequest,
	resp *raft.AppendEntriesResponse,
) error {
	sent := time.Now()
	err := gt.NetworkTransport.AppendEntries(id, gt.target(id, addr), req, resp)
	if err == nil {
		gt.times.observe(id, sent, time.Now())
		gt.appended(id, req, resp)
	}
	return err
}

func (gt *groupTransport) appended(id raft.ServerID, req *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) {
	if gt.observer != nil && resp.Success {
		n := len(req.Entries)
		gt.observer.Acknowledged(gt.group, string(id), resp.Term, req.PrevLogEntry+uint64(n), n > 0)
	}
}

// RequestVote implements raft.Transport.
func (gt *groupTransport) RequestVote(
	id raft.ServerID,
	addr raft.ServerAddress,
	req *raft.RequestVoteRequest,
	resp *raft.RequestVoteResponse,
) error {
	err := gt.NetworkTransport.RequestVote(id, gt.target(id, addr), req, resp)
	if err == nil && resp.Granted && gt.observer != nil {
		gt.observer.Voted(gt.group, string(id), resp.Term)
	}
	return err
}

// RequestPreVote implements raft.WithPreVote.
func (gt *groupTransport) RequestPreVote(
	id raft.ServerID,
	addr raft.ServerAddress,
	req *raft.RequestPreVoteRequest,
	resp *raft.RequestPreVoteResponse,
) error {
	sent := time.Now()
	err := gt.NetworkTransport.RequestPreVote(id, gt.target(id, addr), req, resp)
	if err == nil {
		gt.times.observePreVote(id, sent, time.Now())
	}
	return err
}

// InstallSnapshot implements raft.Transport.
func (gt *groupTransport) InstallSnapshot(
	id raft.ServerID,
	addr raft.ServerAddress,
	req *raft.InstallSnapshotRequest,
	resp *raft.InstallSnapshotResponse,
	data io.Reader,
) error {
	return gt.NetworkTransport.InstallSnapshot(id, gt.target(id, addr), req, resp, data)
}

// TimeoutNow implements raft.Transport.
func (gt *groupTransport) TimeoutNow(
	id raft.ServerID,
	addr raft.ServerAddress,
	req *raft.TimeoutNowRequest,
	resp *raft.TimeoutNowResponse,
) error {
	return gt.NetworkTransport.TimeoutNow(id, gt.target(id, addr), req, resp)
}

// observedPipeline inspects responses before Raft receives them, and closes the pipeline after the first response that
// is not a success. Raft reads no further responses after such a response, but may go on sending, and a send blocks
// until earlier responses have been read (hashicorp/raft issue 612). observedPipeline also limits the appends in
// flight, because the library's limit is fixed.
type observedPipeline struct {
	raft.AppendPipeline
	out  chan raft.AppendFuture
	stop chan struct{}
	done chan struct{}

	window   func() int
	inFlight atomic.Int64
	answered chan struct{} // signals that inFlight has fallen
}

func newObservedPipeline(p raft.AppendPipeline, look func(raft.AppendFuture), window func() int) *observedPipeline {
	w := &observedPipeline{
		AppendPipeline: p,
		out:            make(chan raft.AppendFuture),
		stop:           make(chan struct{}),
		done:           make(chan struct{}),
	}
	w.window, w.answered = window, make(chan struct{}, 1)
	go w.pass(look)
	return w
}

// AppendEntries implements raft.AppendPipeline. Like the library, it waits for room after it has sent the request
// rather than before, so that the next request has all entries that were added during the wait.
func (p *observedPipeline) AppendEntries(
	req *raft.AppendEntriesRequest,
	resp *raft.AppendEntriesResponse,
) (raft.AppendFuture, error) {
	f, err := p.AppendPipeline.AppendEntries(req, resp)
	if err != nil {
		return nil, err
	}

	p.inFlight.Add(1)
	for p.inFlight.Load() >= int64(p.window()) {
		select {
		case <-p.answered:
		case <-p.done:
			return nil, raft.ErrPipelineShutdown
		}
	}
	return f, nil
}

func (p *observedPipeline) pass(look func(raft.AppendFuture)) {
	defer close(p.done)
	for {
		select {
		case f := <-p.AppendPipeline.Consumer():
			answered := f.Error() == nil
			if answered {
				look(f)
			}
			last := !answered || !f.Response().Success || f.Response().Term > f.Request().Term

			select {
			case p.out <- f:
			case <-p.stop:
				return
			}

			if last {
				_ = p.AppendPipeline.Close() // fails the sends; Raft then calls Close
				return
			}

			p.inFlight.Add(-1)
			wakeup.Signal(p.answered)
		case <-p.stop:
			return
		}
	}
}

// Consumer implements raft.AppendPipeline.
func (p *observedPipeline) Consumer() <-chan raft.AppendFuture { return p.out }

// Close implements raft.AppendPipeline. It is called once.
func (p *observedPipeline) Close() error {
	err := p.AppendPipeline.Close()
	close(p.stop)
	<-p.done
	return err
}
