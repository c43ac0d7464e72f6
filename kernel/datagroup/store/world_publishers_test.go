package store

import (
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/dedup"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/fsm"
	"github.com/trivium-mq/trivium/storage/pack"
	"github.com/trivium-mq/trivium/storage/record"
)

// worldConn is a client's connection. The count pointer identifies each new connection.
type worldConn struct {
	w     *world
	life  *worldReplica
	count *int
	// The client connects only to the leader of this data group, and of this partition. Either may be zero.
	data *worldDataGroup
	part PartitionID
}

func (c *worldConn) at() *worldReplica { return c.life }

// connect tries to connect to a replica that considers itself the leader.
func (c *worldConn) connect() bool {
	if c.life != nil && !c.accepts(c.life) {
		c.leave() // a former leader disconnects its clients
	}
	for tries := 0; c.life == nil && tries < 3; tries++ {
		n, first := c.w.nodes[c.w.rng.Intn(len(c.w.nodes))], c.w.rng.Intn(len(c.w.data))
		for i := range c.w.data {
			if l := n.replica(c.w.data[(first+i)%len(c.w.data)]); c.life == nil && c.accepts(l) {
				c.life, c.count = l, new(int)
			}
		}
	}
	return c.life != nil
}

func (c *worldConn) accepts(l *worldReplica) bool {
	return l.serves() && (c.data == nil || c.data == l.data) && (c.part == 0 || l.view.has(c.part))
}

func (c *worldConn) leave() { c.life = nil }

// worldPublisher is a publisher that never retries.
type worldPublisher struct{ worldConn }

func (p *worldPublisher) act() {
	t := &p.w.truth
	p.part = t.someParts()[0]
	if !p.connect() {
		return
	}
	for n := 1 + p.w.rng.Intn(4); n > 0 && p.life != nil; n-- {
		set := p.life.view.among(t.someParts())
		if len(set) == 0 {
			set = []PartitionID{p.part}
		}
		s := t.newSent(set...)
		a := t.try(s, set, p.life, p.count, nil)
		r := prioritized(s.token)
		r.Key = make([]byte, p.w.rng.Intn(60))
		if p.w.packs && len(r.Key)%4 == 0 {
			r.Key = make([]byte, pack.MinSize)
		}
		a.begin(p.life.g.Append(p.life.g.Targets(set...), r, a, 0))
	}
}

// begin handles the return value of an append. An error means that nothing was proposed.
func (a *attempt) begin(err error) {
	if err == nil {
		return
	}
	a.answered, a.refused = true, true
	a.t.w.seen.refused++
	if a.then != nil {
		a.then(kernel.Result{Offset: -1, Err: err})
	}
}

func (t *truth) someParts() []PartitionID {
	n := len(t.parts)
	switch k := t.w.rng.Intn(n + 3); {
	case k < n:
		return t.parts[k : k+1]
	case k == n:
		return t.parts
	default:
		return t.parts[:2]
	}
}

// worldDedupPublisher publishes messages with deduplication IDs and repeats them until they are
// confirmed, and sometimes afterwards.
type worldDedupPublisher struct {
	worldConn
	list []*worldMessage
}

func (p *worldDedupPublisher) act() {
	if p.w.jumps || !p.connect() { // large clock skew would expire the IDs
		return
	}
	var s *worldMessage
	if n := len(p.list); n > 0 && (p.list[n-1].confirmed == 0 || p.w.rng.Intn(3) == 0) {
		s = p.list[max(0, n-1-p.w.rng.Intn(4))]
	} else {
		s = p.w.truth.newSent(p.w.truth.someParts()...)
		p.list = append(p.list, s)
	}
	p.publish(s)
}

// publish sends s to one of the data groups that have its partitions.
func (p *worldDedupPublisher) publish(s *worldMessage) {
	p.part = s.parts[p.w.rng.Intn(len(s.parts))]
	if len(s.pending) > 0 {
		p.part = s.pending[0]
	}
	if !p.connect() {
		return
	}
	parts := p.life.view.among(s.parts)
	if len(s.tries) > 0 {
		p.w.seen.again++
	}
	a := p.w.truth.try(s, parts, p.life, p.count, nil)
	a.begin(p.life.g.AppendIdempotent(p.life.g.Targets(parts...),
		numbered(s.token), kernel.IdempotencyKey{ID: dedupIDOf(s)}, a, 0))
}

func dedupIDOf(s *worldMessage) kernel.DedupID {
	return kernel.DedupID{byte(s.token), byte(s.token >> 8), 1}
}

// done retries unconfirmed messages and reports whether all are confirmed.
func (p *worldDedupPublisher) done() bool {
	for _, s := range p.list {
		if s.confirmed == 0 {
			p.publish(s)
		}
	}
	return !slices.ContainsFunc(p.list, func(s *worldMessage) bool { return s.confirmed == 0 })
}

// worldProducer is an idempotent producer with at most five batches in flight. It resends
// all of them in order after an error or a disconnect.
type worldProducer struct {
	worldConn
	next  int32
	open  []*worldBatch
	again bool
	first bool // nothing is confirmed yet
}

type worldBatch struct {
	s        *worldMessage
	sequence int32
}

func (p *worldProducer) act() {
	before := p.life
	if !p.connect() {
		return
	}
	if p.life != before || p.again {
		p.again = false
		for _, b := range slices.Clone(p.open) {
			p.send(b)
		}
	}

	most := dedup.ProducerBatches
	if p.first {
		most = 1 // like Kafka, the log accepts any first sequence from a new producer
	}
	if len(p.open) < most && !p.again && !p.w.faultless {
		b := &worldBatch{p.w.truth.newSent(p.w.truth.parts[0]), p.next}
		p.next++
		p.open = append(p.open, b)
		p.send(b)
	}
}

func (p *worldProducer) leave() { p.life, p.again = nil, true }

func (p *worldProducer) send(b *worldBatch) {
	if p.life == nil {
		return
	}
	var raw record.Builder
	raw.SetProducer(7, 0, b.sequence)
	raw.Append(numbered(b.s.token))
	conn := p.count
	a := p.w.truth.try(b.s, b.s.parts, p.life, conn, func(res kernel.Result) {
		i := slices.Index(p.open, b)
		switch {
		case i < 0 || conn != p.count:
		case res.Err != nil:
			p.again = true
		default:
			p.open, p.first = slices.Delete(p.open, i, i+1), false
		}
	})
	a.begin(p.life.g.AppendBatch(b.s.parts[0], raw.Bytes(), a, 0))
}

func (p *worldProducer) done() bool {
	p.act()
	return len(p.open) == 0
}

// worldQoS2Publisher is a QoS 2 publisher that releases each packet ID after the confirm. After a
// reconnect it waits for a barrier and reloads the IDs in use, like Replica.Used.
type worldQoS2Publisher struct {
	worldConn
	synced *worldReplica // process from which the IDs were loaded
	wait   <-chan fsm.CommandResult
	count  uint64
	epoch  uint64
	uses   [4]worldPacketUse
}

type worldPacketUse struct {
	s         *worldMessage // nil if the packet ID is free
	count     uint64
	stored    bool
	sent      bool // in this connection
	releasing bool // likewise; a repeated release could free the next use of the packet ID
}

func (p *worldQoS2Publisher) leave() {
	p.life = nil
	p.synced = nil
	p.wait = nil
}

func (p *worldQoS2Publisher) act() {
	if p.sync() {
		p.use(p.w.rng.Intn(len(p.uses)))
	}
}

// sync connects, fences earlier connections and loads the packet IDs in use.
func (p *worldQoS2Publisher) sync() bool {
	if p.life != nil && !p.accepts(p.life) {
		p.leave()
	}
	if !p.connect() || p.synced == p.life {
		return p.life != nil
	}
	if p.wait == nil {
		p.epoch++
		p.wait, _ = p.life.g.prop.command(fsm.FenceCommand(simPublisher, p.epoch, 0))
		return false
	}

	select {
	case res := <-p.wait:
		p.wait = nil
		if res.Err != nil {
			p.leave()
			return false
		}
	default:
		return false
	}

	p.synced = p.life
	packetIDs := p.life.g.fsm.PacketIDs(simPublisher)
	for n := range p.uses {
		u := &p.uses[n]
		_, used := packetIDs[uint16(n)]
		u.sent, u.releasing = false, false
		switch {
		case u.s == nil:
		case u.stored:
			if !used {
				u.s = nil // the release was committed
			}
		case used:
			u.stored = true
			p.w.truth.confirm(u.s)
			if !p.w.truth.tokens[u.s.token] {
				p.w.failf("packet ID %d is in use but its record %d is not committed", n, u.s.token)
			}
		}
	}
	return true
}

func (p *worldQoS2Publisher) use(n int) {
	u := &p.uses[n]
	switch {
	case u.releasing:
		return
	case u.s != nil && u.stored:
		epoch := p.epoch
		u.releasing = true
		done := worldCompletion(func(res kernel.Result) {
			switch {
			case p.epoch != epoch:
			case res.Err == nil:
				u.s, u.releasing = nil, false
			default:
				p.leave()
			}
		})
		if postUpdate(p.life.g, simPublisher, p.epoch, SessionUpdate{Release: []uint16{uint16(n)}}, &done) != nil {
			p.leave()
		}
		return
	case u.s == nil && p.w.faultless, u.s != nil && u.sent:
		return
	case u.s == nil:
		u.s, u.stored = p.w.truth.newSent(p.w.truth.parts[1]), false
	}

	p.count++
	u.count, u.sent = p.count, true
	s := u.s
	count := u.count
	conn := p.worldConn.count
	a := p.w.truth.try(s, s.parts, p.life, conn, func(res kernel.Result) {
		switch {
		case res.Err == nil && u.count == count:
			u.stored = true
			p.w.seen.stored++
		case res.Err != nil && conn == p.worldConn.count:
			p.leave()
		}
	})

	key := kernel.IdempotencyKey{Session: simPublisher, PacketID: uint16(n), Epoch: p.epoch}
	a.begin(p.life.g.AppendIdempotent(p.life.g.Targets(s.parts...), numbered(s.token), key, a, 0))
}

func (p *worldQoS2Publisher) done() bool {
	free := true
	for n := range p.uses {
		if p.uses[n].s != nil {
			free = false
			if p.sync() {
				p.use(n)
			}
		}
	}
	return free
}

// worldCompletion adapts a function to kernel.Completion.
type worldCompletion func(kernel.Result)

func (d *worldCompletion) Completed(_ uint64, res kernel.Result) { (*d)(res) }
func (d *worldCompletion) Flush()                                {}

// worldKeys is the number of keys in the KV state.
const worldKeys = 4

// worldKVWriter is a client that writes KV state.
type worldKVWriter struct {
	worldConn
	puts [worldKeys][]*worldPut
}

// worldPut is a write of a unique value. The value is stale if another confirmed write began
// after this one was confirmed.
type worldPut struct {
	began, confirmed int
	refused          bool
}

func (p *worldKVWriter) act() {
	if !p.connect() {
		return
	}
	k, t := p.w.rng.Intn(len(p.puts)), &p.w.truth
	key := p.life.view.keys[k]
	if key == nil {
		p.leave()
		return
	}

	x := &worldPut{began: t.event()}
	p.puts[k] = append(p.puts[k], x)
	done := worldCompletion(func(res kernel.Result) {
		switch kernel.CodeOf(res.Err) {
		case kernel.CodeUnavailable:
			x.refused = res.Err != nil
		default:
			if res.Err == nil {
				x.confirmed = t.event()
			}
		}
	})

	n := len(p.puts[k])
	err := p.life.g.AppendWithKV(nil, nil,
		[]kernel.KV{{Key: key, Value: []byte{byte(n), byte(n >> 8)}}}, kernel.IdempotencyKey{}, &done, 0)
	if err != nil {
		x.refused = true
	}
}

// check compares a replica's KV state with the confirmed writes.
func (p *worldKVWriter) check(n *worldReplica) {
	for k, puts := range p.puts {
		key := n.data.owns().keys[k]
		n.checkOnlyName(k, key)
		if key == nil {
			continue
		}
		value, err := n.g.Get(key)
		if err != nil {
			p.w.failf("get: %v", err)
			return
		}

		is := 0 // 0 means the key is absent
		if len(value) == 2 {
			is = int(value[0]) | int(value[1])<<8
		}
		for _, x := range puts {
			if x.confirmed == 0 {
				continue
			}
			if is == 0 || puts[is-1].confirmed > 0 && puts[is-1].confirmed < x.began {
				p.w.failf("node %d: key %d has the value of write %d, a later one was confirmed", n.i, k, is)
			}
		}

		if is > 0 && puts[is-1].refused {
			p.w.failf("node %d: key %d has the value of write %d, which was refused", n.i, k, is)
		}
	}
}
