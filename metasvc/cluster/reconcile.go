package cluster

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"github.com/trivium-mq/trivium/metasvc"
	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/metasvc/version"
	"github.com/trivium-mq/trivium/storage/background"
	"github.com/trivium-mq/trivium/storage/raftgroup"
	"github.com/trivium-mq/trivium/storage/raftgroup/beat"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

const (
	// reconcileEvery is the interval between reconciliations, unless one is triggered.
	reconcileEvery = 200 * time.Millisecond
	// changeTime is the timeout of one step.
	changeTime = 10 * time.Second
	// changePause is the delay after a failed step.
	changePause = time.Second
	// logInterval is the minimum interval between repeats of a log message.
	logInterval = time.Minute
	// markEvery is the interval between the commit marks that a learner must reach.
	markEvery = 500 * time.Millisecond

	// The catalog has catalogVoters voters, or maxCatalogVoters once the cluster is that large.
	catalogVoters    = 3
	maxCatalogVoters = 5
)

// step is a change that may block.
type step func(ctx context.Context) error

// task runs one step at a time, so that a slow group does not delay the others.
type task struct {
	busy   atomic.Bool
	logged lastLogged // owned by the running step
}

// lastLogged de-duplicates a repeated log message.
type lastLogged struct {
	text string
	at   time.Time
}

// due reports whether err should be logged now.
func (l *lastLogged) due(err error) bool {
	if l.text == err.Error() && time.Since(l.at) <= logInterval {
		return false
	}
	*l = lastLogged{err.Error(), time.Now()}
	return true
}

// groupTasks is the reconciler's state for one group.
type groupTasks struct {
	task
	leadership leadership
}

// leadership is the reconciler's state for a group in the last term that this node led.
type leadership struct {
	term      uint64
	since     time.Time
	mark      mark
	faster    transferCandidate // a voter whose disk is not slow
	better    transferCandidate // a voter with better connectivity
	preferred transferCandidate
	returned  handBack // kept across terms
}

// mark is a recent commit index that a learner must reach before it is promoted. A replica that has reached index lags
// by no more than the time since at. newest, taken at nextAt, replaces index after markEvery.
type mark struct {
	at, nextAt    time.Time
	index, newest uint64
}

func (m *mark) note(commit uint64) {
	switch now := time.Now(); {
	case m.at.IsZero():
		*m = mark{now, now, commit, commit}
	case now.Sub(m.nextAt) >= markEvery:
		*m = mark{m.nextAt, now, m.newest, commit}
	}
}

// reconcile brings this node's replicas and the groups that it leads in line with the
// catalog. It runs until Close.
func (mgr *Manager) reconcile() {
	tick := beat.NewTicker(reconcileEvery)
	defer tick.Stop()

	var records task // the catalog leader's node and data group records
	groups := map[uint32]*groupTasks{}
	for {
		if mgr.Refused() == nil && !mgr.stopping.Load() {
			mgr.reconcileOnce(&records, groups)
		}
		select {
		case <-tick.C:
		case <-mgr.wake:
		case <-mgr.ctx.Done():
			return
		}
	}
}

// reconcileOnce starts the next step of each idle task.
func (mgr *Manager) reconcileOnce(records *task, groups map[uint32]*groupTasks) {
	idle := map[uint32]bool{} // read before the view, which must include the effects of finished steps
	for id, t := range groups {
		idle[id] = !t.busy.Load()
	}

	recordsIdle := !records.busy.Load()
	v := mgr.view()
	mgr.observeJoin(v)
	mgr.settings.observe(v)
	mgr.observeLoads(v)
	run := func(id uint32, d *catalog.DataGroup) {
		if groups[id] == nil {
			groups[id], idle[id] = &groupTasks{}, true
		}
		if !idle[id] {
			return
		}

		t, next := groups[id], step(nil)
		if d != nil {
			next = mgr.replicaStep(v, d)
		}
		if status := v.replica(v.self, id); next == nil && status.GetLeads() {
			next = mgr.leaderStep(v, status, d, &t.leadership)
		}
		mgr.start(&t.task, id, next)
	}

	run(metasvc.CatalogGroup, nil)
	v.state.DataGroups(func(d *catalog.DataGroup) { run(d.ID, d) })
	switch {
	case !v.replica(v.self, metasvc.CatalogGroup).Leads:
		mgr.placed.Store(nil)
	case recordsIdle && idle[metasvc.CatalogGroup]:
		next := mgr.recordsStep(v)
		if next == nil {
			next = mgr.settingsStep(v)
		}
		if next == nil {
			next = mgr.planStep(v, groups[metasvc.CatalogGroup].leadership.since)
		}
		mgr.start(records, metasvc.CatalogGroup, next)
	}
}

var membershipTask = background.Task{
	Name:     "membership",
	Title:    "The replicas of a Raft group cannot be changed",
	Patience: 3 * changeTime,
	Expiry:   changeTime + 2*changePause,
	Advice:   "See `trivium cluster status`, and check the network and the disks of the group's nodes.",
}

// start runs a step, which may be nil, in the background.
func (mgr *Manager) start(t *task, group uint32, do step) {
	if do == nil {
		return
	}

	t.busy.Store(true)
	mgr.work.Go(func() {
		ctx, cancel := context.WithTimeout(mgr.ctx, changeTime)
		defer cancel()
		err := do(ctx)
		mgr.cfg.Tasks.Reporter(mgr.ctx, background.DataGroup(group)).Report(membershipTask, err)
		if err != nil && mgr.ctx.Err() == nil {
			if t.logged.due(err) {
				mgr.log.Warn().Err(err).Uint32("data_group", group).Msg("failed to reconcile cluster membership; retrying")
			}
			wakeup.Sleep(mgr.ctx, changePause)
		}
		t.busy.Store(false)
		mgr.triggerHeartbeat()
		mgr.wakeReconciler()
	})
}

// leaderStep returns the next change to a group that this node leads, or nil. d is nil for
// the catalog.
func (mgr *Manager) leaderStep(v *view, status *GroupInfo, d *catalog.DataGroup, l *leadership) step {
	r := mgr.replicas.Load().group(status.Group)
	if l.term != status.Term {
		*l = leadership{term: status.Term, since: time.Now(), returned: l.returned}
	}
	l.mark.note(status.Commit)
	if r == nil || v.node(v.self) == nil || (d != nil && len(d.Replicas) == 0) {
		return nil // the catalog does not describe this node or group yet
	}

	c := mgr.wanted(v, r.ID, d, l).next(r.Raft.Servers())
	if c.act == nothing {
		c = mgr.standbyChange(v, r)
	}
	if c.act == nothing {
		return mgr.transferStep(v, r, l)
	}

	l.mark = mark{} // a learner must reach an index after its addition
	return func(ctx context.Context) error {
		log := mgr.log.Info().Uint32("data_group", r.ID).Str("node", c.server.ID)
		switch c.act {
		case stepDown:
			return mgr.transferAway(ctx, v, r)
		case remove:
			log.Msg("removing node from Raft group")
			return r.Raft.RemoveServer(ctx, c.server.ID)
		case demote:
			log.Msg("making a voter a learner, because it is unreachable or its zone has too many voters")
			return r.Raft.DemoteServer(ctx, c.server.ID)
		}
		log.Str("address", c.server.Address).Bool("learner", c.server.Learner).Msg("adding or updating node in Raft group")
		return r.Raft.AddServer(ctx, c.server)
	}
}

// wanted returns the desired membership of a group.
func (mgr *Manager) wanted(v *view, group uint32, d *catalog.DataGroup, l *leadership) *wanted {
	w := &wanted{
		self:  v.self,
		up:    func(id string) bool { return v.replica(id, group) != nil },
		ready: func(id string) bool { return v.caughtUp(id, group, &l.mark) },
		lost:  func(id string) bool { return d == nil && mgr.lost(id, l.since) },
		gone: func(id string) bool {
			c := v.node(id)
			return d == nil || v.state.Removed(id) || (c != nil && c.Leaving && !v.up(id))
		},
	}

	for _, c := range v.nodes {
		// A leaving node needs the catalog until it has handed over its replicas.
		if (d == nil && (!c.Leaving || (v.up(c.Raft) && v.inDataGroups(c.Raft)))) ||
			(d != nil && slices.Contains(d.Replicas, c.Raft)) {
			w.members = append(w.members, raftgroup.Server{ID: c.Raft, Address: c.Address})
		}
	}

	if d != nil {
		w.maxVoters = len(d.Replicas)
	} else {
		w.zone = v.zone
		w.maxVoters = w.catalogVoterCount()
	}
	return w
}

// caughtUp reports whether a replica has the log up to the mark and every segment. With a nil
// mark only the segments are checked.
func (v *view) caughtUp(raftID string, group uint32, m *mark) bool {
	g := v.replica(raftID, group)
	return g.GetFullyReplicated() && (m == nil || (g.Last >= m.index && !v.at[raftID].Before(m.at)))
}

// recordsStep returns the step that updates the catalog's node records from the status
// heartbeats, or nil.
func (mgr *Manager) recordsStep(v *view) step {
	var ops []catalog.Op
	for _, i := range v.infos {
		now := recordOf(i)
		old, ok := v.state.Node(i.Node)
		if (!ok && i.Raft == v.self && !v.state.Removed(i.Raft)) || (ok && old.Raft == i.Raft && !sameRecord(old, &now)) {
			ops = append(ops, catalog.PutNode{Node: now})
		}
	}

	members := v.replica(v.self, metasvc.CatalogGroup)
	for _, c := range v.nodes {
		// Drop the node only now: it stops when it sees its removal, and its groups needed it until it had left them.
		if c.Leaving && members.Committed && !isMember(members, c.Raft) && !v.inDataGroups(c.Raft) {
			return func(ctx context.Context) error { return mgr.finishRemoval(ctx, c.ID) }
		}
	}

	if len(ops) == 0 {
		return mgr.standbyRecordStep(v)
	}
	return func(ctx context.Context) error {
		_, err := mgr.replicas.Load().Catalog.Do(ctx, ops...)
		return err
	}
}

// recordOf returns the catalog record of the node that has sent a status.
func recordOf(i *Info) catalog.Node {
	return catalog.Node{
		ID:          i.Node,
		Raft:        i.Raft,
		Incarnation: i.Incarnation,
		Address:     i.Address,
		Listeners:   sortedListeners(i.Listeners),
		Zone:        i.Zone,
		Version:     i.Version,
		Supports: version.Range{
			Min: version.Number(i.MinClusterVersion),
			Max: version.Number(i.MaxClusterVersion),
		},
	}
}

// sameRecord compares the fields that a node reports about itself.
func sameRecord(a, b *catalog.Node) bool {
	return a.Incarnation == b.Incarnation && a.Address == b.Address && a.Version == b.Version && a.Supports == b.Supports &&
		a.Zone == b.Zone && slices.Equal(a.Listeners, b.Listeners)
}
