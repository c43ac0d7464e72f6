package store

import (
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/dedup"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/fsm"
	"github.com/trivium-mq/trivium/storage/record"
)

// model is the expected state of a history.
type model struct {
	h      *history
	parts  []PartitionID
	groups []*groupModel

	next      uint64           // token of the next publish
	sent      map[uint64]*sent // by token
	content   map[place]uint64 // token at an offset; never changes
	sequences map[PartitionID]int32
	retry     []*sent // producer batches with an unknown outcome
	named     []*sent // messages with a deduplication ID

	drops     int
	known     map[PartitionID]int64 // next offset to record in content
	puts      map[byte][]*put
	groupList []*groupModel
}

type place struct {
	part   PartitionID
	offset int64
}

// sent is one publish.
type sent struct {
	token     uint64
	publisher int // 0-2 are plain, 3 is the idempotent producer, 4 is namer
	parts     []PartitionID
	sequence  int32
	answered  bool
	result    kernel.Result
}

type put struct {
	value     byte
	done      <-chan fsm.CommandResult
	confirmed bool
}

// groupModel is the expected state of a share group.
type groupModel struct {
	id        ShareGroupID
	owner     bool
	dying     bool           // rejected and expired records are settled only after dead-lettering
	delivered map[place]bool // in any boot
	held      map[place]*subscriber
	acked     map[place]bool // by its consumer, in any boot
	now       map[place]bool // acked since the last restart
	settled   map[place]bool // durably, before the last crash
}

func (m *model) init(h *history) {
	m.h = h
	m.sent = make(map[uint64]*sent)
	m.content = make(map[place]uint64)
	m.known = make(map[PartitionID]int64)
	m.puts, m.sequences = make(map[byte][]*put), make(map[PartitionID]int32)
}

func (m *model) addGroup(id ShareGroupID, owner bool) *groupModel {
	for _, g := range m.groupList {
		if g.id == id {
			m.groups = append(m.groups, g)
			return g
		}
	}

	g := &groupModel{
		id:        id,
		owner:     owner,
		delivered: map[place]bool{},
		held:      map[place]*subscriber{},
		acked:     map[place]bool{},
		now:       map[place]bool{},
		settled:   map[place]bool{},
	}

	m.groupList = append(m.groupList, g)
	m.groups = append(m.groups, g)
	return g
}

// Completed implements kernel.Completion for all publishers.
func (m *model) Completed(token uint64, res kernel.Result) {
	s := m.sent[token]
	if s.answered {
		m.h.failf("publish %d completed twice", token)
	}
	s.answered, s.result = true, res
	m.h.note(int(token), int(res.Offset), int(kernel.CodeOf(res.Err)))
}

func (m *model) Flush() {}

func (m *model) publish() {
	for n := 1 + m.h.rng.Intn(4); n > 0; n-- {
		set := m.h.sets[m.h.rng.Intn(len(m.h.sets))]
		if m.h.rng.Intn(4) == 0 {
			m.publishNamed(set.parts)
			continue
		}

		s := m.newSent(m.h.rng.Intn(3), set.parts)
		r := prioritized(s.token)
		r.Key = make([]byte, m.h.rng.Intn(60))
		if err := m.h.g.Append(set, r, m, s.token); err != nil {
			s.answered, s.result = true, kernel.Result{Offset: -1, Err: err}
		}
	}
}

func (m *model) newSent(publisher int, parts []PartitionID) *sent {
	s := &sent{token: m.next, publisher: publisher, parts: parts}
	m.next++
	m.sent[s.token] = s
	return s
}

// publishBatch sends the idempotent producer's next batch, or retries one with an
// unknown outcome.
func (m *model) publishBatch() {
	part := m.parts[0]
	open := 0
	for token := range m.next {
		if s := m.sent[token]; s.publisher == 3 && !s.answered && !slices.Contains(m.retry, s) {
			open++
		}
	}

	if open >= dedup.ProducerBatches {
		return // Kafka clients have the same in-flight limit
	}
	var s *sent
	if len(m.retry) > 0 {
		s = m.retry[0]
		m.retry = m.retry[1:]
		s.answered = false
	} else {
		s = m.newSent(3, []PartitionID{part})
		s.sequence = m.sequences[part]
		m.sequences[part]++
	}

	var b record.Builder
	b.SetProducer(7, 0, s.sequence)
	b.Append(numbered(s.token))
	if err := m.h.g.AppendBatch(part, b.Bytes(), m, s.token); err != nil {
		m.h.failf("append batch: %v", err)
	}
}

func (m *model) put() {
	key, value := byte(m.h.rng.Intn(simKeys)), byte(max(m.h.rng.Intn(256)-64, 0))
	entry := kernel.KV{Key: []byte{key}, Value: []byte{value}}
	if value == 0 {
		entry.Value = nil // deletes the key
	}
	ch, err := m.h.g.prop.command(fsm.PutCommand([]kernel.KV{entry}))
	if err != nil {
		m.h.failf("put: %v", err)
		return
	}
	m.puts[key] = append(m.puts[key], &put{value: value, done: ch})
}

// remember records the committed settlements before a crash. They must survive it.
func (m *model) remember() {
	m.eachWindow(func(g *groupModel, w *window) {
		for off := int64(0); off < w.part.Log.End(); off++ {
			if w.Settled(off) {
				g.settled[place{w.part.ID, off}] = true
			}
		}
	})
}

func (m *model) eachWindow(fn func(g *groupModel, w *window)) {
	for _, g := range m.groups {
		if sg := m.h.g.shareGroup(g.id); sg != nil {
			for _, w := range sg.windows {
				fn(g, w)
			}
		}
	}
}

// crash discards the model's volatile state. It may also discard the KV store, which the
// checkpoint and log must rebuild.
func (m *model) crash() {
	m.retry = nil
	for token := range m.next {
		if s := m.sent[token]; s.publisher == 3 && (!s.answered || s.result.Err != nil) {
			m.retry = append(m.retry, s)
		}
	}

	clear(m.known) // verify all offsets again
	for _, g := range m.groupList {
		clear(g.held)
		clear(g.now)
	}

	for _, list := range m.puts {
		for _, p := range list {
			p.poll()
			p.done = nil
		}
	}

	if m.h.rng.Intn(2) == 0 {
		m.h.keyID++ // start with an empty KV store instead of one that may be ahead of the log
	}
}

func (p *put) poll() {
	select {
	case res := <-p.done:
		p.confirmed = p.confirmed || res.Err == nil
	default:
	}
}

// check compares the idle node with the model.
func (h *history) check() {
	if h.left != nil || h.err != nil {
		return
	}
	for _, id := range h.model.parts {
		h.model.checkPartition(h.g.partition(id))
	}
	h.model.eachWindow(h.model.checkWindow)

	h.model.checkKeys()
	h.checkTomb()
	h.churn.check()
	h.qos2Requests.check()
}

// checkPartition checks that no confirmed record is missing, no record is unexpected or
// duplicated, each publisher's order is kept, and no offset changes its record.
func (m *model) checkPartition(p *partition) {
	h := m.h
	seen := make(map[uint64]bool)
	last := [5]int64{-1, -1, -1, -1, -1}
	start, end := p.Log.Start(), p.Log.End()
	c := p.Log.Cursor()
	next := start
	for {
		v, err := c.Next()
		if h.left != nil {
			return // power was lost during the read
		}
		if err != nil {
			h.failf("partition %d: read: %v", p.ID, err)
			return
		}

		if v == nil {
			break
		}
		if v.Offset != next {
			h.failf("partition %d: offset %d follows %d", p.ID, v.Offset, next-1)
		}
		next++
		token := numberOf(v)

		m.checkContent(p.ID, v.Offset, token)
		s := m.sent[token]
		if s == nil || !slices.Contains(s.parts, p.ID) {
			h.failf("partition %d: record %d was not published to this partition", p.ID, token)
			return
		}

		if seen[token] {
			h.failf("partition %d: record %d is stored twice", p.ID, token)
		}
		seen[token] = true
		if int64(token) <= last[s.publisher] && s.publisher != namer {
			h.failf("partition %d: record %d of publisher %d comes after %d", p.ID, token, s.publisher, last[s.publisher])
		}
		last[s.publisher] = int64(token)
	}

	if next != end {
		h.failf("partition %d: end offset is %d, but records end at %d", p.ID, end, next)
	}
	for token := range m.next {
		if s := m.sent[token]; slices.Contains(s.parts, p.ID) {
			m.checkSent(p, s, seen[token], start)
		}
	}
}

// observe records new appends before retention can delete them.
func (m *model) observe() {
	for _, id := range m.parts {
		p := m.h.g.partition(id)
		c := p.Log.Cursor()
		c.SeekTo(m.known[id])
		for m.known[id] < p.Log.End() {
			v, err := c.Next()
			if v == nil || err != nil {
				break
			}
			m.checkContent(id, v.Offset, numberOf(v))
			m.known[id] = v.Offset + 1
		}
	}
}

func (m *model) checkContent(part PartitionID, offset int64, token uint64) {
	at := place{part, offset}
	if old, ok := m.content[at]; ok && old != token {
		m.h.failf("partition %d: offset %d held record %d, now %d", part, offset, old, token)
	}
	m.content[at] = token
}

func (m *model) checkSent(p *partition, s *sent, there bool, start int64) {
	if !s.answered {
		return
	}
	switch {
	case s.result.Err == nil && !there:
		if off, known := m.offsetOf(p.ID, s.token); known && off < start && m.trimmable(p.ID, off) {
			return
		}
		m.h.failf("partition %d: confirmed record %d is missing (start %d, end %d)", p.ID, s.token, start, p.Log.End())
	case s.result.Err == nil && s.result.Offset >= 0 && m.content[place{p.ID, s.result.Offset}] != s.token:
		m.h.failf("partition %d: record %d is not at its confirmed offset %d", p.ID, s.token, s.result.Offset)
	case s.result.Err != nil && kernel.CodeOf(s.result.Err) != kernel.CodeUnknown && there:
		m.h.failf("partition %d: record %d is stored although its publish failed: %v", p.ID, s.token, s.result.Err)
	}
}

// offsetOf returns a record's offset, even if the record has been deleted.
func (m *model) offsetOf(part PartitionID, token uint64) (int64, bool) {
	if s := m.sent[token]; s.answered && s.result.Err == nil && s.result.Offset >= 0 && len(s.parts) == 1 {
		return s.result.Offset, true
	}
	for at, tok := range m.content {
		if at.part == part && tok == token {
			return at.offset, true
		}
	}
	return 0, false
}

// trimmable reports whether retention may delete a record, which requires all owner
// groups to have settled it.
func (m *model) trimmable(part PartitionID, offset int64) bool {
	if part == m.parts[0] {
		return false // kept for a day
	}
	for _, g := range m.groups {
		if sg := m.h.g.shareGroup(g.id); g.owner && sg.topic == m.h.g.partition(part).topic && !g.acked[place{part, offset}] {
			return false
		}
	}
	return true
}

// checkWindow checks that committed settlements persist and that only acked or trimmed
// records are settled.
func (m *model) checkWindow(g *groupModel, w *window) {
	for off := int64(0); off < w.part.Log.End(); off++ {
		at := place{w.part.ID, off}
		settled := w.Settled(off)
		if g.settled[at] && !settled {
			m.h.failf("group %d, partition %d: committed settlement of offset %d was lost in a crash", g.id, w.part.ID, off)
		}
		if settled && !g.acked[at] && off >= w.part.Log.Start() {
			m.h.failf("group %d, partition %d: offset %d is settled but was never acked", g.id, w.part.ID, off)
		}
	}
}

// simKeys is the number of KV keys in a history.
const simKeys = 12

// checkKeys checks that each key has the last confirmed value or a later one.
func (m *model) checkKeys() {
	for key := range byte(simKeys) {
		value, err := m.h.g.Get([]byte{key})
		if err != nil {
			m.h.failf("get: %v", err)
			return
		}

		list, ok := m.puts[key], false
		for i := len(list) - 1; i >= 0 && !ok; i-- {
			list[i].poll()
			ok = len(value) == 1 && list[i].value == value[0] || value == nil && list[i].value == 0
			if list[i].confirmed {
				break
			}
		}

		confirmed := slices.ContainsFunc(list, func(p *put) bool { return p.confirmed })
		if !ok && (confirmed || value != nil) {
			m.h.failf("key %d = %v, want the last confirmed value or a later one", key, value)
		}
	}
}

// nothingLeft checks at the end of a history that every record is acked or in flight in
// each of its groups.
func (m *model) nothingLeft() {
	m.eachWindow(func(g *groupModel, w *window) {
		for off := w.part.Log.Start(); off < w.part.Log.End(); off++ {
			at := place{w.part.ID, off}
			if g.held[at] == nil && !g.acked[at] {
				m.h.failf("group %d, partition %d: offset %d was never delivered", g.id, w.part.ID, off)
			}
		}
	})
}

// allSettled checks that all acks are committed without further traffic.
func (m *model) allSettled() {
	m.eachWindow(func(g *groupModel, w *window) {
		if n := w.Unsettled(w.part.Log.End()); n != 0 {
			m.h.failf("group %d, partition %d: %d records are accepted and not settled", g.id, w.part.ID, n)
		}
	})
}

// purge archives the ready records of a random group.
func (m *model) purge() {
	g := m.groups[m.h.rng.Intn(len(m.groups))]
	sg := m.h.g.shareGroup(g.id)
	s := sg.topic.shard
	for s.step() { // process pending requeues
	}
	s.call(func() {
		m.eachWindow(func(of *groupModel, w *window) {
			for off := int64(0); of == g && off < w.part.Log.End(); off++ {
				if at := (place{w.part.ID, off}); g.held[at] == nil {
					g.acked[at], g.now[at] = true, true
				}
			}
		})
		if _, err := s.purge(sg); err != nil {
			m.h.failf("purge: %v", err)
		}
	})
}

// dropTopic creates and drops a temporary topic. Publishes before and after the drop
// must be confirmed, and the later one must not be stored.
func (m *model) dropTopic() {
	h := m.h
	id := topicN(100)
	id[0], id[1] = byte(m.drops>>8), byte(m.drops)
	m.drops++
	res, ok := h.do(fsm.CreatePartitionsCommand(id, []PartitionSpec{{Retention: kernel.RetainDay}}, 1))
	if !ok {
		return
	}
	part := PartitionID(res.IDs[0])
	res, ok = h.do(fsm.CreateShareGroupCommand(ShareGroupSpec{
		Address:   kernel.QueueAddress("/", "d"),
		Topic:     id,
		FromStart: true,
	}, 1))

	if !ok {
		return
	}
	end := &ending{}
	if _, err := h.g.Join(ShareGroupID(res.IDs[0]), kernel.ConsumerOptions{}, end); err != nil {
		h.failf("join: %v", err)
	}
	set := h.g.Targets(part)
	before := m.newSent(0, nil)
	h.g.Append(set, numbered(before.token), m, before.token) //nolint:errcheck // the result is checked below
	if _, ok = h.do(fsm.DropTopicCommand(id, 2)); !ok {
		return
	}
	after := m.newSent(0, nil)
	h.g.Append(set, numbered(after.token), m, after.token) //nolint:errcheck
	if !h.quiet() {
		return
	}
	if !before.answered || !after.answered || before.result.Err != nil || after.result.Err != nil || after.result.Offset != -1 {
		h.failf("publishes before and after DropTopic = %+v, %+v, want both confirmed, the second at offset -1",
			before.result, after.result)
	}

	if kernel.CodeOf(end.reason) != kernel.CodeDropped {
		h.failf("consumer of a dropped group ended with %v, want CodeDropped", end.reason)
	}
}

// ending is a receiver that records only its end reason.
type ending struct{ reason error }

func (e *ending) Deliver([]kernel.Delivery) {}
func (e *ending) Ended(reason error)        { e.reason = reason }
