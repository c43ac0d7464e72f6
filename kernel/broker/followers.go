package broker

import (
	"slices"
	"sync"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup"
	"github.com/trivium-mq/trivium/kernel/datagroup/leader"
	"github.com/trivium-mq/trivium/metasvc/catalog"
)

const (
	// readableTTL is how long the list of readable replicas is reused.
	readableTTL = 250 * time.Millisecond
	// maxApplyLag is how many committed entries a follower may have yet to apply while it serves reads.
	maxApplyLag = 1000
)

// readableReplicas caches the results of Broker.ReadableReplicas.
type readableReplicas struct {
	mu      sync.Mutex
	expires time.Time
	ended   uint64 // catalog.State.EndedProcesses, whose change also invalidates the cache
	byGroup map[uint32][]string
}

// ReadableReplicas returns the Raft IDs of the replicas of a data group that consumers may read in place of the
// leader, according to the last heartbeats. They are reachable, vote, have every segment, do not lag and are not being
// moved. Their processes have not ended, according to the current catalog. The caller must not modify the result.
func (b *Broker) ReadableReplicas(group uint32) []string {
	r := &b.readable
	r.mu.Lock()
	defer r.mu.Unlock()

	state := b.View.State()
	if now, ended := time.Now(), state.EndedProcesses(); now.After(r.expires) || ended != r.ended {
		r.byGroup = b.findReadableReplicas(state)
		r.ended = ended
		r.expires = now.Add(readableTTL)
	}
	return r.byGroup[group]
}

func (b *Broker) findReadableReplicas(state *catalog.State) map[uint32][]string {
	raftIDs := make(map[string]string) // by node
	for _, m := range b.Node.Members() {
		raftIDs[m.Node] = m.Raft
	}

	running := make(map[string]bool) // by Raft ID
	state.Processes(func(_ kernel.ProcessID, node string) { running[node] = true })

	byGroup := make(map[uint32][]string)
	for _, n := range b.Node.Nodes() {
		id := raftIDs[n.Name]
		if !running[id] || n.State == kernel.NodeUnreachable || n.Draining {
			continue
		}

		for _, r := range n.Replicas {
			g, ok := state.DataGroup(r.Group)
			assigned := ok && slices.Contains(g.Replicas, id)
			if assigned && r.Votes && r.FullyReplicated && !r.Behind {
				byGroup[r.Group] = append(byGroup[r.Group], id)
			}
		}
	}
	return byGroup
}

// FollowerServes reports whether this node's replica of a data group may serve consumers in place of the leader.
// Besides ReadableReplicas, which relies on heartbeats, it checks the current state of the local replica.
func (b *Broker) FollowerServes(group uint32) bool {
	replica, ok := b.Node.Replica(group)
	if !ok || !replica.FullyReplicated() {
		return false
	}

	raft := replica.Raft()
	_, leaderID := raft.Leader() // a follower forgets a leader from which it does not hear
	current := leaderID != "" && raft.AppliedIndex()+maxApplyLag >= raft.CommitIndex()
	return current && slices.Contains(b.ReadableReplicas(group), b.Node.ID())
}

// follower implements datagroup.LogRead.Followers.
func (b *Broker) follower(loc kernel.Location) datagroup.LogSource {
	replica, ok := b.Node.Replica(loc.Group)
	if !ok {
		return nil
	}
	return leader.ReplicaSource(replica)
}

// completeReplica implements datagroup.Config.Replica.
func (b *Broker) completeReplica(group uint32) datagroup.Replica {
	replica, ok := b.Node.Replica(group)
	if !ok || !replica.FullyReplicated() || !b.Node.PeersKnowPacks() {
		return nil
	}
	return replica
}
