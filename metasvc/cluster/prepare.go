package cluster

import (
	"iter"
	"sync"
	"time"

	"github.com/trivium-mq/trivium/storage/raftgroup"
)

const (
	// prepareEvery is how often a follower uses its connections to another follower, so that a firewall keeps them open.
	prepareEvery = time.Minute
	// prepareRetry is the pause after a failure, as when the other node has not opened its replica yet.
	prepareRetry = time.Second
)

// electionLinks keeps each of this node's followers connected to the other followers of its group, so that they can
// elect a leader without dialing first. It is safe for concurrent use.
type electionLinks struct {
	node *Manager
	// calls counts the goroutines that use a Raft transport. They may end only when the mux is closed.
	calls sync.WaitGroup

	mu    sync.Mutex
	links map[electionLink]*electionLinkState
}

// electionLink names the connections of a replica to one process of another voter.
type electionLink struct {
	group *raftgroup.Group
	to    process
}

type electionLinkState struct {
	due time.Time // of the next use; zero while one is in progress
}

// keep uses the links that are new or due, and forgets the others' state. It does not block.
func (e *electionLinks) keep(replicas []Replica) {
	self := e.node.Self().Raft
	e.mu.Lock()
	defer e.mu.Unlock()

	current := make(map[electionLink]*electionLinkState, len(e.links))
	for _, replica := range replicas {
		leader := replica.Raft.Leadership().LeaderID
		if leader == "" || leader == self {
			continue
		}

		for _, voter := range replica.Raft.Voters() {
			status := e.node.peers.get(voter.ID)
			if voter.ID == self || voter.ID == leader || time.Since(status.at) > statusTTL {
				continue
			}

			link := electionLink{replica.Raft, process{voter.ID, status.id.Boot}}
			state, isKnown := e.links[link]
			if !isKnown || (!state.due.IsZero() && time.Now().After(state.due)) {
				state = &electionLinkState{}
				e.calls.Go(func() { e.use(replica.Raft, voter, state) })
			}
			current[link] = state
		}
	}
	e.links = current
}

func (e *electionLinks) use(group *raftgroup.Group, voter raftgroup.Server, state *electionLinkState) {
	pause := prepareEvery
	if group.PrepareElection(voter) != nil {
		pause = prepareRetry
	}

	e.mu.Lock()
	defer e.mu.Unlock()
	state.due = time.Now().Add(pause)
}

// connectToSuccessors dials the brokers that may replace a member as the leader of some groups. It does not block.
func (mgr *Manager) connectToSuccessors(raftID string, led iter.Seq[*raftgroup.Group]) {
	for group := range led {
		for _, voter := range group.Voters() {
			if voter.ID != raftID && voter.ID != mgr.Self().Raft {
				mgr.work.Go(func() { _, _ = mgr.BrokerConn(mgr.ctx, voter.ID) }) // after a failure, the first call dials again
			}
		}
	}
}
