package raftgroup

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/trivium-mq/trivium/integration/codebase/mutants"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/storage/vfs"
	"github.com/trivium-mq/trivium/storage/vfs/vfstest"
)

// nodeTiming is the timing of a node with default settings.
var nodeTiming = Timing{Heartbeat: 500 * time.Millisecond, Lease: 400 * time.Millisecond}

// slowCluster is a cluster with nodeTiming, some of whose syncs are slow. It must be used in a synctest bubble.
type slowCluster struct {
	*cluster
	slow    sync.Map // the IDs of the slow nodes
	writers sync.WaitGroup
	stop    atomic.Bool
}

func newSlowCluster(t *testing.T, size int, syncTime func() time.Duration) *slowCluster {
	c := &slowCluster{}
	disk := func(id string, fs vfs.FS) vfs.FS {
		return vfstest.NewFault(fs, vfstest.Rule{
			Op:   vfstest.OpSync,
			Name: "*.wal",
			Before: func(vfstest.Op, string) {
				if _, slow := c.slow.Load(id); slow {
					time.Sleep(syncTime())
				}
			},
		})
	}

	c.cluster = newCluster(t, nodeOptions{size: size, timing: nodeTiming, callTimeout: 30 * time.Second, disk: disk})
	return c
}

// slowDown makes a node's syncs slow. Another group keeps its log busy, so that each write waits for two.
func (c *slowCluster) slowDown(n *node) {
	c.slow.Store(n.id, nil)
	c.writers.Go(func() {
		for !c.stop.Load() && n.wal.Group(8).SetUint64([]byte("busy"), 1) == nil {
		}
	})
}

func (c *slowCluster) close(t *testing.T) {
	c.stop.Store(true)
	c.writers.Wait()
	c.slow.Clear()
	c.cluster.close(t)
}

// without returns the indexes of all nodes but one.
func (c *cluster) without(i int) (others []int) {
	for j := range c.nodes {
		if j != i {
			others = append(others, j)
		}
	}
	return others
}

// anyLeader waits for a leader, and until all nodes have heard of it.
func (c *cluster) anyLeader(t *testing.T) int {
	t.Helper()
	lead := c.leader(t, c.without(-1)...)
	c.nodes[lead].propose(t, "first", 1, 10)
	c.waitEqual(t, append([]int{lead}, c.without(lead)...)...)
	return lead
}

func (n *node) hasLease() bool { return n.group.lease.now() < n.group.Lease() }

// TestSlowDisksOnlyDelay slows down each set of three nodes, and some of five. The leader must keep its term
// and its lease, and most successors must win their first election.
func TestSlowDisksOnlyDelay(t *testing.T) {
	syncTimes := map[string]func() time.Duration{
		"1s":       func() time.Duration { return time.Second },
		"up to 1s": func() time.Duration { return rand.N(time.Second) },
	}
	sets := map[int][]int{ // bit 0 is the leader, and the higher bits are the nodes after it
		3: {0b001, 0b010, 0b011, 0b100, 0b101, 0b110, 0b111},
		5: {0b00110, 0b01110, 0b11100, 0b11110, 0b11111},
	}

	var failovers, terms uint64
	for name, syncTime := range syncTimes {
		for size, sets := range sets {
			for _, set := range sets {
				t.Run(fmt.Sprintf("%s on %0*b", name, size, set), func(t *testing.T) {
					failovers++
					synctest.Test(t, func(t *testing.T) { terms += testSlowDisks(t, newSlowCluster(t, size, syncTime), set) })
				})
			}
		}
	}

	if limit := failovers*3/2 + 2; terms > limit {
		t.Errorf("%d failovers took %d terms, want at most %d", failovers, terms, limit)
	}
}

// testSlowDisks returns the number of terms that the failover has taken.
func testSlowDisks(t *testing.T, c *slowCluster, set int) uint64 {
	defer c.close(t)
	lead := c.anyLeader(t)
	leader := c.nodes[lead]
	term := leader.group.Term()
	for i := range c.nodes {
		if set&(1<<i) != 0 {
			c.slowDown(c.nodes[(lead+i)%len(c.nodes)])
		}
	}

	for i := range 5 {
		leader.propose(t, fmt.Sprint("slow", i), 2, 10)
		if got := leader.group.Term(); got != term || !leader.hasLease() {
			t.Fatalf("leader with slow disks: got term %d and lease %v, want term %d and a lease", got, leader.hasLease(), term)
		}
	}

	c.net.Isolate(leader.id)
	next := c.nodes[c.leader(t, c.without(lead)...)]
	next.propose(t, "after", 2, 10)
	return next.group.Term() - term
}

func TestTransferSucceedsWithSlowDisks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newSlowCluster(t, 3, func() time.Duration { return time.Second })
		defer c.close(t)

		lead := c.anyLeader(t)
		leader, target := c.nodes[lead], (lead+1)%3
		term := leader.group.Term()
		for _, n := range c.nodes {
			c.slowDown(n)
		}
		leader.propose(t, "slow", 1, 10)

		// The transfer starts while the followers answer heartbeats during a sync.
		leader.group.Propose([]byte("pending"), func(error) {})
		for leader.group.raft.Load().State() == raft.Leader {
			_ = leader.group.TransferLeadershipTo(t.Context(), c.nodes[target].id)
		}

		next := c.leader(t, 0, 1, 2)
		if got := c.nodes[next].group.Term(); next != target || got != term+1 {
			t.Errorf("after the transfer: got leader n%d in term %d, want n%d in term %d", next, got, target, term+1)
		}
	})
}

func TestHungDisksOfFollowersEndTheLeadership(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var d disks
		c := newCluster(t, nodeOptions{timing: nodeTiming, disk: d.attach})
		defer c.close(t)
		lead := c.anyLeader(t)
		leader := c.nodes[lead]
		for _, i := range c.without(lead) {
			defer d.hold(c.nodes[i])()
		}

		leader.group.Propose([]byte("hangs"), func(error) {})
		time.Sleep((stallFactor + 2) * nodeTiming.Heartbeat) // synctest fake time

		if leads, _ := leader.group.Leader(); leads || leader.hasLease() {
			t.Errorf("violation: leader whose followers hang: got leads %v and lease %v, want neither", leads, leader.hasLease())
		}
	})
}

// watchedAppends is a transport without pipelines that reports each rejected append with entries.
type watchedAppends struct {
	peerTransport
	rejected func()
}

func (t watchedAppends) AppendEntries(
	id raft.ServerID,
	addr raft.ServerAddress,
	req *raft.AppendEntriesRequest,
	resp *raft.AppendEntriesResponse,
) error {
	err := t.peerTransport.AppendEntries(id, addr, req, resp)
	if err == nil && !resp.Success && len(req.Entries) > 0 {
		t.rejected()
	}
	return err
}

// TestHeartbeatAnswerOutlastsAFailedAppend lets a lease rest only on heartbeats that the library has not seen.
// The append fails, so the library takes the leader to have been silent all along. The test is repeated, because
// a heartbeat that is waiting just then does reach the library.
func TestHeartbeatAnswerOutlastsAFailedAppend(t *testing.T) {
	for range 10 {
		synctest.Test(t, testHeartbeatAnswerOutlastsAFailedAppend)
	}
}

func testHeartbeatAnswerOutlastsAFailedAppend(t *testing.T) {
	var d disks
	var onRejection atomic.Pointer[func()]
	wire := func(w raft.Transport) raft.Transport {
		return watchedAppends{withoutPipelines(w).(peerTransport), func() {
			if fn := onRejection.Load(); fn != nil {
				(*fn)()
			}
		}}
	}

	c := newCluster(t, nodeOptions{timing: nodeTiming, fileSize: smallFile, callTimeout: time.Minute, disk: d.attach, wire: wire})
	defer c.close(t)
	lead := c.anyLeader(t)
	leader, follower, third := c.nodes[lead], c.nodes[(lead+1)%3], c.nodes[(lead+2)%3]
	c.net.Cut(leader.id, third.id)

	isolate := func() {
		c.net.Isolate(leader.id)
		if !leader.hasLease() {
			t.Error("the leader has lost its lease while its follower was writing")
		}
		onRejection.Store(nil)
	}
	onRejection.Store(&isolate)

	// The entry needs a larger log file, for which the follower turns out to have no space.
	d.disk(follower.id).fault.Add(vfstest.Rule{
		Op:    vfstest.OpPreallocate,
		Delay: time.Second + rand.N(time.Second),
		Err:   vfs.ErrNoSpace,
	})
	leader.group.Propose(make([]byte, 4*smallFile), func(error) {})
	c.leader(t, c.without(lead)...)

	if leader.hasLease() {
		t.Error("violation: the old leader holds a lease while another node leads")
	}
}

func TestHeartbeatOfAnotherTermWaitsForTheLibrary(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var d disks
		c := newCluster(t, nodeOptions{timing: nodeTiming, disk: d.attach})
		defer c.close(t)

		lead := c.anyLeader(t)
		leader, follower := c.nodes[lead], c.nodes[(lead+1)%3]
		term := leader.group.Term()
		defer d.hold(follower)()
		leader.group.Propose([]byte("slow"), func(error) {})
		synctest.Wait()

		other := c.net.Join("other")
		for _, sent := range []uint64{term - 1, term, term + 1} {
			var resp raft.AppendEntriesResponse
			req := &raft.AppendEntriesRequest{RPCHeader: leader.group.header(other), Term: sent}
			err := other.AppendEntries(raft.ServerID(follower.id), raft.ServerAddress(follower.id), req, &resp)
			if accepted := err == nil && resp.Success; accepted != (sent == term) {
				t.Errorf("violation: heartbeat of term %d during an append of term %d: got accepted %v, want %v",
					sent, term, accepted, !accepted)
			}
		}
	})
}

// TestElectionTakesOneTimeout cuts a leader off at different times between its heartbeats. In every other run,
// the follower that campaigns first lacks an entry.
//
// Among five voters, several candidates can win their pre-votes at once and split the vote. That happens in fewer than
// one election in a thousand, so one of those runs may take a second term.
func TestElectionTakesOneTimeout(t *testing.T) {
	voteHasSplit := false
	for run := range 20 {
		synctest.Test(t, func(t *testing.T) {
			c := newSlowCluster(t, 3+run/10*2, func() time.Duration { return 2 * time.Millisecond })
			defer c.close(t)
			lead := c.anyLeader(t)
			leader, others := c.nodes[lead], c.without(lead)
			term := leader.group.Term()
			for _, n := range c.nodes {
				c.slow.Store(n.id, nil)
			}

			time.Sleep(time.Second + rand.N(nodeTiming.Heartbeat)) // synctest fake time
			if run%2 == 1 {
				c.net.Cut(leader.id, c.nodes[others[0]].id)
				leader.propose(t, "missed", 1, 10)
			}
			c.net.Isolate(leader.id)
			cut := time.Now()
			next := c.nodes[c.leader(t, others...)]

			took, limit := time.Since(cut), nodeTiming.Heartbeat*13/10
			terms, wantTerms := next.group.Term()-term, uint64(1)
			if len(c.nodes) == 5 && terms == 2 && !voteHasSplit {
				voteHasSplit = true
				wantTerms = 2
				limit += 3 * nodeTiming.Heartbeat
			}
			if took > limit || terms != wantTerms {
				t.Errorf("run %d: got a leader after %v and %d terms, want at most %v and %d", run, took, terms, limit, wantTerms)
			}
			if leader.hasLease() {
				t.Errorf("run %d: the old leader holds a lease while another node leads", run)
			}
		})
	}
}

// watchedPreVotes is a transport that reports the request of each granted pre-vote.
type watchedPreVotes struct {
	peerTransport
	granted func(raft.RequestPreVoteRequest)
}

func (t watchedPreVotes) RequestPreVote(
	id raft.ServerID,
	addr raft.ServerAddress,
	req *raft.RequestPreVoteRequest,
	resp *raft.RequestPreVoteResponse,
) error {
	err := t.peerTransport.RequestPreVote(id, addr, req, resp)
	if err == nil && resp.Granted {
		t.granted(*req)
	}
	return err
}

// A rival asks for a pre-vote after the candidate has won its own, but before it stores the new term.
func TestWinnerOfAPreVoteRefusesARival(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		won := make(chan raft.RequestPreVoteRequest)
		wire := func(w raft.Transport) raft.Transport {
			return watchedPreVotes{withoutPipelines(w).(peerTransport), func(req raft.RequestPreVoteRequest) {
				select {
				case won <- req:
				default:
				}
			}}
		}
		c := newCluster(t, nodeOptions{timing: nodeTiming, wire: wire})
		defer c.close(t)
		leader := c.nodes[c.anyLeader(t)]
		rival := c.net.Join("rival")

		c.net.Isolate(leader.id)
		req := <-won
		synctest.Wait()
		winner := string(req.ID)
		req.RPCHeader = leader.group.header(rival) // only a member can get a pre-vote
		var resp raft.RequestPreVoteResponse
		err := rival.(raft.WithPreVote).RequestPreVote(raft.ServerID(winner), raft.ServerAddress(winner), &req, &resp)

		if err != nil || resp.Granted {
			t.Errorf("pre-vote of a rival: got granted %v and error %v, want a refusal", resp.Granted, err)
		}
	})
}

func TestShortCutCausesNoElection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, nodeOptions{timing: nodeTiming})
		defer c.close(t)
		leader := c.nodes[c.anyLeader(t)]
		term := leader.group.Term()

		for range 30 {
			time.Sleep(time.Second + rand.N(nodeTiming.Heartbeat)) // synctest fake time
			c.net.Isolate(leader.id)
			time.Sleep(nodeTiming.Heartbeat / 4)
			c.net.Rejoin(leader.id)
		}

		inLaterTerm := func(n *node) bool { return n.group.Term() != term }
		if err := leader.group.Barrier(t.Context()); errors.Is(err, ErrNotApplied) || slices.ContainsFunc(c.nodes, inLaterTerm) {
			t.Errorf("after short cuts: got term %d and error %v, want term %d and none", leader.group.Term(), err, term)
		}
	})
}

// TestHeartbeatAnswerMutants removes each condition of an answer in the library's place.
func TestHeartbeatAnswerMutants(t *testing.T) {
	slow.Skip(t)
	mutants.Check(t, mutants.Run{Test: "Test(Heartbeat(AnswerOutlasts|OfAnother)|HungDisks).*", Finding: `violation: .*`},
		"answer-withholds-no-vote", "answer-for-any-term", "answer-despite-stall")
}
