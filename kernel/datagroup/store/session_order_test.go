package store

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/storage/vfs/vfstest"
)

// sessionTopics creates ordered topics, each with a group of one session.
func sessionTopics(t *testing.T, g *Replica, n byte) (parts []PartitionID, groups []ShareGroupID) {
	for i := range n {
		ids, err := g.CreatePartitions(soon(t), topicN(i+1), []PartitionSpec{{Retention: kernel.RetainUsed, Ordered: true}}, 1)
		must(t, err)
		addr := kernel.SessionAddress("/", "device", kernel.Filter, fmt.Sprint("t", i))
		parts, groups = append(parts, ids[0]), append(groups, group(t, g, ShareGroupSpec{Address: addr, Topic: topicN(i + 1), Owner: true}))
	}
	return parts, groups
}

// TestSessionKeepsPublishOrder reads a backlog that spans segments and a restart, followed by
// records that arrive during delivery.
func TestSessionKeepsPublishOrder(t *testing.T) {
	const topics, round = 5, 3000
	n := newNode(t, vfstest.NewMem(), "data")
	n.limits.FlushBytes, n.keep = 64<<10, 1
	g := n.open()
	parts, groups := sessionTopics(t, g, topics)
	random := rand.New(rand.NewPCG(1, 2))
	var want []uint64
	publishRound := func() {
		done, set := newAnswers(), g.Targets(parts[0])
		for i := range uint64(round) {
			if random.IntN(3) == 0 {
				set = g.Targets(parts[random.IntN(topics)])
			}
			must(t, g.Append(set, numbered(uint64(len(want))), done, i))
			want = append(want, uint64(len(want)))
		}
		done.wait(t, round)
	}
	publishRound()
	n.close(g)
	g = n.open()
	defer n.close(g)
	publishRound()

	to := newSink()
	var members []*Consumer
	for _, id := range groups {
		members = append(members, join(t, g, id, kernel.ConsumerOptions{Session: "device"}, to))
	}
	for _, m := range members {
		m.Credit(3 * round)
	}
	publishRound()
	if got := numbersOf(to.wait(t, len(want))); !slices.Equal(got, want) {
		at := 0
		for got[at] == want[at] {
			at++
		}
		t.Errorf("delivery %d is record %d, want publish order", at, got[at])
	}
}

// TestSessionContinuesWithoutStoppedSubscription checks that the records of a subscription
// without credit delay the others only until it stops.
func TestSessionContinuesWithoutStoppedSubscription(t *testing.T) {
	n := newNode(t, vfstest.NewMem(), "data")
	g := n.open()
	defer n.close(g)
	parts, groups := sessionTopics(t, g, 3)
	to, done := newSink(), newAnswers()
	var members []*Consumer
	for i, id := range groups {
		members = append(members, join(t, g, id, kernel.ConsumerOptions{Session: "device"}, to))
		must(t, g.Append(g.Targets(parts[i]), numbered(uint64(i)), done, uint64(i)))
	}
	done.wait(t, 3)
	members[2].Credit(1)
	members[1].Credit(1)
	members[0].Stop()
	if got, want := numbersOf(to.wait(t, 2)), []uint64{1, 2}; !slices.Equal(got, want) {
		t.Errorf("deliveries: got %v, want %v", got, want)
	}
}

func numbersOf(list []got) (numbers []uint64) {
	for _, d := range list {
		numbers = append(numbers, d.packetID)
	}
	return numbers
}
