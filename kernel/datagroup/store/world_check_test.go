package store

import (
	"fmt"
	"slices"
	"time"

	"github.com/trivium-mq/trivium/kernel"
)

// settleDown clears all faults, lets the clients finish and drains the groups. It then
// checks that no record is missing and the replicas are equal.
func (w *world) settleDown() {
	w.last = true
	w.net.Heal()
	for _, n := range w.nodes {
		if n.alive() {
			n.life.fault.Clear()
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
	for _, g := range w.truth.groups {
		w.subscribe(g, false)
	}
	for round := 0; !w.done(); round++ {
		if w.leader() == nil {
			return
		}
		if round == 60 {
			w.failf("%w: %s", errUnsettled, w.stuck())
			return
		}
		for _, c := range w.clients {
			if s, ok := c.(*wmember); ok {
				s.drain()
			}
		}
		w.quiet()
		for _, n := range w.nodes {
			if n.alive() {
				n.life.pull()
				n.life.g.tick()
				n.life.endClaims()
			}
		}
		w.net.Advance(100 * time.Millisecond)
		w.quiet()
	}
	w.compare()
	w.truth.check()
	for _, n := range w.nodes {
		w.count(n.life)
	}
}

// drain rejoins if necessary and acks all deliveries.
func (s *wmember) drain() {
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
	for _, c := range w.clients {
		if p, ok := c.(interface{ done() bool }); ok && !p.done() {
			return fmt.Sprintf("%T", c)
		}
	}
	for _, n := range w.nodes {
		l := n.life
		switch {
		case l == nil || l.raft.Behind() || l.raft.AppliedIndex() != w.nodes[0].life.raft.AppliedIndex():
			return "a replica is lagging"
		case !l.g.FullyReplicated():
			return "a replica lacks segments"
		}
		for _, g := range w.truth.groups {
			for _, win := range l.g.shareGroup(g.id).windows {
				if win.Unsettled(win.part.Log.End()) > 0 {
					return "records are unsettled"
				}
			}
		}
	}
	return ""
}

// compare checks that all replicas are equal.
func (w *world) compare() {
	var want digest
	for i, n := range w.nodes {
		got, err := digestOf(n.life.g)
		if err != nil {
			w.failf("node %d: %v", i, err)
			return
		}
		if i == 0 {
			want = got
		}
		if got != want {
			w.failf("node %d: digest = %x, want %x as on node 0", i, got, want)
		}
		w.note(int(got.tables), int(got.windows), int(got.keys), int(got.records))
		for _, c := range w.clients {
			if k, ok := c.(*wkeys); ok {
				k.check(n.life)
			}
		}
	}
}

// check verifies the final state.
func (t *truth) check() {
	g := t.w.nodes[0].life.g
	for _, id := range t.parts {
		t.checkPartition(g.partition(id))
	}
	for _, x := range t.groups {
		for _, w := range g.shareGroup(x.id).windows {
			t.checkWindow(x, w)
		}
	}
	there := t.read(g.partition(t.deadLetterPart))
	for token := range t.tombed {
		if !slices.Contains(there, token) {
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
	t.read(p)
	places := make(map[uint64]int64)
	last := make(map[*int]uint64)
	began := 0
	for o := range p.Log.End() {
		token, ok := t.content[place{p.ID, o}]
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
				t.w.failf("partition %d: record %d comes after %d of the same connection", p.ID, token, before)
			}
			last[conn] = token
		}
	}
	for _, s := range t.sent {
		_, there := places[s.token]
		if s.confirmed > 0 && !there && slices.Contains(s.parts, p.ID) {
			t.w.failf("partition %d: record %d of %v was confirmed and is missing", p.ID, s.token, s.parts)
		}
	}
	t.checkStart(p)
}

// checkWindow checks that the window has exactly the settlements that truth.settle and
// truth.moved recorded.
func (t *truth) checkWindow(g *wgroup, w *window) {
	for o := w.part.Log.Start(); o < w.part.Log.End(); o++ {
		if w.Settled(o) != (g.settled[place{w.part.ID, o}] != 0) {
			t.w.failf("group %d, partition %d: Settled(%d) = %v, want the opposite", g.id, w.part.ID, o, w.Settled(o))
		}
	}
}

// checkStart checks that permanent owner groups have settled all trimmed records. trim
// covers groups whose owner flag changes.
func (t *truth) checkStart(p *partition) {
	for _, g := range t.groups {
		for o := int64(0); g.owner && !g.turns && g.topic == p.topic.ID && o < p.Log.Start(); o++ {
			if g.settled[place{p.ID, o}] == 0 {
				t.w.failf("partition %d: offset %d was trimmed before group %d settled it", p.ID, o, g.id)
			}
		}
	}
}
