package transport

import (
	"io"
	"strings"

	"github.com/hashicorp/raft"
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
	group    uint32
	resolve  func(raftID string) (string, error)
	observer AckObserver
}

var _ raft.WithPreVote = (*groupTransport)(nil)

// SetHeartbeatHandler implements raft.Transport; see [Mux.Group].
func (*groupTransport) SetHeartbeatHandler(func(raft.RPC)) {}

// target encodes a node's Raft ID and current address for layer.Dial.
func (s *groupTransport) target(id raft.ServerID, addr raft.ServerAddress) raft.ServerAddress {
	if s.resolve != nil {
		if now, err := s.resolve(string(id)); err == nil {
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
func (s *groupTransport) AppendEntriesPipeline(id raft.ServerID, addr raft.ServerAddress) (raft.AppendPipeline, error) {
	p, err := s.NetworkTransport.AppendEntriesPipeline(id, s.target(id, addr))
	if err != nil {
		return nil, err
	}
	return newObservedPipeline(p, func(req *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) { s.appended(id, req, resp) }), nil
}

// AppendEntries implements raft.Transport.
func (s *groupTransport) AppendEntries(id raft.ServerID, addr raft.ServerAddress, req *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	err := s.NetworkTransport.AppendEntries(id, s.target(id, addr), req, resp)
	if err == nil {
		s.appended(id, req, resp)
	}
	return err
}

func (s *groupTransport) appended(id raft.ServerID, req *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) {
	if s.observer != nil && resp.Success {
		n := len(req.Entries)
		s.observer.Acknowledged(s.group, string(id), resp.Term, req.PrevLogEntry+uint64(n), n > 0)
	}
}

// RequestVote implements raft.Transport.
func (s *groupTransport) RequestVote(id raft.ServerID, addr raft.ServerAddress, req *raft.RequestVoteRequest, resp *raft.RequestVoteResponse) error {
	err := s.NetworkTransport.RequestVote(id, s.target(id, addr), req, resp)
	if err == nil && resp.Granted && s.observer != nil {
		s.observer.Voted(s.group, string(id), resp.Term)
	}
	return err
}

// RequestPreVote implements raft.WithPreVote.
func (s *groupTransport) RequestPreVote(id raft.ServerID, addr raft.ServerAddress, req *raft.RequestPreVoteRequest, resp *raft.RequestPreVoteResponse) error {
	return s.NetworkTransport.RequestPreVote(id, s.target(id, addr), req, resp)
}

// InstallSnapshot implements raft.Transport.
func (s *groupTransport) InstallSnapshot(id raft.ServerID, addr raft.ServerAddress, req *raft.InstallSnapshotRequest, resp *raft.InstallSnapshotResponse, data io.Reader) error {
	return s.NetworkTransport.InstallSnapshot(id, s.target(id, addr), req, resp, data)
}

// TimeoutNow implements raft.Transport.
func (s *groupTransport) TimeoutNow(id raft.ServerID, addr raft.ServerAddress, req *raft.TimeoutNowRequest, resp *raft.TimeoutNowResponse) error {
	return s.NetworkTransport.TimeoutNow(id, s.target(id, addr), req, resp)
}

// observedPipeline inspects responses before Raft receives them, and ends after the first that is
// not a success. Raft reads none after that one, but may go on sending, and a send blocks until
// earlier responses have been read (hashicorp/raft issue 612).
type observedPipeline struct {
	raft.AppendPipeline
	out  chan raft.AppendFuture
	stop chan struct{}
	done chan struct{}
}

func newObservedPipeline(p raft.AppendPipeline, look func(*raft.AppendEntriesRequest, *raft.AppendEntriesResponse)) *observedPipeline {
	w := &observedPipeline{AppendPipeline: p, out: make(chan raft.AppendFuture), stop: make(chan struct{}), done: make(chan struct{})}
	go w.pass(look)
	return w
}

func (w *observedPipeline) pass(look func(*raft.AppendEntriesRequest, *raft.AppendEntriesResponse)) {
	defer close(w.done)
	for {
		select {
		case f := <-w.AppendPipeline.Consumer():
			answered := f.Error() == nil
			if answered {
				look(f.Request(), f.Response())
			}
			last := !answered || !f.Response().Success || f.Response().Term > f.Request().Term
			select {
			case w.out <- f:
			case <-w.stop:
				return
			}
			if last {
				_ = w.AppendPipeline.Close() // fails the sends; Raft then calls Close
				return
			}
		case <-w.stop:
			return
		}
	}
}

// Consumer implements raft.AppendPipeline.
func (w *observedPipeline) Consumer() <-chan raft.AppendFuture { return w.out }

// Close implements raft.AppendPipeline. It is called once.
func (w *observedPipeline) Close() error {
	err := w.AppendPipeline.Close()
	close(w.stop)
	<-w.done
	return err
}
