package coordinator

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// consumerRig is a coordinator with one group, and a store that outlives its epochs. It must run
// in a synctest bubble.
type consumerRig struct {
	t      *testing.T
	c      *Coordinator
	store  *memStore
	key    Key
	topics []Topic
}

func withConsumerRig(t *testing.T, test func(*consumerRig)) {
	synctest.Test(t, func(t *testing.T) {
		r := &consumerRig{t: t, store: newMemStore(), key: Key{"tenant", "g"}, topics: []Topic{testTopic(0, 4)}}
		r.c = NewCoordinator(Limits{}, r.store)
		defer r.c.Close()
		r.failOver()
		test(r)
		if len(r.store.lost) > 0 {
			t.Error("stored metadata was unreadable")
		}
	})
}

func (r *consumerRig) failOver() {
	r.store.set(func() { r.store.epoch++ })
	r.c.BeginEpoch(r.key.Tenant, r.store.epoch, time.Now())
	r.c.Load(r.t.Context(), r.key)
}

func (r *consumerRig) lookup(name string) (Topic, bool) {
	i := slices.IndexFunc(r.topics, func(t Topic) bool { return t.Name == name })
	return r.topics[max(i, 0)], i >= 0
}

// testConsumer is a client of the consumer protocol.
type testConsumer struct {
	id, instance string
	epoch        int32
	names        []string
	owned        []Partition // what it is using
	told         []Partition // its latest assignment
}

func newTestConsumer(id string) *testConsumer { return &testConsumer{id: id, names: []string{"t0"}} }

func (r *consumerRig) start(m *testConsumer, epoch int32) <-chan ConsumerState {
	done := make(chan ConsumerState, 1)
	r.c.Load(r.t.Context(), r.key)
	r.c.ConsumerHeartbeat(r.key, ConsumerHeartbeat{
		Member:       m.id,
		Instance:     m.instance,
		Epoch:        epoch,
		Session:      time.Minute,
		Rebalance:    10 * time.Second,
		Lookup:       r.lookup,
		Subscription: Subscription{Names: m.names},
		Topics:       Lookup(r.lookup).Resolve(m.names),
		Owned: append([]Partition{},
			m.owned...),
	}, func(s ConsumerState) { done <- s })
	return done
}

// receive applies a response. The client takes new partitions at once, but keeps the revoked ones.
func (m *testConsumer) receive(s ConsumerState) {
	m.epoch = s.Epoch
	if s.HasAssignment {
		m.told = s.Assignment
		m.owned = toSet(slices.Concat(m.owned, m.told))
	}
}

// beat sends a heartbeat and checks how many partitions the member is told to own.
func (r *consumerRig) beat(m *testConsumer, want int) {
	r.t.Helper()
	s := <-r.start(m, m.epoch)
	m.receive(s)
	if s.Err != OK || len(m.told) != want {
		r.t.Fatalf("heartbeat of %s: got error %d and %d partitions, want 0 and %d", m.id, s.Err, len(m.told), want)
	}
}

func (r *consumerRig) expect(what string, got, want Error) {
	r.t.Helper()
	if got != want {
		r.t.Errorf("%s: got error %d, want %d", what, got, want)
	}
}

func TestPartitionsAreRevokedBeforeTheyAreAssigned(t *testing.T) {
	withConsumerRig(t, func(r *consumerRig) {
		a, b := newTestConsumer("a"), newTestConsumer("b")
		r.beat(a, 4)
		first := a.epoch
		r.beat(b, 0)
		r.beat(a, 2)
		r.failOver()
		r.beat(b, 0)

		r.expect("commit during the revocation", r.c.Commit(r.key, "a", "", first), OK)
		a.owned = a.told
		r.beat(a, 2)
		r.beat(b, 2)
		r.expect("commit from before the revocation", r.c.Commit(r.key, "a", "", first), StaleMemberEpoch)
		r.expect("fetch from before the revocation", r.c.CheckFetch(r.key, "a", first), StaleMemberEpoch)
		r.expect("commit of a stranger", r.c.Commit(r.key, "", "", -1), UnknownMember)
		r.expect("heartbeat from the future", (<-r.start(a, 99)).Err, FencedMemberEpoch)

		second := a.epoch
		<-r.start(b, LeaveEpoch)
		r.beat(a, 4)
		r.expect("commit with an older epoch, having lost nothing", r.c.Commit(r.key, "a", "", second), OK)
	})
}

func TestEarlierEpochCommitsOnlyPartitionsThatTheMemberHasKept(t *testing.T) {
	withConsumerRig(t, func(r *consumerRig) {
		a, b := newTestConsumer("a"), newTestConsumer("b")
		r.beat(a, 4)
		first, all := a.epoch, slices.Clone(a.told)
		commit := func(partitions ...Partition) Error { return r.c.Commit(r.key, "a", "", first, partitions...) }

		r.beat(b, 0)
		r.beat(a, 2)
		a.owned = a.told
		r.beat(a, 2)
		r.beat(b, 2)
		kept, lost := split(all, a.told)
		r.expect("commit of the partitions that a has kept", commit(kept...), OK)
		r.expect("commit of a partition that a has lost", commit(lost[0]), StaleMemberEpoch)
		r.expect("commit of both kinds", commit(all...), StaleMemberEpoch)
		r.expect("commit of b for a partition of a", r.c.Commit(r.key, "b", "", first, kept...), StaleMemberEpoch)
		r.expect("commit from a future epoch", r.c.Commit(r.key, "a", "", 99, kept...), StaleMemberEpoch)

		<-r.start(b, LeaveEpoch)
		r.beat(a, 4)
		r.expect("commit of a partition that a has lost and received again", commit(lost[0]), StaleMemberEpoch)
		r.expect("commit of the partitions that a has still kept", commit(kept...), OK)

		r.failOver()
		r.expect("commit of the lost partition at the next coordinator", commit(lost[0]), StaleMemberEpoch)
	})
}

func TestEarlierEpochCannotCommitOnceTheMemberHasJoinedAgain(t *testing.T) {
	withConsumerRig(t, func(r *consumerRig) {
		a, b := newTestConsumer("a"), newTestConsumer("b")
		r.beat(a, 4)
		first := a.epoch
		r.beat(b, 0)

		a.owned = nil
		joined := <-r.start(a, 0)
		if len(joined.Assignment) == 0 {
			t.Fatalf("second join: got %+v, want an assignment", joined)
		}
		r.expect("commit from before the second join", r.c.Commit(r.key, "a", "", first, joined.Assignment...), StaleMemberEpoch)
	})
}

func TestMemberIsRemovedWhenItsTimeoutExpires(t *testing.T) {
	withConsumerRig(t, func(r *consumerRig) {
		a, b, c := newTestConsumer("a"), newTestConsumer("b"), newTestConsumer("c")
		r.beat(a, 4)
		r.beat(b, 0)
		r.beat(a, 2)
		time.Sleep(9 * time.Second)
		r.beat(a, 2)
		r.beat(b, 0)
		time.Sleep(2 * time.Second)
		r.beat(b, 4)

		r.expect("heartbeat after the rebalance timeout", (<-r.start(a, a.epoch)).Err, UnknownMember)
		time.Sleep(59 * time.Second)
		r.beat(c, 0)
		time.Sleep(2 * time.Second)
		r.beat(c, 4)
	})
}

func TestStaticConsumerKeepsItsPartitions(t *testing.T) {
	withConsumerRig(t, func(r *consumerRig) {
		old, restarted := newTestConsumer("old"), newTestConsumer("new")
		old.instance, restarted.instance = "i", "i"
		r.beat(old, 4)
		r.expect("join while the instance runs", (<-r.start(restarted, 0)).Err, UnreleasedInstance)
		r.expect("leave", (<-r.start(old, StaticLeaveEpoch)).Err, OK)

		r.failOver()
		r.beat(restarted, 4)
		if restarted.epoch != old.epoch {
			t.Errorf("epoch after the restart = %d, want %d", restarted.epoch, old.epoch)
		}
		r.expect("heartbeat of the old process", (<-r.start(old, old.epoch)).Err, FencedInstance)
		r.expect("removal by instance ID", r.c.Leave(r.key, "", "i"), OK)
	})
}

func TestNewTopicCausesOneRebalance(t *testing.T) {
	withConsumerRig(t, func(r *consumerRig) {
		a, b := &testConsumer{id: "a", names: []string{"t1"}}, &testConsumer{id: "b", names: []string{"t1"}}
		r.beat(a, 0)
		r.beat(b, 0)
		want := b.epoch + 1
		r.topics = append(r.topics, testTopic(1, 4))
		r.beat(a, 2)
		r.beat(b, 2)

		if b.epoch != want {
			t.Errorf("epoch = %d, want %d", b.epoch, want)
		}
	})
}

func TestAssignmentIsNotSentUnlessItIsSaved(t *testing.T) {
	withConsumerRig(t, func(r *consumerRig) {
		r.store.set(func() { r.store.slow = time.Second })
		a, b := r.start(newTestConsumer("a"), 0), r.start(newTestConsumer("b"), 0)
		r.store.set(func() { r.store.fails = NotAvailable })
		r.expect("first join", (<-a).Err, NotAvailable)
		r.expect("join during the save", (<-b).Err, NotAvailable)
	})
}

func TestOnlyPlainConsumersAreUpgraded(t *testing.T) {
	for _, c := range []struct {
		protocolType string
		userData     []byte
		want         Error
	}{{"consumer", nil, OK}, {"connect", nil, NotFound}, {"consumer", []byte("tasks"), NotFound}} {
		withConsumerRig(t, func(r *consumerRig) {
			metadata := (&kmsg.ConsumerMemberMetadata{Topics: []string{"t0"}}).AppendTo(nil)
			joined, synced := make(chan Joined, 1), make(chan Synced, 1)
			r.c.Join(r.key.Tenant, Join{
				Group:        "g",
				NewID:        "old",
				ProtocolType: c.protocolType,
				Protocols:    []Protocol{{"range", metadata}},
				Session:      time.Minute,
				Rebalance:    time.Minute,
			}, func(j Joined) { joined <- j })

			generation := (<-joined).Generation
			all := kmsg.ConsumerMemberAssignment{
				Topics:   []kmsg.ConsumerMemberAssignmentTopic{{Topic: "t0", Partitions: []int32{0, 1, 2, 3}}},
				UserData: c.userData,
			}

			r.c.Sync(r.key.Tenant, Sync{
				Group:       "g",
				Member:      "old",
				Generation:  generation,
				Assignments: map[string][]byte{"old": all.AppendTo(nil)},
			},
				func(s Synced) { synced <- s })

			<-synced
			s := <-r.start(newTestConsumer("new"), 0)
			if s.Err != c.want || len(s.Assignment) > 0 {
				t.Errorf("join of %+v: got error %d and partitions %v, want none", c, s.Err, s.Assignment)
			}

			r.failOver()
			r.expect("commit of the classic member", r.c.Commit(r.key, "old", "", generation), OK)
		})
	}
}

// Members join, leave, change subscriptions and revoke late, while responses are lost and the
// coordinator fails over, also during saves.
func TestNoPartitionEverHasTwoOwners(t *testing.T) {
	for seed := range uint64(20) {
		withConsumerRig(t, func(r *consumerRig) {
			rnd := rand.New(rand.NewPCG(seed, 0))
			r.topics = randomTopics(rnd)
			r.store.set(func() { r.store.slow = time.Millisecond })
			var members []*testConsumer
			subscribe := func(m *testConsumer) {
				m.names = nil
				for _, topic := range someOf(rnd, r.topics) {
					m.names = append(m.names, topic.Name)
				}
			}

			exchange := func(m *testConsumer, faulty bool) {
				done := r.start(m, m.epoch)
				if faulty && rnd.IntN(10) == 0 {
					r.failOver()
				}
				switch s := <-done; {
				case s.Err == NotCoordinator, faulty && rnd.IntN(5) == 0:
				case s.Err != OK:
					t.Fatalf("seed %d: heartbeat of %s: got error %d", seed, m.id, s.Err)
				default:
					m.receive(s)
				}

				for _, o := range members {
					if both, _ := split(m.owned, o.owned); o != m && len(both) > 0 {
						t.Fatalf("seed %d: %s and %s both own %v", seed, m.id, o.id, both)
					}
				}
			}

			for step := range 200 {
				i := rnd.IntN(max(len(members), 1))
				switch action := rnd.IntN(20); {
				case len(members) == 0 || action == 0:
					members = append(members, &testConsumer{id: fmt.Sprint("m", step)})
					subscribe(members[len(members)-1])
				case action == 1:
					<-r.start(members[i], LeaveEpoch)
					members = slices.Delete(members, i, i+1)
				case action == 2:
					subscribe(members[i])
				case action == 3:
					r.topics[rnd.IntN(len(r.topics))].Partitions++
				case action < 8:
					members[i].owned = members[i].told
				default:
					exchange(members[i], true)
				}
			}

			var assignees []assignee
			var result [][]Partition
			for round := range 5 {
				for _, m := range members {
					m.owned = m.told
					exchange(m, false)
					if round == 4 {
						assignees = append(assignees, assignee{topics: Lookup(r.lookup).Resolve(m.names)})
						result = append(result, m.owned)
					}
				}
			}
			checkComplete(t, assignees, result)
		})
	}
}

func FuzzConsumerMetadata(f *testing.F) {
	g := newConsumerGroup(&Limits{Members: 9, GroupBytes: 1 << 20}, &outbox{})
	for _, id := range []string{"a", "b"} {
		g.renew(&ConsumerHeartbeat{
			Member:  id,
			Session: time.Minute,
			Topics:  []Topic{testTopic(0, 4)},
		}, func(int) bool { return true }, time.Time{})
	}

	f.Add(g.appendMetadata(nil)[1:])
	f.Fuzz(func(t *testing.T, b []byte) {
		g, err := decodeConsumerGroup(append([]byte{consumerMetadataVersion}, b...))
		if err != nil {
			return
		}
		encoded := g.appendMetadata(nil)
		again, err := decodeConsumerGroup(encoded)

		if err != nil || !bytes.Equal(again.appendMetadata(nil), encoded) {
			t.Fatalf("the metadata changes when it is decoded and encoded again: %v", err)
		}
	})
}

func TestMembersThatKeepTheirAssignmentEnterTheGroupEpochWithoutASave(t *testing.T) {
	withConsumerRig(t, func(r *consumerRig) {
		// With more members than partitions, a further join changes no assignment.
		var members []*testConsumer
		beat := func(m *testConsumer) {
			m.owned = m.told
			s := <-r.start(m, m.epoch)
			r.expect("heartbeat of "+m.id, s.Err, OK)
			m.receive(s)
		}
		join := func() {
			members = append(members, newTestConsumer(fmt.Sprint("m", len(members))))
			beat(members[len(members)-1])
		}
		stored := func() (value []byte) {
			value, _ = r.store.Load(r.t.Context(), r.store.epoch, r.key)
			return value
		}
		for range 8 {
			join()
		}
		for _, m := range slices.Repeat(members, 4) {
			beat(m)
		}

		join()
		before := stored()
		for _, m := range members[:4] {
			beat(m)
		}
		if !bytes.Equal(stored(), before) {
			t.Error("stored group after the heartbeats of unchanged members: got a new one, want that of the join")
		}

		// Half of the members have been told the new epoch, which the next coordinator cannot know.
		r.failOver()
		for _, m := range members {
			r.expect("commit of "+m.id, r.c.Commit(r.key, m.id, "", m.epoch), OK)
			beat(m)
		}

		d, _ := r.c.DescribeConsumers(r.key)
		for i, m := range d.Members {
			if d.State != Stable || m.Epoch != d.Epoch || members[i].epoch != d.Epoch {
				t.Errorf("%s: got the epoch %d, its client %d and the state %v, want %d and a stable group",
					m.ID, m.Epoch, members[i].epoch, d.State, d.Epoch)
			}
		}
	})
}
