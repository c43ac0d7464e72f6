package cluster

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/trivium-mq/trivium/metasvc/beat"
	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/metasvc/transport"
)

// Member is this node's view of a cluster member.
type Member struct {
	Node, Raft, Incarnation string
	Address                 string            // cluster address
	Listeners               map[string]string // client addresses, by listener name
	Version                 string
	Learner                 bool // not a voter in at least one group that this node replicates
	Draining                bool
	Self                    bool
	Reachable               bool // within the last few seconds; always true for Self
	Low                     bool // reports low disk space
	Behind                  bool // a leader reports that it lags
	Reported                bool // sent a status heartbeat within the last few seconds
}

// sortedListeners returns the listener addresses sorted by name.
func sortedListeners(of map[string]string) []catalog.Listener {
	var out []catalog.Listener
	for _, name := range slices.Sorted(maps.Keys(of)) {
		out = append(out, catalog.Listener{Name: name, Address: of[name]})
	}
	return out
}

// Members returns the cluster members sorted by ID, or nil before Attach.
func (n *Node) Members() []Member {
	r := n.replicas.Load()
	if r == nil {
		return nil
	}
	self := n.Self()
	votes := map[string]int{}
	for i := range r.Groups {
		for _, s := range r.Groups[i].Raft.Servers() {
			if !s.Learner {
				votes[s.ID]++
			}
		}
	}
	var out []Member
	r.Catalog.State().Nodes(func(c *catalog.Node) {
		m := Member{Node: c.ID, Raft: c.Raft, Incarnation: c.Incarnation, Address: c.Address, Version: c.Version, Draining: c.Draining || c.Leaving,
			Listeners: map[string]string{}, Learner: votes[c.Raft] < len(r.Groups), Self: c.Raft == self.Raft}
		for _, f := range c.Listeners {
			m.Listeners[f.Name] = f.Address
		}
		reported := n.fresh(c.Raft)
		m.Reachable, m.Low = m.Self || reported != nil, reported != nil && reported.Low
		if reported != nil {
			m.Reported = true
		}
		m.Behind = n.behind(c.Raft)
		out = append(out, m)
	})
	return out
}

// fresh returns a peer's status if it is younger than statusTTL, and nil otherwise.
func (n *Node) fresh(raftID string) *Info {
	return n.statusSince(raftID, time.Now().Add(-statusTTL))
}

// statusSince returns the status that a peer has reported since the given time. It returns
// nil if there is none or the peer was refused.
func (n *Node) statusSince(raftID string, since time.Time) *Info {
	if a := n.peers.get(raftID); a.info != nil && a.refused == nil && !a.at.Before(since) {
		return a.info
	}
	return nil
}

func (n *Node) sharedSecret() []byte {
	if s := n.secret.Load(); s != nil {
		return *s
	}
	return n.cfg.Secret
}

// heartbeatLoop exchanges status heartbeats with all members, periodically and on
// triggerHeartbeat. An unresponsive peer does not delay the others.
func (n *Node) heartbeatLoop() {
	tick := beat.NewTicker(heartbeatInterval)
	defer tick.Stop()
	var work sync.WaitGroup
	defer work.Wait()
	var busy sync.Map // Raft IDs with a heartbeat in flight
	for {
		for _, p := range n.others() {
			address, err := n.resolve(p.Raft)
			if err != nil {
				continue
			}
			if _, asked := busy.LoadOrStore(p.Raft, true); asked {
				continue
			}
			work.Go(func() {
				defer busy.Delete(p.Raft)
				n.heartbeat(p, address)
			})
		}
		select {
		case <-tick.C:
		case <-n.heartbeatNow:
		case <-n.ctx.Done():
			return
		}
	}
}

// triggerHeartbeat starts a round of heartbeats immediately.
func (n *Node) triggerHeartbeat() {
	select {
	case n.heartbeatNow <- struct{}{}:
	default:
	}
}

// heartbeat exchanges status with one member and handles the outcome.
func (n *Node) heartbeat(p peer, address string) {
	err := n.exchange(n.ctx, p.Raft, address)
	r, refused := errors.AsType[*Refusal](err)
	if refused && r.From != "" && expelled(r) {
		n.expel(r)
	}
	if n.ctx.Err() == nil {
		// A timeout may only mean a busy machine (statusTTL covers it), and a starting
		// peer is reachable.
		starting := refused && r.Code == transport.CodeStarting
		if err != nil && !errors.Is(err, context.DeadlineExceeded) && !starting {
			n.peers.markUnreachable(p.Raft)
			n.cfg.Leaders.forget(p.Raft)
		}
		if !starting {
			n.logReachability(p, address, err)
		}
	}
	n.wakeReconciler()
}

// logReachability logs when a peer becomes unreachable or reachable again.
func (n *Node) logReachability(p peer, address string, err error) {
	if err == nil {
		if _, down := n.lastLogTime.LoadAndDelete(p.Raft); down {
			n.log.Info().Str("peer", p.Node).Msg("peer is reachable again")
		}
	} else if n.mayLog(p.Raft) {
		n.log.Warn().Err(err).Str("peer", p.Node).Str("address", address).Msg("peer is unreachable")
	}
}

// mayLog rate-limits log messages about a node.
func (n *Node) mayLog(raftID string) bool {
	if before, ok := n.lastLogTime.Load(raftID); ok && time.Since(before.(time.Time)) <= logInterval {
		return false
	}
	n.lastLogTime.Store(raftID, time.Now())
	return true
}

// others returns the other members from the catalog, or from the peer cache while the
// catalog lists none.
func (n *Node) others() []peer {
	var out []peer
	self := n.Self()
	if r := n.replicas.Load(); r != nil {
		r.Catalog.State().Nodes(func(m *catalog.Node) {
			if m.Raft != self.Raft {
				out = append(out, peer{Node: m.ID, Raft: m.Raft, Incarnation: m.Incarnation, Address: m.Address})
			}
		})
	}
	if len(out) == 0 {
		return n.peerCache.list()
	}
	return out
}

// answerHeartbeat handles the Heartbeat RPC.
func (n *Node) answerHeartbeat(_ context.Context, from Identity, req *heartbeatRequest) (*heartbeatReply, error) {
	err := n.checkMembership(from) // the peer may have been removed since its hello
	if err == nil {
		err = n.recordInfo(from, req.Info)
	}
	if err != nil {
		return &heartbeatReply{Refused: asRefusal(err)}, nil
	}
	n.peers.note(from.Raft, func(one *peerStatus) { one.asked = time.Now() })
	return &heartbeatReply{Info: n.info()}, nil
}

// wakeReconciler triggers a reconciliation.
func (n *Node) wakeReconciler() {
	select {
	case n.wake <- struct{}{}:
	default:
	}
}
