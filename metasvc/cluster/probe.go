package cluster

import (
	"context"
	"time"

	"github.com/trivium-mq/trivium/kernel/kernelpb"
	"github.com/trivium-mq/trivium/metasvc/cluster/clusterpb"
)

// pingSteps divides the time of a ping. A pause of the pinging node then uses up only one step.
const pingSteps = 6

// Unreachable reports whether no node reaches a member: this node and all others that answer have
// pinged it without a reply for the given time, and together they are a majority. It is therefore
// false on a node that is cut off itself. It returns as soon as a ping succeeds.
func (mgr *Manager) Unreachable(ctx context.Context, raftID string, wait time.Duration) bool {
	// A member that has failed as well delays the result by this margin.
	ctx, cancel := context.WithTimeout(ctx, wait+wait/2)
	defer cancel()
	type answer struct{ given, reached bool }
	others := mgr.others()
	answers := make(chan answer, len(others))
	for _, p := range others {
		go func() {
			if p.Raft == raftID {
				reached, err := mgr.ping(ctx, raftID, wait)
				answers <- answer{err == nil, reached}
				return
			}
			var reply *clusterpb.ProbeReply
			client, err := mgr.peerClient(ctx, p.Raft)
			if err == nil {
				reply, err = client.Probe(ctx, &clusterpb.ProbeRequest{Raft: raftID, WaitMillis: uint32(wait.Milliseconds())})
			}
			answers <- answer{err == nil, reply.GetReached()}
		}()
	}
	failed := 0
	for range others {
		switch a := <-answers; {
		case a.reached:
			return false
		case a.given:
			failed++
		}
	}
	return raftID != mgr.Self().Raft && 2*failed > len(others)+1
}

// ping reports whether a member answers within the given time, on any path. The error is that of ctx.
func (mgr *Manager) ping(ctx context.Context, raftID string, wait time.Duration) (reached bool, _ error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	answered := make(chan struct{}, pingSteps)
	for range pingSteps {
		go func() {
			client, err := mgr.peerClient(ctx, raftID)
			if err == nil {
				_, err = client.Ping(ctx, &kernelpb.Empty{})
			}
			if err == nil {
				answered <- struct{}{}
			}
		}()
		select {
		case <-answered:
			return true, nil
		case <-time.After(wait / pingSteps):
		case <-ctx.Done():
			return false, ctx.Err()
		}
	}
	return len(answered) > 0, nil
}

// relayedGroups returns the replicas of a member that sends no heartbeats but can be reached
// through a relay, or nil. Without them this node would not find the groups that it leads.
func (mgr *Manager) relayedGroups(raftID string) []*GroupInfo {
	if len(mgr.relaysTo(raftID)) == 0 {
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

// Ping implements clusterpb.PeerServer.
func (peerService) Ping(context.Context, *kernelpb.Empty) (*kernelpb.Empty, error) {
	return &kernelpb.Empty{}, nil
}

// Probe implements clusterpb.PeerServer.
func (s peerService) Probe(ctx context.Context, req *clusterpb.ProbeRequest) (*clusterpb.ProbeReply, error) {
	if _, err := s.node.memberCaller(ctx); err != nil {
		return nil, err
	}
	reached, err := s.node.ping(ctx, req.Raft, time.Duration(req.WaitMillis)*time.Millisecond)
	return &clusterpb.ProbeReply{Reached: reached}, err
}

// Status implements clusterpb.PeerServer.
func (s peerService) Status(ctx context.Context, _ *kernelpb.Empty) (*Info, error) {
	if _, err := s.node.memberCaller(ctx); err != nil {
		return nil, err
	}
	return s.node.info(), nil
}
