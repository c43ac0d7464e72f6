package cluster

import (
	"context"
	"errors"
	"syscall"

	"github.com/trivium-mq/trivium/kernel/kernelpb"
	"github.com/trivium-mq/trivium/metasvc/cluster/clusterpb"
	"github.com/trivium-mq/trivium/storage/raftgroup/transport"
)

// PortClosed reports whether this node and enough others to form a majority find the cluster port of
// a member closed, as after a crash of its process. The port of a node that hangs or is cut off is
// not closed, even if a firewall rejects connections to it. It returns false when ctx ends.
func (mgr *Manager) PortClosed(ctx context.Context, raftID string) bool {
	if !mgr.refuses(ctx, raftID) {
		return false
	}

	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	others := mgr.others()
	answers := make(chan bool, len(others))
	for _, p := range others {
		go func() { answers <- p.Raft != raftID && mgr.findsClosed(ctx, p.Raft, raftID) }()
	}

	closed := 1
	for range others {
		if <-answers {
			closed++
		}
		if 2*closed > len(others)+1 {
			return true
		}
	}
	return false
}

// refuses reports whether a member has closed its idle connection, and its host refuses a new one.
func (mgr *Manager) refuses(ctx context.Context, raftID string) bool {
	if !mgr.idle.closedInOrder(raftID) {
		return false
	}

	address, err := mgr.resolve(raftID)
	if err != nil {
		return false
	}
	c, _, err := mgr.mux.Dial(ctx, address, transport.Hello{Kind: transport.KindRPC, To: raftID})
	if err == nil {
		closeSocket(c)
	}
	return errors.Is(err, syscall.ECONNREFUSED)
}

// findsClosed asks the member witness to run refuses for raftID, and returns the answer, or false after an error.
func (mgr *Manager) findsClosed(ctx context.Context, witness, raftID string) bool {
	client, err := mgr.peerClient(ctx, witness)
	if err != nil {
		return false
	}
	reply, _ := client.Probe(ctx, &clusterpb.ProbeRequest{Raft: raftID}) // nil after an error
	return reply.GetClosed()
}

// relayedGroups returns the replicas of a member that sends no heartbeats but can be reached through a relay, or nil.
// Without this list, this node would not learn which groups that member leads.
func (mgr *Manager) relayedGroups(raftID string) []*GroupInfo {
	if mgr.isStandby() || len(mgr.relaysTo(raftID)) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(mgr.ctx, heartbeatTimeout)
	defer cancel()
	client, err := mgr.peerClient(ctx, raftID)
	if err != nil {
		return nil
	}
	info, _ := client.Status(ctx, &kernelpb.Empty{}) // nil after an error
	return info.GetGroups()
}

func (mgr *Manager) peerClient(ctx context.Context, raftID string) (clusterpb.PeerClient, error) {
	conn, err := mgr.BrokerConn(ctx, raftID)
	return clusterpb.NewPeerClient(conn), err
}

// peerService implements clusterpb.PeerServer.
type peerService struct{ node *Manager }

// Probe implements clusterpb.PeerServer.
func (s peerService) Probe(ctx context.Context, req *clusterpb.ProbeRequest) (*clusterpb.ProbeReply, error) {
	if _, err := s.node.memberCaller(ctx); err != nil {
		return nil, err
	}
	return &clusterpb.ProbeReply{Closed: s.node.refuses(ctx, req.Raft)}, nil
}

// Status implements clusterpb.PeerServer.
func (s peerService) Status(ctx context.Context, _ *kernelpb.Empty) (*Info, error) {
	if _, err := s.node.memberCaller(ctx); err != nil {
		return nil, err
	}
	return s.node.info(), nil
}
