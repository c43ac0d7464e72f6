package coordinator

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
)

func testTopic(n int, partitions int32) Topic {
	return Topic{ID: TopicID{byte(n + 1)}, Name: fmt.Sprint("t", n), Partitions: partitions}
}

func randomTopics(r *rand.Rand) []Topic {
	topics := make([]Topic, 1+r.IntN(5))
	for i := range topics {
		topics[i] = testTopic(i, 1+r.Int32N(12))
	}
	return topics
}

func someOf(r *rand.Rand, topics []Topic) []Topic {
	return slices.DeleteFunc(slices.Clone(topics), func(Topic) bool { return r.IntN(3) == 0 })
}

func (a *assignee) subscribes(id TopicID) bool {
	return slices.ContainsFunc(a.topics, func(t Topic) bool { return t.ID == id })
}

// checkComplete checks that each subscribed partition goes to exactly one subscriber.
func checkComplete(t *testing.T, members []assignee, result [][]Partition) {
	t.Helper()
	owned := map[Partition]bool{}
	for i, set := range result {
		for _, p := range set {
			if owned[p] || !members[i].subscribes(p.Topic) || !slices.IsSortedFunc(set, ComparePartitions) {
				t.Fatalf("member %d got %v twice, unsorted or without subscribing", i, p)
			}
			owned[p] = true
		}
	}

	want := 0
	for _, topic := range subscribedTopics(members) {
		want += int(topic.Partitions)
	}
	if len(owned) != want {
		t.Fatalf("got %d assigned partitions, want %d", len(owned), want)
	}
}

// reassign runs the uniform assignor, stores the result as the previous one and returns the number of
// partitions that members lost.
func reassign(t *testing.T, members []assignee) (lost int) {
	t.Helper()
	result := assignUniformly(members)
	checkComplete(t, members, result)

	for i, set := range result {
		for j := range members {
			if len(set) > len(result[j])+1 && slices.ContainsFunc(set, func(p Partition) bool {
				return members[j].subscribes(p.Topic)
			}) {
				t.Fatalf("member %d has %d partitions, and member %d with %d could take one", i, len(set), j, len(result[j]))
			}
		}

		_, gone := split(members[i].previous, set)
		lost += len(gone)
		members[i].previous = set
	}
	return lost
}

func TestUniformIsBalancedAndStableWithDifferentSubscriptions(t *testing.T) {
	for seed := range uint64(300) {
		r := rand.New(rand.NewPCG(seed, 0))
		topics := randomTopics(r)
		var members []assignee
		for range 20 {
			switch i := r.IntN(len(members) + 1); {
			case i == len(members) || r.IntN(2) == 0:
				members = append(members, assignee{topics: someOf(r, topics)})
			case r.IntN(2) == 0:
				members = slices.Delete(members, i, i+1)
			default:
				members[i].topics = someOf(r, topics)
			}
			reassign(t, members)
			if lost := reassign(t, members); lost != 0 {
				t.Fatalf("seed %d: %d partitions moved without a change, want 0", seed, lost)
			}
		}
	}
}

func TestUniformMovesOnlyWhatItMust(t *testing.T) {
	for seed := range uint64(300) {
		r := rand.New(rand.NewPCG(seed, 0))
		topics := randomTopics(r)
		members := []assignee{{topics: topics}}
		reassign(t, members)
		total := len(members[0].previous)
		for range 8 {
			members = append(members, assignee{topics: topics})
			if lost, want := reassign(t, members), total/len(members); lost != want {
				t.Fatalf("seed %d: member %d took %d partitions, want %d", seed, len(members), lost, want)
			}
		}

		for len(members) > 1 {
			i := r.IntN(len(members))
			members = slices.Delete(members, i, i+1)
			if lost := reassign(t, members); lost != 0 {
				t.Fatalf("seed %d: the others lost %d partitions when a member left, want 0", seed, lost)
			}
		}
	}
}

func TestRangesAreConsecutiveAndFollowInstanceIDs(t *testing.T) {
	topics := []Topic{testTopic(0, 5), testTopic(1, 5)}
	members := []assignee{{id: "1", instance: "b", topics: topics}, {id: "2", instance: "a", topics: topics}}
	result := assignRanges(members)
	for i, want := range [][]int32{{3, 4}, {0, 1, 2}} {
		for _, got := range ByTopic(result[i]) {
			if !slices.Equal(got.Partitions, want) {
				t.Errorf("instance %s got %v, want %v of each topic", members[i].instance, got.Partitions, want)
			}
		}
	}

	for seed := range uint64(300) {
		r := rand.New(rand.NewPCG(seed, 0))
		topics, members := randomTopics(r), make([]assignee, 1+r.IntN(8))
		for i := range members {
			members[i] = assignee{id: fmt.Sprint(i), topics: someOf(r, topics)}
		}
		checkComplete(t, members, assignRanges(members))
	}
}

func BenchmarkUniformJoin(b *testing.B) {
	topics := make([]Topic, 100)
	for i := range topics {
		topics[i] = testTopic(i, 100)
	}
	members := make([]assignee, 1000)
	for i := range members {
		members[i].topics = topics
	}
	for i, set := range assignUniformly(members[:999]) {
		members[i].previous = set
	}
	for b.Loop() {
		assignUniformly(members)
	}
}
