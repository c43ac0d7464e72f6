package store

import (
	"fmt"
	"slices"
	"time"

	"github.com/trivium-mq/trivium/kernel"
)

// converge clears all faults, lets the clients finish and drains the groups. It then
// checks that no record is missing and the replicas are equal.
func (w *world) converge() {
	w.faultless = true
	w.net.Heal()
	for _, n := range w.nodes {
		if n.alive() {
			n.process.fault.Clear()
		} else {
			n.start()
		}
	}

	w.net.Advance(400 * time.Millisecond) // lets paused nodes resume
	for _, c := range w.clients {
		if l := c.at(); l != nil {
			c.leave()
		}
	}

	if w.disks != nil {
		w.disks.endFaults()
		if w.over() {
			return
		}
	}

	for _, g := range w.truth.groups {
		for _, part := range w.truth.partsOf(g.topic) {
			w.subscribe(g, false).fixed = part
		}
	}

	for round := 0; !w.done(); round++ {
		for _, d := range w.data {
			l := w.leader(d)
			if l == nil {
				return
			}
			w.dropWithdrawnSplit(d) // each attempt would cause an election
			l.beginSplit()
		}

		if round == 60 {
			w.failf("%w: %s", errUnsettled, w.stuck())
			return
		}

		for _, c := range w.clients {
			if s, ok := c.(*worldConsumer); ok {
				s.drain()
			}
		}

		w.advance()
		for _, l := range w.replicas() {
			l.pull()
			l.g.tick()
			l.endClaims()
		}

		w.net.Advance(100 * time.Millisecond)
		w.advance()
	}

	for _, d := range w.data {
		w.compare(d)
		w.disks.compareSegments(d)
		w.truth.check(w.nodes[0].replica(d))
	}

	for _, l := range w.replicas() {
		w.count(l)
	}
}

// replicas returns all open replicas.
func (w *world) replicas() (all []*worldReplica) {
	for _, n := range w.nodes {
		if n.alive() {
			all = append(all, n.process.replicas...)
		}
	}
	return all
}

// drain rejoins if necessary and acks all deliveries.
func (s *worldConsumer) drain() {
	switch {
	case s.ended && s.life != nil:
		s.leave()
	case s.life == nil:
		s.join()
		return
	}
	if s.m != nil && s.life != nil {
		s.m.Credit(1 << 10)
		s.settleRun(kernel.Accept, 0, len(s.held))
	}
}

// done reports whether the cluster has converged.
func (w *world) done() bool { return w.stuck() == "" }

// stuck describes the outstanding work, or returns "" if there is none.
func (w *world) stuck() string {
	for i := 0; i < len(w.clients); i++ { // a worldSender may add another
		if p, ok := w.clients[i].(interface{ done() bool }); ok && !p.done() {
			return fmt.Sprintf("%T", p)
		}
	}
	for _, d := range w.data {
		if d.request != nil && !d.request.withdrawn {
			return "a split is pending"
		}
		for _, n := range w.nodes {
			if work := n.replica(d).stuck(); work != "" {
				return fmt.Sprintf("data group %d, node %d: %s", d.id, n.i, work)
			}
		}
	}
	return ""
}

// stuck is world.stuck for one replica, which may be nil. That of node 0 must not be stuck.
func (n *worldReplica) stuck() string {
	switch {
	case n == nil || n.raft.Behind() || n.raft.AppliedIndex() < n.data.committed ||
		n.raft.AppliedIndex() != n.w.nodes[0].replica(n.data).raft.AppliedIndex():
		return "the replica is lagging"
	case !n.g.FullyReplicated():
		return "the replica lacks segments"
	case n.g.snapshots.Queued() > 0: // a flush joins batches, so replicas store the same bytes only after it
		return "a flush or a merge is pending"
	case n.g.snapshots.Splitting():
		return "the replica has not written the files of a split"
	}
	for _, g := range n.w.truth.groups {
		for _, win := range n.windows(g) {
			if win.Unsettled(win.part.Log.End()) > 0 {
				return "records are unsettled"
			}
		}
	}
	return ""
}

// windows returns the replica's windows of a share group.
func (n *worldReplica) windows(g *worldShareGroup) []*window {
	if sg := n.g.shareGroup(g.id); sg != nil {
		return sg.windows
	}
	return nil
}

// compare checks that all replicas of a data group are equal.
func (w *world) compare(d *worldDataGroup) {
	var want digest
	for i, n := range w.nodes {
		got, err := digestOf(n.replica(d).g)
		if err != nil {
			w.failf("node %d: %v", i, err)
			return
		}

		if i == 0 {
			want = got
		}
		if got != want {
			w.failf("data group %d, node %d: digest = %x, want %x as on node 0", d.id, i, got, want)
		}
		w.note(int(got.tables), int(got.windows), int(got.keys), int(got.records))
		for _, c := range w.clients {
			if k, ok := c.(*worldKVWriter); ok {
				k.check(n.replica(d))
			}
		}
	}
}

// check verifies the final state of a data group.
func (t *truth) check(n *worldReplica) {
	owned := n.data.owns()
	for id := range t.topics {
		if has := n.g.partition(id) != nil; has != owned.has(id) {
			t.w.failf("data group %d has partition %d = %v, want the opposite", n.data.id, id, has)
			return
		}
	}

	for _, id := range owned.among(t.parts) {
		t.checkPartition(n.g.partition(id))
	}
	for _, x := range t.groups {
		if got, want := len(n.windows(x)), len(owned.among(t.partsOf(x.topic))); got != want {
			t.w.failf("data group %d has %d windows of group %d, want %d", n.data.id, got, x.id, want)
		}
		for _, w := range n.windows(x) {
			t.checkWindow(x, w)
		}
	}

	deadLetters := n.g.partition(t.deadLetterPart)
	if deadLetters.topic.ID != n.data.deadLetterTopic {
		t.w.failf("data group %d has its dead letters in topic %v, want %v",
			n.data.id, deadLetters.topic.ID, n.data.deadLetterTopic)
	}

	there := t.read(deadLetters)
	for token := range n.data.tombed {
		if !slices.Contains(there, token) && !t.lostDeadLetters {
			t.w.failf("committed dead letter of record %d is missing", token)
		}
	}
}

// read returns the records of a partition.
func (t *truth) read(p *partition) (tokens []uint64) {
	c := p.Log.Cursor()
	for {
		v, err := c.Next()
		if err != nil {
			t.w.failf("partition %d: %v", p.ID, err)
			return tokens
		}

		if v == nil {
			return tokens
		}
		tokens = append(tokens, numberOf(v))
	}
}

// checkPartition checks that each confirmed record is stored once, in connection order,
// and after all records that were confirmed before it was sent.
func (t *truth) checkPartition(p *partition) {
	cursor := p.Log.Cursor()
	for offset := p.Log.Start(); offset < p.Log.End(); offset++ {
		cursor.SeekTo(offset)
		switch v, err := cursor.Next(); {
		case v != nil && v.Offset == offset:
			t.is(place{p.ID, offset}, numberOf(v))
		case err != nil || (!t.lost[place{p.ID, offset}] && !t.removed[place{p.ID, offset}]):
			t.w.failf("partition %d: offset %d is not stored: %v", p.ID, offset, err)
		}
	}

	unobserved := 0 // records that were lost or trimmed before any replica could read them
	places := make(map[uint64]int64)
	last := make(map[*int]uint64)
	began := 0
	for o := range p.Log.End() {
		token, ok := t.content[place{p.ID, o}]
		trimmed := t.w.disks != nil && (o < p.Log.Start() || t.removed[place{p.ID, o}])
		if !ok && (trimmed || t.lost[place{p.ID, o}]) {
			unobserved++
			continue
		}

		if !ok {
			t.w.failf("partition %d: offset %d was never observed", p.ID, o)
			return
		}

		s := t.sent[token]
		if old, ok := places[token]; ok {
			t.w.failf("partition %d: record %d is stored twice, at %d and %d", p.ID, token, old, o)
		}
		places[token] = o
		if s.confirmed > 0 && s.confirmed < began {
			t.w.failf("partition %d: record %d is stored after a record sent later than its confirm", p.ID, token)
		}
		began = max(began, s.began)
		if len(s.tries) == 1 || s.numbered {
			conn := s.tries[0].conn
			if before, ok := last[conn]; ok && before > token {
				t.w.failf("partition %d: record %d comes after %d of the same connection (numbered: %v, partitions %v)",
					p.ID, token, before, s.numbered, s.parts)
			}
			last[conn] = token
		}
	}

	for _, s := range t.sent {
		_, there := places[s.token]
		if s.confirmed == 0 || there || !slices.Contains(s.parts, p.ID) {
			continue
		}
		unobserved-- // it may be one of those
		if unobserved < 0 {
			t.w.failf("partition %d: record %d of %v was confirmed and is missing", p.ID, s.token, s.parts)
		}
	}
	t.checkStart(p)
}

// checkWindow checks that the window has exactly the settlements that truth.settle and
// truth.moved recorded.
func (t *truth) checkWindow(g *worldShareGroup, w *window) {
	for o := w.part.Log.Start(); o < w.part.Log.End(); o++ {
		if w.Settled(o) != t.isSettled(g, place{w.part.ID, o}) {
			t.w.failf("group %d, partition %d: Settled(%d) = %v, want the opposite", g.id, w.part.ID, o, w.Settled(o))
		}
	}
}

// checkStart checks that permanent owner groups have settled all trimmed records. trim
// covers groups whose owner flag changes.
func (t *truth) checkStart(p *partition) {
	for _, g := range t.groups {
		for o := int64(0); g.owner && !g.turns && g.topic == p.topic.ID && o < p.Log.Start(); o++ {
			if !t.isSettled(g, place{p.ID, o}) {
				t.w.failf("partition %d: offset %d was trimmed before group %d settled it", p.ID, o, g.id)
			}
		}
	}
}
