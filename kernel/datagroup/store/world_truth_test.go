package store

import (
	"hash/fnv"
	"slices"

	"github.com/hashicorp/raft"
	"google.golang.org/protobuf/proto"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/entry"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/fsm"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/storepb"
	"github.com/trivium-mq/trivium/sharegroup"
	"github.com/trivium-mq/trivium/storage/pack"
	"github.com/trivium-mq/trivium/storage/raftgroup"
	"github.com/trivium-mq/trivium/storage/record"
)

// truth is the model of a world: the committed entries and the results clients received.
// Each event is checked against it immediately.
type truth struct {
	w              *world
	events         int              // logical clock
	tokens         map[uint64]bool  // committed records
	sent           []*worldMessage  // by token
	content        map[place]uint64 // token at an offset
	parts          []PartitionID    // those whose records the model tracks
	indexes        map[PartitionID]int32
	topics         map[PartitionID]kernel.TopicID
	starts         map[PartitionID]int64 // committed start offsets
	deadLetterPart PartitionID
	groups         []*worldShareGroup
	byID           map[ShareGroupID]*worldShareGroup

	lost            map[place]bool // an operator has accepted their loss
	lostDeadLetters bool           // the same for some dead letters

	removed  map[place]bool          // by a step of the rewriter
	keepsAll map[kernel.TopicID]bool // its retention was raised to no limit

	// These give the ID of a new share group, in a history without splits.
	groupNames map[kernel.TopicID]map[string]bool
	lastGroup  ShareGroupID
}

// worldMessage is a message of a publisher.
type worldMessage struct {
	token     uint64
	parts     []PartitionID
	pending   []PartitionID // those that have not confirmed it
	tries     []*attempt
	numbered  bool // all its attempts keep their order
	began     int  // logical time of the first attempt
	confirmed int  // logical time of the first confirm; 0 if none
}

// attempt is one publish of a message.
type attempt struct {
	t        *truth
	s        *worldMessage
	parts    []PartitionID // those of s in one data group
	boot     uint64
	conn     *int // identifies the connection
	answered bool
	refused  bool // certainly not in the log
	then     func(kernel.Result)
}

// worldShareGroup is the expected state of a share group.
type worldShareGroup struct {
	id           ShareGroupID
	owner, dying bool
	turns        bool // the owner flag changes during the history
	isLate       bool // created after the set-up, so a leader may not have applied that yet
	qos2Requests bool // has a QoS 2 consumer session
	epochs       map[PartitionID]uint32
	topic        kernel.TopicID
	delivered    map[place]bool
	handed       map[place]uint64         // highest term in which the record was delivered
	held         map[place]client         // its consumer in that term
	heldIn       map[place]uint32         // rewind epoch of that delivery
	bound        map[place]bool           // bound to the QoS 2 session
	said         map[place][]worldOutcome // outcomes sent by consumers
	settled      map[place]uint64         // index of the entry that settled it
	purged       map[uint64]bool          // terms with a purge
}

// worldOutcome is an outcome sent by a consumer, with its term and rewind epoch.
type worldOutcome struct {
	term    uint64
	epoch   uint32
	outcome kernel.Outcome
}

func (t *truth) init(w *world) {
	t.w = w
	t.indexes = map[PartitionID]int32{}
	t.tokens = map[uint64]bool{}
	t.content = map[place]uint64{}
	t.byID = map[ShareGroupID]*worldShareGroup{}
	t.topics = map[PartitionID]kernel.TopicID{}
	t.starts = map[PartitionID]int64{}
	t.lost = map[place]bool{}
	t.groupNames = map[kernel.TopicID]map[string]bool{}
	t.removed = map[place]bool{}
	t.keepsAll = map[kernel.TopicID]bool{}
}

func (t *truth) addPart(id PartitionID, topic kernel.TopicID, index int32) {
	t.parts = append(t.parts, id)
	t.addUntracked(id, topic, index)
}

// addUntracked adds a partition whose records the model does not track.
func (t *truth) addUntracked(id PartitionID, topic kernel.TopicID, index int32) {
	t.topics[id] = topic
	t.indexes[id] = index
	owned := t.w.data[0].owns()
	owned.parts = append(owned.parts, id)
}

// partsOf returns the tracked partitions of a topic.
func (t *truth) partsOf(topic kernel.TopicID) []PartitionID {
	return slices.DeleteFunc(slices.Clone(t.parts), func(id PartitionID) bool { return t.topics[id] != topic })
}

func (t *truth) addGroup(id ShareGroupID, topic kernel.TopicID, owner, dying bool) {
	g := &worldShareGroup{
		id:        id,
		topic:     topic,
		owner:     owner,
		dying:     dying,
		delivered: map[place]bool{},
		handed:    map[place]uint64{},
		held:      map[place]client{},
		heldIn:    map[place]uint32{},
		epochs:    map[PartitionID]uint32{},
		bound:     map[place]bool{},
		said:      map[place][]worldOutcome{},
		settled:   map[place]uint64{},
		purged:    map[uint64]bool{},
	}
	t.groups, t.byID[id] = append(t.groups, g), g
}

func (t *truth) event() int {
	t.events++
	return t.events
}

func entryHash(term uint64, data []byte) uint64 {
	h := fnv.New64a()
	_, _ = h.Write([]byte{byte(term), byte(term >> 8)})
	_, _ = h.Write(data)
	return h.Sum64()
}

// applied checks that a replica applies the committed entry.
func (t *truth) applied(n *worldReplica, e raftgroup.Entry) {
	if h, ok := n.data.entries[e.Index]; !ok || h != entryHash(e.Term, e.Data) {
		t.w.failf("node %d: applied entry %d does not match the committed log (index committed: %v)", n.i, e.Index, ok)
	}
}

// committed records an entry that a quorum has stored.
func (t *truth) committed(d *worldDataGroup, l *raft.Log) {
	d.committed = l.Index
	if l.Type != raft.LogCommand {
		return
	}
	t.w.note(int(l.Index), int(l.Term))
	d.entries[l.Index] = entryHash(l.Term, l.Data)
	var r entry.Reader
	if err := r.Reset(l.Data); err != nil {
		t.w.failf("entry %d: %v", l.Index, err)
		return
	}

	if split := d.lastSplit; split != nil && r.Term <= split.term {
		t.w.seen.fenced++
		return // its leader did not know the split
	}

	for r.Next() {
		switch r.Kind {
		case entry.SectionSender:
			if !d.continues(&r, l.Term) {
				return
			}
		case entry.SectionBatch:
			t.batch(d, &r, l.Data)
		case entry.SectionSettlement:
			if r.Term != l.Term {
				t.w.seen.late++
				continue
			}
			t.settlement(d, r.Group, r.Partition, r.Body, l)
		case entry.SectionTrim:
			if r.Term == l.Term {
				t.trim(r.Partition, r.Start)
			}
		case entry.SectionCommand:
			t.command(r.Body)
			t.stuckCommand(r.Body, r.Term == l.Term)
			if t.w.disks != nil && r.Body[0] == fsm.CancelMergeCommand(0)[0] {
				t.w.disks.cancelled++
			}
			t.w.withdrawalCommitted(d, withdrawnGroup(r.Body))
			if id := fsm.SplitGroup(l.Data); id != 0 && r.Term == l.Term {
				t.w.splitCommitted(d, id, l)
			}
		}
	}

	if r.Err() != nil {
		t.w.failf("entry %d: %v", l.Index, r.Err())
	}
}

func (t *truth) batch(d *worldDataGroup, r *entry.Reader, data []byte) {
	batch := r.Body
	if r.IsPacked() {
		batch, _ = pack.Unpack(nil, data[r.Off:][:r.Packed.Length], record.Size(r.Body)) // an empty batch fails below
	}

	var it record.Iter
	if err := it.Reset(batch, nil); err != nil {
		t.w.failf("batch: %v", err)
		return
	}
	for it.Next() {
		token := numberOf(it.View())
		if slices.Contains(r.Targets, t.deadLetterPart) {
			d.tombed[token] = true
			continue
		}

		if token >= uint64(len(t.sent)) {
			continue // not tracked by the model
		}
		t.tokens[token] = true
		tries := t.sent[token].tries
		if !slices.ContainsFunc(tries, func(a *attempt) bool { return a.boot == r.Boot && !a.refused }) {
			t.w.failf("record %d was committed although its publish was rejected", token)
		}
	}
}

func (t *truth) settlement(d *worldDataGroup, group ShareGroupID, part PartitionID, body []byte, l *raft.Log) {
	g := t.byID[group]
	if g == nil {
		return
	}
	var s sharegroup.Settlement
	if _, err := sharegroup.DecodeSettlement(body, &s); err != nil {
		t.w.failf("settlement: %v", err)
		return
	}

	if s.Seek {
		t.moved(g, part, &s, l.Index)
		return
	}

	if s.SeekEpoch != g.epochs[part] {
		return // predates a rewind
	}
	for _, span := range s.Accepted {
		for o := span.First; o <= span.Last; o++ {
			t.settle(d, g, place{part, o}, kernel.Accept, l)
		}
	}

	for _, span := range s.Archived {
		for o := span.First; o <= span.Last; o++ {
			if g.settled[place{part, o}] == 0 {
				t.settle(d, g, place{part, o}, kernel.Reject, l)
			}
		}
	}
}

// trim records a new start offset and checks that all current owner groups have settled
// the trimmed records.
func (t *truth) trim(part PartitionID, start int64) {
	for _, g := range t.groups {
		for o := t.starts[part]; g.owner && g.topic == t.topics[part] && o < start; o++ {
			if !t.isSettled(g, place{part, o}) {
				t.w.failf("partition %d: offset %d was trimmed before group %d settled it", part, o, g.id)
			}
		}
	}
	t.starts[part] = max(t.starts[part], start)
}

// command tracks changes of the owner flag.
func (t *truth) command(body []byte) {
	if body[0] == fsm.SetOwnerCommand(0, false)[0] {
		var c storepb.SetOwner
		if err := proto.Unmarshal(body[1:], &c); err != nil {
			t.w.failf("decode an owner change: %v", err)
		}
		t.byID[ShareGroupID(c.ShareGroup)].owner = c.Owner
		t.w.seen.turns++
	}
}

// settle records a settlement and checks that the record's last consumer, a purge, a
// trim or a committed dead letter justifies it.
func (t *truth) settle(d *worldDataGroup, g *worldShareGroup, at place, o kernel.Outcome, l *raft.Log) {
	said := slices.Contains(g.said[at], worldOutcome{l.Term, g.epochs[at.part], o})
	switch {
	case g.settled[at] != 0:
		t.w.failf("group %d, partition %d: offset %d was settled twice, at indexes %d and %d",
			g.id, at.part, at.offset, g.settled[at], l.Index)
	case g.handed[at] > l.Term:
		t.w.failf("group %d, partition %d: offset %d was settled in term %d but delivered in later term %d",
			g.id, at.part, at.offset, l.Term, g.handed[at])
	case o == kernel.Accept && !said:
		t.w.failf("group %d, partition %d: offset %d is accepted but no consumer acked it in term %d",
			g.id, at.part, at.offset, l.Term)
	case o == kernel.Reject && (t.lost[at] || (g.dying && t.lostDeadLetters)):
	case o == kernel.Reject && g.dying:
		token, ok := t.content[at]
		unreadable := !ok && t.w.disks != nil // when it was to be observed
		if !unreadable && (!ok || !d.tombed[token]) {
			t.w.failf("group %d: offset %d (record %d) is archived and has no dead letter", g.id, at.offset, token)
		}
	case o == kernel.Reject && !said && !g.purged[l.Term] && at.offset >= t.starts[at.part]:
		t.w.failf("group %d, partition %d: offset %d is archived without a reject, purge or trim", g.id, at.part, at.offset)
	}
	g.settled[at] = l.Index
}

// observe records a replica's new appends.
func (t *truth) observe(n *worldReplica) {
	for _, id := range t.parts {
		p := n.g.partition(id)
		if p == nil || n.known[id] >= p.Log.End() {
			continue
		}
		c := p.Log.Cursor()
		c.SeekTo(max(n.known[id], p.Log.Start()))
		for {
			v, err := c.Next()
			if v == nil || err != nil {
				break // end of log, missing segment or power loss
			}
			at := place{id, v.Offset}
			t.is(at, numberOf(v))
			n.known[id] = v.Offset + 1
		}
	}
}

// is records the token at an offset and checks that it never changes.
func (t *truth) is(at place, token uint64) {
	if old, ok := t.content[at]; ok && old != token {
		t.w.failf("partition %d: offset %d changed from record %d to %d", at.part, at.offset, old, token)
	}
	t.content[at] = token
}

func (t *truth) newSent(parts ...PartitionID) *worldMessage {
	s := &worldMessage{token: uint64(len(t.sent)), parts: parts, pending: slices.Clone(parts), began: t.event()}
	t.sent = append(t.sent, s)
	return s
}

// try returns the completion for a new attempt to publish s to some of its partitions on n.
func (t *truth) try(s *worldMessage, parts []PartitionID, n *worldReplica, conn *int, then func(kernel.Result)) *attempt {
	a := &attempt{t: t, s: s, parts: parts, boot: n.g.prop.boot, conn: conn, then: then}
	s.tries = append(s.tries, a)
	return a
}

// Completed checks a publish result against the model.
func (a *attempt) Completed(_ uint64, res kernel.Result) {
	w := a.t.w
	w.note(int(a.s.token), int(res.Offset), int(kernel.CodeOf(res.Err)))
	if a.answered {
		w.failf("publish of record %d completed twice", a.s.token)
	}
	a.answered = true
	switch code := kernel.CodeOf(res.Err); {
	case res.Err == nil:
		w.seen.confirmed++
		a.s.pending = slices.DeleteFunc(a.s.pending, func(id PartitionID) bool { return slices.Contains(a.parts, id) })
		if len(a.s.pending) == 0 {
			a.t.confirm(a.s)
		}
		if !a.t.tokens[a.s.token] {
			w.failf("record %d is confirmed and not committed", a.s.token)
		}
		if res.Offset >= 0 {
			a.t.is(place{a.parts[0], res.Offset}, a.s.token)
		}
	case code == kernel.CodeUnknown:
		w.seen.unknown++
	case code == kernel.CodeUnavailable:
		w.seen.refused++
		a.refused = true
	case code != kernel.CodeSequenceGap:
		w.failf("record %d: %v", a.s.token, res.Err)
	}

	if a.then != nil {
		a.then(res)
	}
}

func (a *attempt) Flush() {}

// confirm records the time of a message's first confirm.
func (t *truth) confirm(s *worldMessage) {
	if s.confirmed == 0 {
		s.confirmed = t.event()
	}
}

// withdrawnGroup returns the argument of a fsm.WithdrawSplitCommand, or 0 for another command.
func withdrawnGroup(command []byte) uint32 {
	var c storepb.WithdrawSplit
	if command[0] != fsm.WithdrawSplitCommand(0)[0] || proto.Unmarshal(command[1:], &c) != nil {
		return 0
	}
	return c.Group
}
