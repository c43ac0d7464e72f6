package store

import "github.com/trivium-mq/trivium/kernel"

// endClaims ends the claim period, as the leader does when all nodes have answered.
func (n *worldReplica) endClaims() { n.g.EndClaims(n.g.leading.Load()) }

// unclaimed reports whether an earlier leader has delivered a record that nobody has settled,
// claimed or rewound since.
func (g *worldShareGroup) unclaimed(sg *shareGroup, at place) bool {
	for _, w := range sg.windows {
		if w.part.ID == at.part {
			return g.handed[at] < sg.topic.shard.term && g.heldIn[at] == w.SeekEpoch() && !w.Settled(at.offset)
		}
	}
	return false
}

// checkWithheld checks that a group delivers nothing while a consumer can still claim a record.
func (g *worldShareGroup) checkWithheld(w *world, sg *shareGroup) {
	if !sg.topic.shard.claims.open || g.qos2Requests {
		return
	}
	for at := range g.handed {
		if g.unclaimed(sg, at) && !w.truth.lost[at] {
			w.failf("group %d delivered a record during the claim period while others are unclaimed", g.id)
			return
		}
	}
}

// reclaim claims the records that the consumer held at an earlier leader. That must succeed
// during the claim period, and fail afterwards.
func (s *worldConsumer) reclaim() {
	g, shard := s.group, s.m.shard
	claims := s.claims
	s.claims = nil
	for _, at := range claims {
		shard.call(func() {}) // applies what has committed
		if s.ended || s.w.truth.lost[at.place] || g.qos2Requests ||
			g.heldIn[at.place] != at.epoch || !g.unclaimed(s.sh, at.place) {
			continue
		}

		open := shard.claims.open
		if open { // before the call, at whose end delivery may resume
			g.handed[at.place] = shard.term
			g.hold(s, at)
			s.held = append(s.held, at)
			s.term = shard.term
			s.w.seen.reclaimed++
		}

		id := kernel.RecordID{Partition: s.w.truth.indexes[at.part], Offset: at.offset}
		if got := s.m.Reclaim([]kernel.RecordID{id})[0]; got != open {
			s.w.failf("group %d, partition %d: Reclaim(%d) = %v while the claim period is open = %v",
				g.id, at.part, at.offset, got, open)
		}
	}
}
