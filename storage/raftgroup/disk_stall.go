package raftgroup

import (
	"errors"
	"time"

	"github.com/hashicorp/raft"
)

// stallFactor is how many heartbeat timeouts a write and fsync may take before the disk
// counts as stalled. A disk that is merely slow only delays publishes.
const stallFactor = 10

var errDiskStalled = errors.New("disk stalled: leader is muted")

// muteTransport suppresses the outgoing appends of a leader whose disk has stalled. Such a
// leader cannot commit, possibly forever, but its heartbeats need no disk and would
// prevent an election. Incoming RPCs need no muting: the node can neither vote nor follow
// a new leader before it has written the new term, and inboundTransport answers no heartbeats
// during a stall.
type muteTransport struct {
	peerTransport
	now func() bool
}

// diskStalled reports whether a log write has been in progress for too long.
func (g *Group) diskStalled() bool {
	return g.cfg.Group.WriteDuration() >= stallFactor*g.cfg.Timing.Heartbeat
}

// checkDiskStall reports a loss of leadership to Watch if the disk has stalled, and then mutes the transport. Another
// leader may be elected meanwhile, so the node stays muted until the library steps down. The library does that for lack
// of responses, as soon as it is not blocked in a write. Only supervise calls checkDiskStall.
func (g *Group) checkDiskStall() {
	l := g.leadership.Load()
	if !l.Leader || !g.diskStalled() || g.Lease() == Forever { // the library never steps down without another voter
		return
	}
	g.logDiskStall()
	g.lease.Begin(0, raft.Configuration{})
	g.announce(Leadership{Term: l.Term})
	g.mute.Store(true)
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
			if g.mute.Load() {
				return 0, errDiskStalled
			}
			return index, err
		case <-disk.C:
			if g.diskStalled() && len(g.voters()) > 0 && !g.mute.Swap(true) {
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
	if t.now() {
		return errDiskStalled
	}
	return t.peerTransport.AppendEntries(id, addr, req, resp)
}

// AppendEntriesPipeline implements raft.Transport. Pipelines are muted too, because Raft
// also sends empty appends through them.
func (t *muteTransport) AppendEntriesPipeline(id raft.ServerID, addr raft.ServerAddress) (raft.AppendPipeline, error) {
	if t.now() {
		return nil, errDiskStalled
	}
	p, err := t.peerTransport.AppendEntriesPipeline(id, addr)
	if err != nil {
		return nil, err
	}
	return &mutePipeline{p, t.now}, nil
}

type mutePipeline struct {
	raft.AppendPipeline
	now func() bool
}

// AppendEntries implements raft.AppendPipeline.
func (p *mutePipeline) AppendEntries(
	req *raft.AppendEntriesRequest,
	resp *raft.AppendEntriesResponse,
) (raft.AppendFuture, error) {
	if p.now() {
		return nil, errDiskStalled
	}
	return p.AppendPipeline.AppendEntries(req, resp)
}
