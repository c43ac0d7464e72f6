package cluster

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trivium-mq/trivium/metasvc"
	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/metasvc/cluster/clusterpb"
	"github.com/trivium-mq/trivium/storage/raftgroup/beat"
	"github.com/trivium-mq/trivium/storage/raftgroup/transport"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

// Member is this node's view of a cluster member.
type Member struct {
	Node, Raft, Incarnation string
	Address                 string            // cluster address
	Listeners               map[string]string // client addresses, by listener name
	Version, Zone           string
	Draining                bool
	Self                    bool
	Reachable               bool // within the last few seconds; always true for Self
	Low                     bool // reports low disk space
	Behind                  bool // a leader reports that it lags
	Voter                   bool // the catalog's leader reports that it votes in the catalog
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
func (mgr *Manager) Members() (out []Member) {
	if mgr.replicas.Load() == nil {
		return nil
	}
	v := mgr.view()
	for _, c := range v.nodes {
		out = append(out, v.member(c))
	}
	return out
}

func (v *view) member(c *catalog.Node) Member {
	m := Member{
		Node:        c.ID,
		Raft:        c.Raft,
		Incarnation: c.Incarnation,
		Address:     c.Address,
		Version:     c.Version,
		Zone:        c.Zone,
		Draining:    c.Draining || c.Leaving,
		Listeners:   map[string]string{},
		Self:        c.Raft == v.self,
		Reachable:   v.up(c.Raft),
		Low:         v.infos[c.Raft].GetLow(),
	}
	for _, f := range c.Listeners {
		m.Listeners[f.Name] = f.Address
	}
	for _, i := range v.infos {
		m.Behind = m.Behind || slices.ContainsFunc(i.Groups, func(g *GroupInfo) bool { return slices.Contains(g.Behind, c.Raft) })
		m.Voter = m.Voter || slices.ContainsFunc(i.Groups, func(g *GroupInfo) bool {
			return g.Group == metasvc.CatalogGroup && g.Leads && slices.Contains(g.Voters, c.Raft)
		})
	}
	return m
}

// fresh returns a peer's status if it is younger than statusTTL, and nil otherwise.
func (mgr *Manager) fresh(raftID string) *Info {
	if s := mgr.peers.get(raftID); s.reportedSince(time.Now().Add(-statusTTL)) {
		return s.info
	}
	return nil
}

// reachable returns the other members that have sent a status recently. The rest send a
// heartbeat when they return.
func (mgr *Manager) reachable() []peer {
	return slices.DeleteFunc(mgr.others(), func(p peer) bool { return mgr.fresh(p.Raft) == nil })
}

func (mgr *Manager) sharedSecret() []byte {
	if s := mgr.secret.Load(); s != nil {
		return *s
	}
	return mgr.cfg.Secret
}

// heartbeatLoop exchanges status heartbeats with all members, periodically and on
// triggerHeartbeat. An unresponsive peer does not delay the others.
func (mgr *Manager) heartbeatLoop() {
	tick := beat.NewTicker(heartbeatInterval)
	defer tick.Stop()

	var work sync.WaitGroup
	defer work.Wait()

	var rounds sync.Map // Raft ID to *atomic.Int32: exchanges requested and not finished
	for begun := time.Now(); ; {
		mgr.compareClocks()
		for _, p := range mgr.everyone() {
			entry, _ := rounds.LoadOrStore(p.Raft, new(atomic.Int32))
			if due := entry.(*atomic.Int32); due.Add(1) == 1 {
				work.Go(func() { // a request during an exchange causes one more, with a newer status
					for k := int32(1); k > 0 && mgr.ctx.Err() == nil; k = due.Add(-k) {
						mgr.heartbeat(p)
					}
				})
			}
		}

		var soon <-chan time.Time
		if !mgr.joinDone() && time.Since(begun) < joinHeartbeatTime {
			soon = time.After(joinHeartbeatInterval)
		}
		select {
		case <-tick.C:
		case <-soon:
		case <-mgr.heartbeatNow:
		case <-mgr.ctx.Done():
			return
		}
	}
}

// triggerHeartbeat starts a round of heartbeats immediately.
func (mgr *Manager) triggerHeartbeat() {
	wakeup.Signal(mgr.heartbeatNow)
}

// heartbeat exchanges status with one member and handles the outcome.
func (mgr *Manager) heartbeat(p peer) {
	address, err := mgr.resolve(p.Raft)
	if err != nil {
		return
	}

	err = mgr.exchange(mgr.ctx, p.Raft, address)
	r, refused := errors.AsType[*Refusal](err)
	if refused && r.From != "" && expelled(r) {
		mgr.expel(r)
	}
	if Replaced(err) {
		if fence := mgr.confirmFence(p); fence != nil {
			mgr.expel(fence)
		}
	}

	if mgr.ctx.Err() == nil {
		// A timeout may only mean a busy machine (statusTTL covers it), and a starting
		// peer is reachable.
		starting := refused && r.Code == transport.CodeStarting
		if err != nil && !errors.Is(err, context.DeadlineExceeded) && !starting {
			mgr.peers.markUnreachable(p.Raft)
		}
		if mgr.fresh(p.Raft) == nil {
			mgr.cfg.Leaders.report(p.Raft, mgr.relayedGroups(p.Raft))
		}
		if !starting {
			mgr.logReachability(p, address, err)
		}
	}
}

// logReachability logs when a peer becomes unreachable or reachable again.
func (mgr *Manager) logReachability(p peer, address string, err error) {
	if err == nil {
		if _, down := mgr.lastLogTime.LoadAndDelete(p.Raft); down {
			mgr.log.Info().Str("peer", p.Node).Msg("peer is reachable again")
		}
	} else if mgr.mayLog(p.Raft) {
		mgr.log.Warn().Err(err).Str("peer", p.Node).Str("address", address).Msg("peer is unreachable")
	}
}

// mayLog rate-limits log messages about a node.
func (mgr *Manager) mayLog(raftID string) bool {
	if before, ok := mgr.lastLogTime.Load(raftID); ok && time.Since(before.(time.Time)) <= logInterval {
		return false
	}
	mgr.lastLogTime.Store(raftID, time.Now())
	return true
}

// others is like everyone, but omits the standby.
func (mgr *Manager) others() []peer { return slices.DeleteFunc(mgr.everyone(), peer.isStandby) }

// everyone returns the other members from the catalog, or from the peer cache while the
// catalog lists none.
func (mgr *Manager) everyone() []peer {
	var out []peer
	self := mgr.Self()
	if r := mgr.replicas.Load(); r != nil {
		r.Catalog.State().AllNodes(func(m *catalog.Node) {
			if m.Raft != self.Raft {
				out = append(out, peer{Node: m.ID, Raft: m.Raft, Incarnation: m.Incarnation, Address: m.Address})
			}
		})
	}
	if len(out) == 0 {
		return mgr.peerCache.list()
	}
	return out
}

// Heartbeat implements clusterpb.NodeServer.
func (s service) Heartbeat(ctx context.Context, info *Info) (*clusterpb.HeartbeatReply, error) {
	from, err := s.clusterCaller(ctx)
	if err != nil {
		return nil, err
	}
	// Since its hello, the peer may have been removed or the cluster version raised.
	if err = cmp.Or(s.checkMembership(from), checkVersions(s.Self(), from)); err == nil {
		err = s.recordInfo(from, info, time.Time{})
	}
	if err != nil {
		return &clusterpb.HeartbeatReply{Refused: encodeRefusal(err)}, nil
	}
	s.peers.note(from.Raft, func(one *peerStatus) { one.asked = time.Now() })
	return &clusterpb.HeartbeatReply{Info: s.info()}, nil
}

// wakeReconciler triggers a reconciliation.
func (mgr *Manager) wakeReconciler() {
	wakeup.Signal(mgr.wake)
}
