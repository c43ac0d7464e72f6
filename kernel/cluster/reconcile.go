package cluster

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/trivium-mq/trivium/metasvc"
	"github.com/trivium-mq/trivium/metasvc/beat"
	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/metasvc/raftgroup"
)

const (
	// observeEvery is the polling interval for leader changes.
	observeEvery = 100 * time.Millisecond
	// reconcileEvery is the interval between reconciliations, unless one is triggered.
	reconcileEvery = 200 * time.Millisecond
	// changeTime is the timeout of one membership change.
	changeTime = 10 * time.Second
	// changePause is the delay after a failed change.
	changePause = time.Second
	// logInterval is the minimum interval between repeats of a log message.
	logInterval = time.Minute
	// markEvery is the interval between the commit marks that a learner must reach.
	markEvery = 500 * time.Millisecond

	// maxVoters is the number of voters in a group. The catalog has maxCatalogVoters once
	// the cluster is that large.
	maxVoters        = 3
	maxCatalogVoters = 5
)

// leaderOf returns this node's view of a group's leader, or the zero value if the leader
// is changing.
func leaderOf(g *Group) leader {
	_, id := g.Raft.Leader()
	l := leader{id, g.Raft.Term()}
	if _, again := g.Raft.Leader(); again != id {
		return leader{}
	}
	return l
}

// observe tracks leaders and peer watermarks, updates the peer cache and detects this
// node's removal. It runs until Close.
func (n *Node) observe() {
	tick := beat.NewTicker(observeEvery)
	defer tick.Stop()
	seen := map[uint32]leader{}
	watermarks := watermarkStore{node: n, at: time.Now()}
	defer watermarks.write(true)
	for {
		r, self := n.replicas.Load(), n.Self()
		for i := range r.Groups {
			id := r.Groups[i].ID
			l := leaderOf(&r.Groups[i])
			if l.raft != "" && l.raft != self.Raft && l == seen[id] { // seen twice, so the term is this leader's and not a later one
				n.rollback.led(id, l.raft, l.term)
			}
			if l != seen[id] {
				n.triggerHeartbeat()
			}
			seen[id] = l
		}
		n.observeSelf(self)
		n.observeJoin(r, self)
		n.rollback.advanceFloors(r)
		watermarks.write(false)
		if n.keys != nil {
			n.keys.warn(time.Now())
		}
		peers, lone := n.others(), n.lone(r, self)
		if lone {
			peers = nil // the cached peers have been removed
		}
		if lone || len(peers) > 0 {
			if err := n.peerCache.set(self.Cluster, peers); err != nil {
				n.log.Warn().Err(err).Msg("failed to persist the peer cache; a restart may depend on the seeds")
			}
		}
		select {
		case <-tick.C:
		case <-n.ctx.Done():
			return
		}
	}
}

// lone reports whether this node is the only member. It checks the Raft configurations
// too, because a stale catalog may list only this node.
func (n *Node) lone(r *Replicas, self Identity) bool {
	known, others := false, false
	r.Catalog.State().Nodes(func(m *catalog.Node) {
		known = known || m.Raft == self.Raft
		others = others || m.Raft != self.Raft
	})
	for i := range r.Groups {
		if s := r.Groups[i].Raft.Servers(); len(s) != 1 || s[0].ID != self.Raft {
			return false
		}
	}
	return known && !others
}

// observeSelf checks that this node is still a member. It leaves the incarnation for peers
// to check, because a single node may have a new node file.
func (n *Node) observeSelf(self Identity) {
	s := n.replicas.Load().Catalog.State()
	if m, ok := s.Node(self.Node); s.Removed(self.Raft) || ok && m.Raft != self.Raft {
		if err := n.checkMembership(self); err != nil {
			n.expel(asRefusal(err))
		}
	}
}

// reconcile brings the groups that this node leads in line with the catalog, one change at
// a time. It runs until Close.
func (n *Node) reconcile() {
	tick := beat.NewTicker(reconcileEvery)
	defer tick.Stop()
	led := map[uint32]*leadership{}
	logged := map[uint32]lastLogged{}
	for {
		pause := false
		r := n.replicas.Load()
		for i := range r.Groups {
			g := &r.Groups[i]
			if leads, _ := g.Raft.Leader(); !leads || n.Refused() != nil {
				delete(led, g.ID)
				continue
			}
			if led[g.ID] == nil {
				led[g.ID] = &leadership{}
			}
			led[g.ID].mark.note(g.Raft.CommitIndex())
			if err := n.reconcileGroup(g, led[g.ID]); err != nil && n.ctx.Err() == nil {
				if c := logged[g.ID]; c.text != err.Error() || time.Since(c.at) > logInterval {
					logged[g.ID] = lastLogged{err.Error(), time.Now()}
					n.log.Warn().Err(err).Uint32("group", g.ID).Msg("failed to reconcile cluster membership; retrying")
				}
				pause = true
			}
		}
		if pause {
			select {
			case <-time.After(changePause):
			case <-n.ctx.Done():
				return
			}
		}
		select {
		case <-tick.C:
		case <-n.wake:
		case <-n.ctx.Done():
			return
		}
	}
}

// leadership is the reconciler's state for a group that this node leads.
type leadership struct {
	mark              mark
	transferCandidate transferCandidate
}

// lastLogged de-duplicates a repeated log message.
type lastLogged struct {
	text string
	at   time.Time
}

// mark is a recent commit index. A replica that has reached it lags by no more than the
// mark's age.
type mark struct {
	at, nextAt    time.Time
	index, newest uint64
}

func (m *mark) note(commit uint64) {
	if now := time.Now(); now.Sub(m.nextAt) >= markEvery {
		m.at, m.index = m.nextAt, m.newest
		m.nextAt, m.newest = now, commit
	}
}

// reconcileGroup makes the next pending change to a group that this node leads.
func (n *Node) reconcileGroup(g *Group, l *leadership) error {
	m := &l.mark
	ctx, cancel := context.WithTimeout(n.ctx, changeTime)
	defer cancel()
	if g.ID == metasvc.CatalogGroup {
		if err := n.reconcileCatalog(ctx); err != nil {
			return err
		}
	}
	state := n.replicas.Load().Catalog.State()
	leaving := leavers(state)
	w := wanted{self: n.Self().Raft, maxVoters: maxVoters, removed: func(raftID string) bool { return leaving[raftID] || state.Removed(raftID) }}
	state.Nodes(func(c *catalog.Node) {
		if !c.Leaving {
			w.nodes = append(w.nodes, c)
		}
	})
	w.ready = func(raftID string) bool { return n.caughtUp(raftID, g.ID, m) }
	if g.ID != metasvc.CatalogGroup { // a node that may lead all groups must be a catalog voter first
		w.ready = func(raftID string) bool { return n.votesInCatalog(raftID) && n.caughtUp(raftID, g.ID, m) }
	} else if len(w.nodes) >= maxCatalogVoters {
		w.maxVoters = maxCatalogVoters
	}
	c := w.next(g.Raft.Servers())
	if c.act != nothing {
		return n.perform(ctx, g, c, m)
	}
	if self, ok := state.Node(n.Self().Node); ok && self.Draining && n.drains(g) {
		return n.transferAway(ctx, g, m)
	}
	if successor := n.healthierVoter(g, m); successor != "" {
		n.log.Warn().Uint32("group", g.ID).Str("to", successor).Stringer("disk", n.diskHealth()).Msg("transferring leadership because the disk is low or slow")
		return g.handOver(ctx, successor)
	}
	return n.transferForReach(ctx, g, &l.transferCandidate)
}

// leavers returns the Raft IDs of the nodes being removed.
func leavers(state *catalog.State) map[string]bool {
	out := map[string]bool{}
	state.Nodes(func(c *catalog.Node) {
		if c.Leaving {
			out[c.Raft] = true
		}
	})
	return out
}

// votesInCatalog reports whether a node is a voter in the local catalog configuration.
func (n *Node) votesInCatalog(raftID string) bool {
	for _, s := range n.replicas.Load().group(metasvc.CatalogGroup).Raft.Servers() {
		if s.ID == raftID {
			return !s.Learner
		}
	}
	return false
}

// perform applies a membership change.
func (n *Node) perform(ctx context.Context, g *Group, c change, m *mark) error {
	log := n.log.Info().Uint32("group", g.ID).Str("node", c.server.ID)
	switch c.act {
	case stepDown:
		return n.transferAway(ctx, g, m)
	case remove:
		log.Msg("removing node from Raft group")
		return g.Raft.RemoveServer(ctx, c.server.ID)
	default:
		log.Str("address", c.server.Address).Bool("learner", c.server.Learner).Msg("adding or updating node in Raft group")
		return g.Raft.AddServer(ctx, c.server)
	}
}

// reconcileCatalog updates the catalog's node records from the status heartbeats.
func (n *Node) reconcileCatalog(ctx context.Context) error {
	r := n.replicas.Load()
	state, self := r.Catalog.State(), n.Self()
	var ops []catalog.Op
	put := func(i Info) {
		now := catalog.Node{ID: i.Node, Raft: i.Raft, Incarnation: i.Incarnation, Address: i.Address, Listeners: i.Listeners, Version: i.Version}
		old, ok := state.Node(i.Node)
		if ok {
			now.Draining, now.Leaving = old.Draining, old.Leaving
		}
		if !ok && i.Raft == self.Raft && !state.Removed(i.Raft) || ok && old.Raft == i.Raft && !equal(*old, now) {
			ops = append(ops, catalog.PutNode{Node: now})
		}
	}
	put(n.info())
	for _, p := range n.others() {
		if i := n.fresh(p.Raft); i != nil {
			put(*i)
		}
	}
	state.Nodes(func(c *catalog.Node) {
		if c.Leaving && !n.inGroups(c.Raft) { // mark it removed only now: it stops on seeing the mark, and the groups needed it until here
			ops = append(ops, catalog.DropNode{ID: c.ID})
		}
	})
	if len(ops) == 0 {
		return nil
	}
	_, err := r.Catalog.Do(ctx, ops...)
	return err
}

func equal(a, b catalog.Node) bool {
	return a.Raft == b.Raft && a.Incarnation == b.Incarnation && a.Address == b.Address && a.Version == b.Version &&
		a.Draining == b.Draining && a.Leaving == b.Leaving && slices.Equal(a.Listeners, b.Listeners)
}

// caughtUp reports whether a replica has committed up to the mark and has every segment.
// With a nil mark only the segments are checked.
func (n *Node) caughtUp(raftID string, group uint32, m *mark) bool {
	i := n.fresh(raftID)
	if i == nil || m != nil && (m.at.IsZero() || n.peers.get(raftID).at.Before(m.at)) {
		return false
	}
	for _, g := range i.Groups {
		if g.Group == group {
			return g.FullyReplicated && (m == nil || g.Commit >= m.index) // Applied does not count Raft's own entries
		}
	}
	return false
}

// drains reports whether a draining node transfers this group itself. The catalog's
// leadership follows that of the placement group.
func (n *Node) drains(g *Group) bool {
	return g.ID != metasvc.CatalogGroup || len(n.replicas.Load().Groups) == 1
}

// transferAway transfers leadership to the best other voter.
func (n *Node) transferAway(ctx context.Context, g *Group, m *mark) error {
	successors := n.successors(g, m)
	if len(successors) == 0 { // under load no voter may appear caught up; Raft then waits for one or fails
		successors = n.successors(g, nil)
	}
	if len(successors) == 0 {
		return errors.New("no other voter can take over leadership")
	}
	n.log.Info().Uint32("group", g.ID).Str("to", successors[0]).Msg("transferring leadership")
	return g.handOver(ctx, successors[0])
}

// successors returns the voters that can take over a group, ordered by disk health and
// then by longest log.
func (n *Node) successors(g *Group, m *mark) []string {
	state := n.replicas.Load().Catalog.State()
	draining := map[string]bool{}
	state.Nodes(func(c *catalog.Node) { draining[c.Raft] = c.Draining || c.Leaving })
	last, disk := map[string]uint64{}, map[string]diskHealth{}
	var out []string
	for _, s := range g.Raft.Servers() {
		reported := n.fresh(s.ID) // read once: the status may expire at any moment
		if reported == nil || s.ID == n.Self().Raft || s.Learner || draining[s.ID] || state.Removed(s.ID) || !n.caughtUp(s.ID, g.ID, m) {
			continue
		}
		out, disk[s.ID] = append(out, s.ID), reported.diskHealth()
		for _, i := range reported.Groups {
			if i.Group == g.ID {
				last[s.ID] = i.Last
			}
		}
	}
	slices.SortStableFunc(out, func(a, b string) int { return cmp.Or(cmp.Compare(disk[a], disk[b]), cmp.Compare(last[b], last[a])) })
	return out
}

// action is a kind of membership change.
type action int

const (
	nothing action = iota
	remove
	put      // add, change the address, or promote
	stepDown // the leader is being removed and must transfer leadership first
)

type change struct {
	act    action
	server raftgroup.Server
}

// wanted is the desired membership of a group.
type wanted struct {
	self      string // Raft ID of the leader
	nodes     []*catalog.Node
	removed   func(raftID string) bool
	ready     func(raftID string) bool // caught up and fully replicated
	maxVoters int
}

// next returns the next change. It never removes the last voter and promotes only ready
// learners.
func (w *wanted) next(have []raftgroup.Server) change {
	voters, known := 0, map[string]raftgroup.Server{}
	for _, s := range have {
		known[s.ID] = s
		if !s.Learner {
			voters++
		}
	}
	for _, s := range have {
		if !w.removed(s.ID) || !s.Learner && voters == 1 {
			continue
		}
		if s.ID == w.self {
			return change{stepDown, s}
		}
		return change{remove, s}
	}
	if len(w.nodes) > 1 { // a single node does not log address changes
		for _, c := range w.nodes {
			if s, ok := known[c.Raft]; ok && s.Address != c.Address {
				s.Address = c.Address
				return change{put, s}
			}
		}
	}
	for _, c := range w.nodes {
		if _, ok := known[c.Raft]; !ok {
			return change{put, raftgroup.Server{ID: c.Raft, Address: c.Address, Learner: true}}
		}
	}
	for _, c := range w.nodes {
		if s := known[c.Raft]; voters < w.maxVoters && s.Learner && w.ready(c.Raft) {
			s.Learner = false
			return change{put, s}
		}
	}
	return change{}
}
