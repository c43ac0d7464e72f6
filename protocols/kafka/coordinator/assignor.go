package coordinator

import (
	"bytes"
	"cmp"
	"maps"
	"slices"
)

// TopicID is a topic's UUID.
type TopicID = [16]byte

// Topic is an existing topic that a member subscribes to.
type Topic struct {
	ID         TopicID
	Name       string // as Kafka clients see it
	Partitions int32
}

// Partition identifies a partition. Slices of partitions are sets: they are sorted by
// ComparePartitions, have no duplicates and are never modified.
type Partition struct {
	Topic TopicID
	Index int32
}

// ComparePartitions orders partitions by topic ID and index.
func ComparePartitions(a, b Partition) int {
	return cmp.Or(compareIDs(a.Topic, b.Topic), cmp.Compare(a.Index, b.Index))
}

func compareIDs(a, b TopicID) int { return bytes.Compare(a[:], b[:]) }

// toSet sorts list in place and removes duplicates.
func toSet(list []Partition) []Partition {
	slices.SortFunc(list, ComparePartitions)
	return slices.Compact(list)
}

// split returns the partitions of list that are in set, and those that are not.
func split(list, set []Partition) (in, out []Partition) {
	for _, p := range list {
		if _, ok := slices.BinarySearchFunc(set, p, ComparePartitions); ok {
			in = append(in, p)
		} else {
			out = append(out, p)
		}
	}
	return in, out
}

// Names of the server-side assignors (KIP-848).
const (
	UniformAssignor = "uniform" // the default
	RangeAssignor   = "range"
)

// assignee is a member as an assignor sees it.
type assignee struct {
	id, instance string
	topics       []Topic
	previous     []Partition // disjoint from those of other members
}

// assignedTopic is a topic with the indexes of the members that subscribe to it.
type assignedTopic struct {
	Topic
	subscribers []int
}

// subscribedTopics returns the topics of all members, sorted by ID. Members learn of new
// partitions at different times, so the highest count applies.
func subscribedTopics(members []assignee) []*assignedTopic {
	byID := map[TopicID]*assignedTopic{}
	for i := range members {
		for _, t := range members[i].topics {
			if byID[t.ID] == nil {
				byID[t.ID] = &assignedTopic{Topic: t}
			}
			a := byID[t.ID]
			a.Partitions = max(a.Partitions, t.Partitions)
			a.subscribers = append(a.subscribers, i)
		}
	}
	return slices.SortedFunc(maps.Values(byID), func(a, b *assignedTopic) int { return compareIDs(a.ID, b.ID) })
}

// assignRanges returns the partitions of each member. Every topic is cut into consecutive
// ranges, so members with the same subscription get the same indexes of topics of equal size.
// Static members are ordered by instance ID, which a restart does not change.
func assignRanges(members []assignee) [][]Partition {
	result := make([][]Partition, len(members))
	for _, t := range subscribedTopics(members) {
		slices.SortFunc(t.subscribers, func(i, j int) int {
			a, b := &members[i], &members[j]
			return cmp.Or(cmp.Compare(cmp.Or(a.instance, a.id), cmp.Or(b.instance, b.id)), cmp.Compare(a.id, b.id))
		})

		n, next := int32(len(t.subscribers)), int32(0)
		for rank, i := range t.subscribers {
			end := next + t.Partitions/n
			if int32(rank) < t.Partitions%n {
				end++
			}
			for ; next < end; next++ {
				result[i] = append(result[i], Partition{t.ID, next})
			}
		}
	}
	return result
}

// maxBalanceSteps bounds the search for moves, which runs under the coordinator's lock. A
// group that exceeds it gets a valid but less even assignment.
const maxBalanceSteps = 50_000_000

// uniform is the state of one run of the uniform assignor.
type uniform struct {
	topics  []*assignedTopic
	members []*holder // in the order of the input
	steps   int
}

// holder is a member with the partitions that it has so far. Partitions at the end of held are moved first.
type holder struct {
	subscribes []bool // by index into uniform.topics
	held       []heldPartition
}

type heldPartition struct{ topic, index int32 }

// assignUniformly returns the partitions of each member. The result is balanced: no subscriber of a partition's topic
// has two or more partitions fewer than the partition's owner. Members keep their previous partitions unless that
// balance requires a move.
func assignUniformly(members []assignee) [][]Partition {
	u := &uniform{topics: subscribedTopics(members), members: make([]*holder, len(members))}
	u.fill(u.keep(members))
	for moved := true; moved; {
		moved = u.balance()
	}
	result := make([][]Partition, len(members))
	for i, m := range u.members {
		for _, p := range m.held {
			result[i] = append(result[i], Partition{u.topics[p.topic].ID, p.index})
		}
		result[i] = toSet(result[i])
	}
	return result
}

// keep gives each member those of its previous partitions that it may still have. It returns the set of all kept
// partitions.
func (u *uniform) keep(members []assignee) map[heldPartition]bool {
	for i := range members {
		u.members[i] = &holder{subscribes: make([]bool, len(u.topics))}
	}
	position := make(map[TopicID]int32, len(u.topics))
	for t, topic := range u.topics {
		position[topic.ID] = int32(t)
		for _, i := range topic.subscribers {
			u.members[i].subscribes[t] = true
		}
	}

	kept := map[heldPartition]bool{}
	for i, m := range u.members {
		for _, p := range members[i].previous {
			if t, ok := position[p.Topic]; ok && m.subscribes[t] && p.Index < u.topics[t].Partitions {
				m.held = append(m.held, heldPartition{t, p.Index})
				kept[heldPartition{t, p.Index}] = true
			}
		}
		// Sorting by index interleaves the topics, so that moves take partitions from all topics alike.
		slices.SortStableFunc(m.held, func(a, b heldPartition) int { return cmp.Compare(a.index, b.index) })
	}
	return kept
}

// fill gives each partition that is not kept to the subscriber that has the fewest.
func (u *uniform) fill(kept map[heldPartition]bool) {
	for t, topic := range u.topics {
		for index := range topic.Partitions {
			p := heldPartition{int32(t), index}
			if kept[p] {
				continue
			}
			i := slices.MinFunc(topic.subscribers, func(i, j int) int { return compareLoad(u.members[i], u.members[j]) })
			u.members[i].held = append(u.members[i].held, p)
		}
	}
}

func compareLoad(a, b *holder) int { return cmp.Compare(len(a.held), len(b.held)) }

// balance moves partitions from the members that have the most to those that have the fewest, and reports whether it
// moved any. A move can make another move possible, so the caller repeats the call.
func (u *uniform) balance() (moved bool) {
	order := slices.SortedStableFunc(slices.Values(u.members), compareLoad)
	for len(order) > 1 && u.steps < maxBalanceSteps {
		last := len(order) - 1
		to := u.move(order[last], order[:last])
		if to < 0 {
			order = order[:last]
			continue
		}

		moved = true
		u.steps += len(order)
		for i := to; i+1 < last && compareLoad(order[i], order[i+1]) > 0; i++ {
			order[i], order[i+1] = order[i+1], order[i]
		}

		for i := last; i > 0 && compareLoad(order[i-1], order[i]) > 0; i-- {
			order[i], order[i-1] = order[i-1], order[i]
		}
	}
	return moved
}

// move gives one partition of from to the first candidate that can take it and has at least
// two fewer. It returns the candidate's index, or -1. The candidates are sorted by load.
func (u *uniform) move(from *holder, candidates []*holder) int {
	for i, to := range candidates {
		if len(to.held)+2 > len(from.held) {
			break
		}
		for j, p := range slices.Backward(from.held) {
			u.steps++
			if to.subscribes[p.topic] {
				from.held = slices.Delete(from.held, j, j+1)
				to.held = append(to.held, p)
				return i
			}
		}
	}
	return -1
}
