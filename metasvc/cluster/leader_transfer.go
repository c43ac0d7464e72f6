package cluster

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/trivium-mq/trivium/metasvc"
)

const (
	// reachTime is how long a heartbeat counts as evidence of connectivity.
	reachTime = 5 * heartbeatInterval / 2
	// candidateTime is how long a voter must report better connectivity, or a faster disk, before
	// it gets the leadership. It exceeds reachTime because nodes notice a change at different times.
	candidateTime = 3 * heartbeatInterval

	// handBackTime is how long the preferred leader must be fit to lead before it gets the
	// leadership back. It is handBackAgain if the same process got it, and lost it again,
	// within handBackMemory.
	handBackTime   = 2 * heartbeatInterval
	handBackAgain  = 10 * heartbeatInterval
	handBackMemory = time.Minute

	// resignPollTime is how long a stopping node waits for the status of its peers.
	resignPollTime = 200 * time.Millisecond
)

// reached counts the members with recent heartbeats in both directions. Raft only needs a
// leader that reaches a quorum, but every node's clients must reach it.
func (mgr *Manager) reached() (members int) {
	for _, p := range mgr.others() {
		if s := mgr.peers.get(p.Raft); time.Since(s.asked) < reachTime && time.Since(s.answered) < reachTime {
			members++
		}
	}
	return members
}

// transferCandidate is a voter that should get the leadership if its state lasts.
type transferCandidate struct {
	raft  string // "" = none
	since time.Time
}

// lasts records raftID as the current candidate, as of the time reported, and reports whether that voter has been the
// candidate for at least d without interruption.
func (c *transferCandidate) lasts(raftID string, reported time.Time, d time.Duration) bool {
	if c.raft != raftID {
		*c = transferCandidate{raftID, reported}
	}
	return raftID != "" && reported.Sub(c.since) >= d
}

// handBack is the last transfer to a preferred leader.
type handBack struct {
	boot uint64 // of the target
	at   time.Time
}

// transferStep returns the step that moves leadership to a more suitable voter, or nil.
func (mgr *Manager) transferStep(v *view, r *Replica, l *leadership) step {
	own := v.infos[v.self]
	// A node that cannot reach the catalog leader loses its lease, and the groups that it leads
	// miss all changes. For the catalog, connectivity therefore outranks a drain.
	isCatalog := r.ID == metasvc.CatalogGroup
	if c := v.node(v.self); c.Draining || c.Leaving {
		if isCatalog && !c.Leaving && !slices.ContainsFunc(v.successors(r.ID), func(id string) bool {
			return v.infos[id].Reach >= own.Reach
		}) {
			return nil
		}
		return func(ctx context.Context) error { return mgr.transferAway(ctx, v, r) }
	}

	transfer := func(to, reason string) step {
		l.faster = transferCandidate{} // each attempt pauses clients
		l.better = transferCandidate{}
		l.preferred = transferCandidate{}
		return func(ctx context.Context) error {
			mgr.log.Info().Uint32("data_group", r.ID).Str("to", to).Msg("transferring leadership " + reason)
			return r.handOver(ctx, to)
		}
	}

	faster := ""
	better := ""
	most := own.Reach
	preferred := ""
	health := v.healthIn(r.ID)
	for _, id := range v.successors(r.ID) {
		switch i := v.infos[id]; {
		case slices.Contains(v.replica(v.self, r.ID).Behind, id):
		case health(i) < health(own) && health(own) == low: // such a leader blocks or refuses every publish
			return transfer(id, "because the disk is low")
		case health(i) < health(own):
			if faster == "" || id == l.faster.raft {
				faster = id
			}
		case health(i) > health(own) || time.Since(v.at[id]) > reachTime:
		case id == v.preferred(r.ID) && i.Reach >= own.Reach && !i.Slow: // its election would pause clients for seconds
			preferred = id
		case i.Reach > most:
			better, most = id, i.Reach
		}
	}

	for _, id := range v.replica(v.self, r.ID).Voters {
		if c := v.node(id); isCatalog && c != nil && c.Draining && v.caughtUp(id, r.ID, nil) && v.infos[id].Reach > most {
			better, most = id, v.infos[id].Reach
		}
	}

	wait, boot := handBackTime, v.infos[preferred].GetBoot()
	if boot == l.returned.boot && time.Since(l.returned.at) < handBackMemory {
		wait = handBackAgain
	}
	switch {
	case l.faster.lasts(faster, v.at[faster], candidateTime): // disks that share a cause become slow together
		return transfer(faster, "because the disk is slow")
	case l.preferred.lasts(preferred, v.at[preferred], wait):
		l.returned = handBack{boot, time.Now()}
		return transfer(preferred, "to the preferred leader")
	case l.better.lasts(better, v.at[better], candidateTime):
		return transfer(better, "to a node that reaches more members")
	}
	return nil
}

// preferred returns the Raft ID of a group's preferred leader. The catalog has none.
func (v *view) preferred(group uint32) string {
	if d, ok := v.state.DataGroup(group); ok && len(d.Replicas) > 0 {
		return d.Replicas[0]
	}
	return ""
}

// successors returns the voters that can take over a group that this node leads, best first:
// those that keep up, those with healthy disks, those that reach more members, the preferred
// leader, the assigned replicas, and those that lead fewer groups.
func (v *view) successors(group uint32) []string {
	own := v.replica(v.self, group)
	list := slices.DeleteFunc(slices.Clone(own.GetVoters()), func(id string) bool {
		c := v.node(id)
		return id == v.self || c == nil || c.Draining || c.Leaving || !v.caughtUp(id, group, nil) || v.infos[id].Stopping
	})
	d, isData := v.state.DataGroup(group)
	rank := func(id string) []int {
		leads := 0
		for _, g := range v.infos[id].Groups {
			leads += count(g.Leads)
		}
		return []int{count(slices.Contains(own.Behind, id)), int(healthOf(v.infos[id])), -int(v.infos[id].Reach),
			count(id != v.preferred(group)), count(isData && !slices.Contains(d.Replicas, id)), leads}
	}
	slices.SortStableFunc(list, func(a, b string) int { return slices.Compare(rank(a), rank(b)) })
	return list
}

var errNoSuccessor = errors.New("no other voter can take over leadership")

// transferAway transfers leadership to the best other voter that accepts it.
func (mgr *Manager) transferAway(ctx context.Context, v *view, r *Replica) error {
	err := errNoSuccessor
	for _, to := range v.successors(r.ID) {
		mgr.log.Info().Uint32("data_group", r.ID).Str("to", to).Msg("transferring leadership")
		err = r.handOver(ctx, to)
		if leads, _ := r.Raft.Leader(); err == nil || !leads || ctx.Err() != nil {
			break
		}
	}
	return err
}

// Resign transfers the leadership of all groups to other voters, in parallel, and keeps it
// from returning. The node stops reconciling, so Resign is only for a node that stops.
func (mgr *Manager) Resign(ctx context.Context) {
	mgr.stopping.Store(true)
	r := mgr.replicas.Load()
	if r == nil {
		return
	}

	mgr.askAll(ctx, mgr.reachable(), resignPollTime) // tells the peers, and refreshes their status
	v := mgr.view()
	var transfers sync.WaitGroup
	defer transfers.Wait()

	for i := range r.Groups {
		replica := &r.Groups[i]
		if status := v.replica(v.self, replica.ID); !status.GetLeads() || len(status.Voters) < 2 {
			continue
		}
		transfers.Go(func() {
			if err := mgr.transferAway(ctx, v, replica); err != nil {
				mgr.log.Warn().Err(err).Uint32("data_group", replica.ID).
					Msg("failed to transfer leadership; the other nodes will hold an election")
			}
		})
	}
}

// diskHealth ranks how suitable a node's disk is for the leader. Lower is better.
type diskHealth int

const (
	healthy diskHealth = iota
	slow               // log writes are too slow
	low                // low on space; publishes are refused
)

// String returns the name used in logs and errors.
func (h diskHealth) String() string { return [...]string{"healthy", "slow", "low"}[h] }

func (mgr *Manager) low() bool  { return mgr.cfg.Low != nil && mgr.cfg.Low() }
func (mgr *Manager) slow() bool { return mgr.cfg.Slow != nil && mgr.cfg.Slow() }

// AnySlowDisk reports whether this node or a reachable member has a slow disk. It does not block.
func (mgr *Manager) AnySlowDisk() bool { return mgr.slow() || mgr.peers.anySlow() }

// diskHealth returns the health of this node's disk.
func (mgr *Manager) diskHealth() diskHealth { return healthOf(&Info{Low: mgr.low(), Slow: mgr.slow()}) }

// healthOf returns the disk health that a node has reported.
func healthOf(i *Info) diskHealth {
	switch {
	case i.Low:
		return low
	case i.Slow:
		return slow
	}
	return healthy
}

// healthIn returns a function that rates the disks of the voters of a group that this node leads, as healthOf does. If
// at least half of the voters are slow, the function ignores slowness, because every commit then waits for a slow disk
// whichever voter leads.
func (v *view) healthIn(group uint32) func(*Info) diskHealth {
	voters := v.replica(v.self, group).GetVoters()
	slowVoters := 0
	for _, id := range voters {
		slowVoters += count(v.infos[id].GetSlow())
	}
	return func(i *Info) diskHealth {
		return healthOf(&Info{Low: i.Low, Slow: i.Slow && 2*slowVoters < len(voters)})
	}
}
