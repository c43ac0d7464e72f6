package store

import (
	"context"
	"fmt"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/fsm"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/storepb"
	"github.com/trivium-mq/trivium/storage/log"
)

// Half of the histories with storage faults have stuck records, which their consumers never settle before the end. The
// leaders remove the settled records behind them. A step is chosen in one action and proposed in a later one, so it races
// with rewinds, new groups, a raised retention, elections, splits and crashes. truth.rewritten checks each step when it
// is committed: it must remove no record that an owner has not settled, and none that the retention keeps.

// stuckEvery is the distance between the stuck offsets.
const stuckEvery = 5

// maxLateGroups limits the share groups that a history creates after its set-up.
const maxLateGroups = 2

// worldStep is a step that a replica has chosen and not proposed yet.
type worldStep struct {
	part *partition
	step *log.CompactionStep
}

// isStuck reports whether consumers hold on to a record. d may be nil.
func (d *worldDisks) isStuck(at place) bool {
	return d != nil && d.hasStuck && !d.w.faultless && at.offset%stuckEvery == 1
}

// actOnStuck lets the leader of a data group take one of the actions that concern stuck records.
func (d *worldDisks) actOnStuck(group *worldDataGroup) {
	w := d.w
	for _, n := range w.nodes {
		if !n.runs() || !n.replica(group).serves() {
			continue
		}

		l := n.replica(group)
		switch k := w.rng.Intn(100); {
		case d.chosen[l].step != nil && k < 30:
			d.race(l)
			d.proposeStep(l)
			d.race(l)
		case d.chosen[l].step == nil && k < 2:
			d.passRecords(l)
			d.chooseStep(l)
		case d.chosen[l].step == nil && k < 12:
			d.chooseStep(l)
		}
		return
	}
}

// passRecords lets the publishers and the consumers work undisturbed for a moment, and then flushes their records.
// Single actions seldom fill a segment with settled records.
func (d *worldDisks) passRecords(l *worldReplica) {
	w := d.w
	for round := range 6 {
		for i := 0; i < len(w.clients) && !w.over(); i++ {
			if at := w.clients[i].at(); at != nil && !at.awake() {
				continue
			}
			switch c := w.clients[i].(type) {
			case *worldPublisher:
				for range max(3-round, 0) * 3 {
					c.act()
				}
			case *worldConsumer:
				c.drain()
			}
		}

		if round == 2 && l.alive() {
			l.g.prop.command(fsm.FlushCommand()) //nolint:errcheck // fails without leadership
		}
		w.advance()
		w.advance()
	}
}

// chooseStep runs the rewriter on the partitions, without its pauses, until it has found a step.
func (d *worldDisks) chooseStep(l *worldReplica) {
	for _, id := range d.w.truth.parts {
		p := l.g.partition(id)
		if p == nil || !l.alive() {
			continue
		}

		for range 2 { // the first round only notes what is settled
			if step := (rewriter{l.g}).examine(context.Background(), p); step != nil {
				d.chosen[l] = worldStep{p, step}
				return
			}
		}
	}
}

func (d *worldDisks) proposeStep(l *worldReplica) {
	chosen := d.chosen[l]
	if !l.alive() || !l.g.snapshots.ClaimMerge(l.g.clock.mono()) {
		return
	}

	delete(d.chosen, l)
	if (rewriter{l.g}).propose(chosen.part, chosen.step) == nil {
		d.refusedSteps++
		l.g.snapshots.ReleaseMerge()
	}
}

// race may propose a change that needs the records of a replica's chosen step, and may let it be applied.
func (d *worldDisks) race(l *worldReplica) {
	w, chosen := d.w, d.chosen[l]
	if !l.alive() || !l.serves() {
		return
	}

	topic := topicN(byte(2 + w.rng.Intn(2)))
	if chosen.part != nil {
		topic = chosen.part.topic.ID
	}
	hasOneTable := w.splits.dir == nil // the model has one ID and one retention for both halves of a split

	switch k := w.rng.Intn(12); {
	case k < 2:
		l.rewindTopic(topic)
	case k < 3 && hasOneTable && d.lateGroups < maxLateGroups:
		d.lateGroups++
		address := kernel.ShareGroupAddress{Tenant: "/", Group: fmt.Sprint("late", d.lateGroups), Topic: "late"}
		spec := ShareGroupSpec{Address: address, Topic: topic, Owner: w.rng.Intn(2) == 0, FromStart: true}
		l.g.prop.command(fsm.CreateShareGroupCommand(spec, 1), topic) //nolint:errcheck // fails without leadership
	case k < 4 && hasOneTable:
		retention := []kernel.Retention{{}, kernel.RetainUsed, {Bytes: 100}, {Age: time.Second}}[w.rng.Intn(4)]
		l.g.prop.command(fsm.SetRetentionCommand(topic, retention, 1), topic) //nolint:errcheck // fails without leadership
	default:
		return
	}

	for range w.rng.Intn(2) * 3 {
		w.advance()
	}
}

// rewindTopic moves the first share group of a topic to the start.
func (n *worldReplica) rewindTopic(topic kernel.TopicID) {
	for _, g := range n.w.truth.groups {
		sg := n.g.shareGroup(g.id)
		if g.topic != topic || sg == nil || g.dying || g.qos2Requests {
			continue
		}

		s := sg.topic.shard
		s.call(func() { _, _, _ = s.rewind(sg, map[int32]int64{0: 0, 1: 0}) }) // fails if leadership was lost
		return
	}
}

// stuckCommand tracks the commands that remove records or change which are needed. isCurrent is false if the entry was
// made in an earlier term.
func (t *truth) stuckCommand(body []byte, isCurrent bool) {
	decode := func(c proto.Message) {
		if err := proto.Unmarshal(body[1:], c); err != nil {
			t.w.failf("decode command %d: %v", body[0], err)
		}
	}

	switch body[0] {
	case fsm.CompactCommand(log.CompactionStep{})[0]:
		var c storepb.Compact
		decode(&c)
		if c.Retention && isCurrent {
			t.rewritten(&c)
		}
	case fsm.SetRetentionCommand(kernel.TopicID{}, kernel.Retention{}, 0)[0]:
		var c storepb.SetRetention
		decode(&c)
		t.keepsAll[kernel.TopicID(c.TopicId)] = c.Retention.Kernel() == kernel.Retention{}
	case fsm.CreateShareGroupCommand(ShareGroupSpec{}, 0)[0]:
		var c storepb.CreateShareGroup
		decode(&c)
		names := t.groupNames[kernel.TopicID(c.TopicId)]
		if names == nil || names[string(c.Spec.Group)] {
			return
		}

		names[string(c.Spec.Group)] = true
		t.lastGroup++
		if string(c.Spec.Topic) == "late" {
			t.addLateGroup(t.lastGroup, kernel.TopicID(c.TopicId), c.Spec.Owner)
		}
	case fsm.CreatePartitionsCommand(kernel.TopicID{}, nil, 0)[0]:
		var c storepb.CreatePartitions
		decode(&c)
		if t.groupNames[kernel.TopicID(c.TopicId)] == nil {
			t.groupNames[kernel.TopicID(c.TopicId)] = map[string]bool{}
		}
	case fsm.DropTopicCommand(kernel.TopicID{}, 0)[0]:
		var c storepb.DropTopic
		decode(&c)
		delete(t.groupNames, kernel.TopicID(c.TopicId))
	}
}

// addLateGroup records a share group that starts with the oldest records, and gives it consumers.
func (t *truth) addLateGroup(id ShareGroupID, topic kernel.TopicID, owner bool) {
	t.addGroup(id, topic, owner, false)

	g := t.byID[id]
	g.isLate = true
	for _, part := range t.partsOf(topic) {
		for offset := range t.starts[part] {
			g.settled[place{part, offset}] = 1
		}
		t.w.subscribe(g, false).fixed = part
	}
}

// rewritten checks and records a committed step.
func (t *truth) rewritten(c *storepb.Compact) {
	live := map[int64]bool{}
	var last int64
	for i := 0; i < len(c.Live); i += 2 {
		first := last + int64(c.Live[i])
		last = first + int64(c.Live[i+1])
		for offset := first; offset <= last; offset++ {
			live[offset] = true
		}
	}

	part := PartitionID(c.Partition)
	if t.keepsAll[t.topics[part]] {
		t.w.failf("partition %d: a step removes records although the retention keeps all", part)
	}

	t.w.disks.steps++
	for offset := max(c.First, t.starts[part]); offset < min(c.End, c.Limit); offset++ {
		at := place{part, offset}
		if live[offset] || t.removed[at] {
			continue
		}

		for _, g := range t.groups {
			if g.owner && g.topic == t.topics[part] && g.settled[at] == 0 {
				t.w.failf("partition %d: offset %d was removed before group %d settled it", part, offset, g.id)
			}
		}
		t.removed[at] = true
	}
}

// isSettled reports whether a group has settled a record, or retention has removed it behind an unsettled one.
func (t *truth) isSettled(g *worldShareGroup, at place) bool {
	return g.settled[at] != 0 || t.removed[at]
}
