package store

import (
	"slices"

	"github.com/trivium-mq/trivium/sharegroup"
)

// worldHeld is an unacked delivery with the group's rewind epoch at delivery time.
type worldHeld struct {
	place
	epoch uint32
}

// move rewinds a random group to random offsets.
func (n *worldReplica) move() {
	t := &n.w.truth
	g := t.groups[n.w.rng.Intn(len(t.groups))]
	sg := n.g.shareGroup(g.id)
	if sg == nil || g.dying || g.qos2Requests || !n.serves() {
		return // the model cannot rewind dead letters or QoS 2 deliveries
	}
	to := make(map[int32]int64)
	for _, p := range n.g.fsm.PartitionsOf(&sg.topic.Topic) {
		to[p.Index] = n.w.rng.Int63n(p.Log.End() + 1)
	}
	s := sg.topic.shard
	s.call(func() {
		if s.term != 0 {
			_, _, _ = s.rewind(sg, to) // fails if leadership was lost
		}
	})
}

// moved records a committed rewind, after which exactly the offsets below the target are
// settled.
func (t *truth) moved(g *worldShareGroup, part PartitionID, s *sharegroup.Settlement, index uint64) {
	if s.SeekEpoch != g.epochs[part]+1 {
		return // another rewind committed first
	}
	t.w.seen.moves++
	g.epochs[part] = s.SeekEpoch
	if s.SeekTo < t.starts[part] {
		t.w.failf("group %d, partition %d: rewind to %d is below start offset %d", g.id, part, s.SeekTo, t.starts[part])
	}
	for at := range g.settled {
		if at.part == part && at.offset >= s.SeekTo {
			delete(g.settled, at)
		}
	}

	for o := range s.SeekTo {
		if at := (place{part, o}); g.settled[at] == 0 {
			g.settled[at] = index
		}
	}
}

// oldest swaps the oldest delivery of the same record into held[i] and returns it,
// because an ack applies to the oldest delivery first.
func (s *worldConsumer) oldest(i int) *worldHeld {
	at := &s.held[i]
	if j := slices.IndexFunc(s.held, func(x worldHeld) bool { return x.place == at.place }); j < i {
		s.held[j].epoch, at.epoch = at.epoch, s.held[j].epoch
	}
	return at
}

// release clears the record's holder if it is c in the same epoch.
func (g *worldShareGroup) release(c client, at *worldHeld) {
	if g.held[at.place] == c && g.heldIn[at.place] == at.epoch {
		delete(g.held, at.place)
	}
}
