package raftgroup

import (
	"errors"
	"time"

	"github.com/hashicorp/raft"
)

// stallFactor is how many heartbeat timeouts a write and fsync may take before the disk
// counts as stalled. A disk that is merely slow only delays publishes.
const stallFactor = 10

var errMuted = errors.New("the leader has given up its term")

// muteTransport suppresses the outgoing appends of a term that the leader has abandoned, because its disk has stalled
// or a transfer has failed. The library has no call to step down, and its heartbeats would prevent an election.
//
// Incoming RPCs need no muting. A node with a stalled disk can neither vote nor follow a new leader before it has
// written the new term, and inboundTransport answers no heartbeats during a stall.
type muteTransport struct {
	peerTransport
	lease *Lease
}

// diskStalled reports whether a log write has been in progress for too long.
func (g *Group) diskStalled() bool {
	return g.cfg.Group.WriteDuration() >= stallFactor*g.cfg.Timing.Heartbeat
}

// checkDiskStall reports a loss of leadership to Watch if the disk has stalled, and then abandons the term. Another
// leader may be elected meanwhile, so the term stays muted until the library steps down. The library does that for lack
// of responses, as soon as it is not blocked in a write. Only supervise calls checkDiskStall.
func (g *Group) checkDiskStall() {
	l := g.leadership.Load()
	if !l.Leader || !g.diskStalled() || g.Lease() == Forever { // the library never steps down without another voter
		return
	}
	g.logDiskStall()
	g.lease.Begin(0, raft.Configuration{})
	g.announce(Leadership{Term: l.Term})
	g.lease.abandon(l.Term)
}

// firstBarrier appends the barrier that starts a leadership and returns its index. If the
// disk stalls on that write, the leader is muted as in checkDiskStall. Only supervise
// calls it.
func (g *Group) firstBarrier(r *raft.Raft) (index uint64, err error) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		f := g.barrier(r)
		if err = f.Error(); err == nil {
			index = f.Index()
		}
	}()

	disk := time.NewTicker(g.cfg.Timing.Heartbeat)
	defer disk.Stop()

	for {
		select {
		case <-done:
			return index, err
		case <-disk.C:
			term := r.CurrentTerm()
			leads := r.State() == raft.Leader && !g.lease.isAbandoned(term)
			if leads && g.diskStalled() && len(g.voters()) > 0 {
				g.lease.abandon(term)
				g.logDiskStall()
			}
		}
	}
}

func (g *Group) logDiskStall() {
	g.cfg.Logger.Error().Uint32("data_group", g.cfg.Group.ID()).Dur("for", g.cfg.Group.WriteDuration()).
		Msg("log write has stalled; giving up leadership")
}

// AppendEntries implements raft.Transport.
func (t *muteTransport) AppendEntries(
	id raft.ServerID,
	addr raft.ServerAddress,
	req *raft.AppendEntriesRequest,
	resp *raft.AppendEntriesResponse,
) error {
	if t.lease.isAbandoned(req.Term) {
		return errMuted
	}
	return t.peerTransport.AppendEntries(id, addr, req, resp)
}

// AppendEntriesPipeline implements raft.Transport. Pipelines are muted too, because Raft
// also sends empty appends through them.
func (t *muteTransport) AppendEntriesPipeline(id raft.ServerID, addr raft.ServerAddress) (raft.AppendPipeline, error) {
	p, err := t.peerTransport.AppendEntriesPipeline(id, addr)
	if err != nil {
		return nil, err
	}
	return &mutePipeline{p, t.lease}, nil
}

type mutePipeline struct {
	raft.AppendPipeline
	lease *Lease
}

// AppendEntries implements raft.AppendPipeline.
func (p *mutePipeline) AppendEntries(
	req *raft.AppendEntriesRequest,
	resp *raft.AppendEntriesResponse,
) (raft.AppendFuture, error) {
	if p.lease.isAbandoned(req.Term) {
		return nil, errMuted
	}
	return p.AppendPipeline.AppendEntries(req, resp)
}
