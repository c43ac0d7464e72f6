package store

import (
	"encoding/binary"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/fsm"
)

// simNumbers is the number of packet IDs per simulated session.
const simNumbers = 6

// qos2Sim simulates two QoS 2 sessions in a history. One publishes; the other consumes
// from a share group that also has ordinary consumers.
type qos2Sim struct {
	h     *history
	part  PartitionID
	group ShareGroupID

	uses   [simNumbers]simUse
	count  uint64
	token  uint64
	stored map[uint64]bool // tokens known to be stored
	absent map[uint64]bool // tokens known not to be stored

	m            *Consumer
	held         []int64 // delivered to m but not bound to a packet ID
	qos2Requests [simNumbers]simDelivery
	order        uint64
	mine         map[int64]bool // offsets ever bound to the session; never redelivered
}

type simState int

const (
	simFree  simState = iota
	simBegun          // publish or bind not yet confirmed
	simIn             // confirmed
	simTaking
	simTaken
	simEnding // release not yet confirmed
)

type simUse struct {
	state        simState
	count, token uint64
	kept         uint64 // token of the last confirmed KV write
}

type simDelivery struct {
	state  simState
	id     kernel.QoS2ID
	offset int64
}

const (
	simPublisher = "/\x00p"
	simReader    = "/\x00c"
)

func newQoS2Sim(h *history) *qos2Sim {
	return &qos2Sim{h: h, stored: map[uint64]bool{}, absent: map[uint64]bool{}, mine: map[int64]bool{}}
}

// prepare creates the topic and the group.
func (p *qos2Sim) prepare() bool {
	res, ok := p.h.do(fsm.CreatePartitionsCommand(topicN(91), []PartitionSpec{{Retention: kernel.RetainDay}}, 1))
	if !ok {
		return false
	}
	p.part = PartitionID(res.IDs[0])
	res, ok = p.h.do(fsm.CreateShareGroupCommand(ShareGroupSpec{
		Address:   kernel.QueueAddress("/", "bound"),
		Topic:     topicN(91),
		Owner:     true,
		FromStart: true,
	}, 1))

	if ok {
		p.group = ShareGroupID(res.IDs[0])
	}
	return ok
}

func (p *qos2Sim) act() {
	n, rng := p.h.rng.Intn(simNumbers), p.h.rng
	switch rng.Intn(11) {
	case 0, 1, 2:
		p.publish(n)
	case 3:
		if p.m == nil {
			p.join()
		} else {
			p.m.Credit(1 + rng.Intn(4))
		}
	case 4, 5:
		p.bind(n)
	case 6:
		p.take(n)
	case 7:
		if x := &p.qos2Requests[n]; x.state == simTaken && p.m != nil {
			x.state = simEnding
			p.m.CompleteQoS2(x.id)
		}
	case 8:
		if x := &p.qos2Requests[n]; x.state == simIn && completeQoS2(p.h.g, simReader, x.id) == nil {
			x.state = simEnding // completing before PUBREC rejects the record
		}
	case 9:
		p.leave()
		if rng.Intn(3) == 0 {
			p.forget()
		}
	default:
		p.other(1)
	}
}

// publish starts or repeats a publish with packet ID n, or releases the ID.
func (p *qos2Sim) publish(n int) {
	u, g := &p.uses[n], p.h.g
	switch {
	case u.state == simFree:
		p.count++
		p.token++
		u.state = simBegun
		u.count = p.count
		u.token = p.token
	case u.state == simIn && p.h.rng.Intn(2) == 0:
		u.state = simEnding
		if postUpdate(g, simPublisher, 0, SessionUpdate{Release: []uint16{uint16(n)}}, &simRelease{p, n, u.count}) != nil {
			u.state = simIn
		}
		return
	case u.state == simEnding:
		return
	}

	r, set := prioritized(u.token), g.Targets(p.part)
	key := kernel.IdempotencyKey{Session: simPublisher, PacketID: uint16(n)}
	done := &simStored{p: p, n: n, count: u.count, token: u.token}
	if n%2 == 0 { // errors are ignored because the publish is retried
		g.AppendIdempotent(set, r, key, done, 0) //nolint:errcheck
	} else {
		done.withKV = true
		//nolint:errcheck
		g.AppendWithKV(set, r, []kernel.KV{{Key: []byte{100 + byte(n)}, Value: binary.BigEndian.AppendUint64(nil, u.token)}},
			key, done, 0)
	}
}

// simStored and simRelease are completions.
type simStored struct {
	p            *qos2Sim
	n            int
	count, token uint64
	withKV       bool
}

func (d *simStored) Completed(_ uint64, res kernel.Result) {
	if res.Err != nil {
		return // a restart or retry resolves the outcome
	}
	d.p.stored[d.token] = true
	u := &d.p.uses[d.n]
	if d.withKV {
		u.kept = max(u.kept, d.token)
	}
	if u.count == d.count && u.state == simBegun {
		u.state = simIn
		d.p.h.seen.idempotent++
	}
}

func (d *simStored) Flush() {}

type simRelease struct {
	p     *qos2Sim
	n     int
	count uint64
}

func (d *simRelease) Completed(_ uint64, res kernel.Result) {
	if u := &d.p.uses[d.n]; u.count == d.count && u.state == simEnding && res.Err == nil {
		u.state = simFree
	}
}

func (d *simRelease) Flush() {}

// join attaches the consuming session.
func (p *qos2Sim) join() {
	c, err := p.h.g.Join(p.group, kernel.ConsumerOptions{Session: "c"}, (*simQoS2Receiver)(p))
	if err != nil {
		p.h.failf("join: %v", err)
		return
	}
	p.m = c
	c.Credit(3)
}

func (p *qos2Sim) leave() {
	if p.m != nil {
		p.m.Leave()
	}
	p.m, p.held = nil, nil
}

func (p *qos2Sim) bind(n int) {
	x := &p.qos2Requests[n]
	switch {
	case p.m == nil:
		p.join()
		return
	case x.state != simFree || len(p.held) == 0:
		return
	}

	p.order++
	*x = simDelivery{simBegun, kernel.QoS2ID{PacketID: uint16(n), Count: p.order}, p.held[0]}
	p.held = p.held[1:]
	p.m.BindQoS2(x.id, 0, x.offset)
}

func (p *qos2Sim) take(n int) {
	x := &p.qos2Requests[n]
	if x.state != simIn || p.m == nil {
		return
	}
	if p.h.rng.Intn(4) == 0 {
		x.state = simEnding
		p.m.RejectQoS2(x.id, 0, x.offset)
		return
	}

	x.state = simTaking
	p.m.AcceptQoS2(x.id, 0, x.offset)
}

// forget ends the consuming session unless a bind or accept is in flight.
func (p *qos2Sim) forget() {
	for i := range p.qos2Requests {
		if s := p.qos2Requests[i].state; s == simBegun || s == simTaking {
			return
		}
	}
	if _, err := p.h.g.prop.command(fsm.ForgetCommand(simReader, 0)); err != nil {
		return
	}
	for i := range p.qos2Requests {
		if x := &p.qos2Requests[i]; x.state != simFree {
			x.state = simEnding
			p.h.seen.orphans++
		}
	}
}

// other adds an ordinary consumer with credit n.
func (p *qos2Sim) other(n int) {
	to := &accepter{Receiver: (*simOther)(p)}
	c, err := p.h.g.Join(p.group, kernel.ConsumerOptions{AutoSettle: true}, to)
	if err != nil {
		p.h.failf("join: %v", err)
		return
	}
	to.consumer = c
	c.Credit(n)
}

type simQoS2Receiver qos2Sim

func (s *simQoS2Receiver) Deliver(batch []kernel.Delivery) {
	p := (*qos2Sim)(s)
	p.handed(batch)
	for _, d := range batch {
		p.held = append(p.held, d.Offset)
	}
}

func (s *simQoS2Receiver) Ended(error) {}

func (s *simQoS2Receiver) Bound(packetIDs []uint16, err error) {
	p := (*qos2Sim)(s)
	for _, n := range packetIDs {
		if x := &p.qos2Requests[n]; x.state == simBegun && err == nil {
			x.state = simIn
			p.mine[x.offset] = true
			p.h.seen.bound++
		}
	}
}

func (s *simQoS2Receiver) Received(packetIDs []uint16, err error) {
	for _, n := range packetIDs {
		if x := &s.qos2Requests[n]; x.state == simTaking && err == nil {
			x.state = simTaken
		}
	}
}

type simOther qos2Sim

func (s *simOther) Deliver(batch []kernel.Delivery) { (*qos2Sim)(s).handed(batch) }
func (s *simOther) Ended(error)                     {}

// handed checks that no delivered record was ever bound to the QoS 2 session.
func (p *qos2Sim) handed(batch []kernel.Delivery) {
	for _, d := range batch {
		p.h.note(int(d.Offset))
		if p.mine[d.Offset] {
			p.h.failf("record %d was redelivered after being bound to a QoS 2 session", d.Offset)
		}
	}
}

// crash discards the volatile state.
func (p *qos2Sim) crash() { p.m, p.held = nil, nil }

// check compares the idle node with the model.
func (p *qos2Sim) check() {
	part := p.h.g.partition(p.part)
	if part == nil {
		return
	}
	p.checkUses(p.h.g.fsm.PacketIDs(simPublisher))
	p.checkDeliveries(p.h.g.deliveriesOf(simReader))
	p.checkStored(part)
}

func (p *qos2Sim) checkUses(packetIDs map[uint16]fsm.InboundID) {
	for n := range p.uses {
		u := &p.uses[n]
		used := packetIDs[uint16(n)].Parts != 0
		switch {
		case u.state == simFree && used:
			p.h.failf("packet ID %d is in use after its release", n)
		case u.state == simIn && !used:
			p.h.failf("packet ID %d is free before its release", n)
		case u.state == simEnding && !used:
			u.state = simFree
		case u.state == simEnding:
			u.state = simIn
		case u.state == simBegun && used:
			u.state = simIn
			p.stored[u.token] = true
		case u.state == simBegun:
			u.state = simFree
			p.absent[u.token] = true
		}
	}
}

func (p *qos2Sim) checkDeliveries(deliveries map[uint16]*kernel.QoS2Delivery) {
	for n := range p.qos2Requests {
		x := &p.qos2Requests[n]
		is := deliveries[uint16(n)]
		if is != nil && (is.Count != x.id.Count || is.Offset != x.offset) {
			p.h.failf("packet ID %d has an unexpected binding: offset %d, use count %d", n, is.Offset, is.Count)
		}
		switch {
		case x.state == simFree && is != nil:
			p.h.failf("packet ID %d is bound, want free", n)
		case x.state == simIn && (is == nil || is.Received):
			p.h.failf("packet ID %d is no longer awaiting PUBREC", n)
		case x.state == simTaken && (is == nil || !is.Received):
			p.h.failf("packet ID %d lost its committed PUBREC", n)
		case is == nil:
			x.state = simFree
		case is.Received:
			x.state = simTaken
		default:
			x.state = simIn
			p.mine[x.offset] = true
		}
	}
}

func (p *qos2Sim) checkStored(part *partition) {
	there := make(map[uint64]bool)
	c := part.Log.Cursor()
	for {
		v, err := c.Next()
		if p.h.left != nil {
			return
		}
		if err != nil {
			p.h.failf("read: %v", err)
			return
		}

		if v == nil {
			break
		}
		token := numberOf(v)
		if there[token] || p.absent[token] {
			p.h.failf("record %d is duplicated, or stored without its packet ID", token)
		}
		there[token] = true
	}

	for token := range p.stored {
		if !there[token] {
			p.h.failf("record %d was confirmed and is missing", token)
		}
	}

	for n := 1; n < simNumbers; n += 2 {
		value, err := p.h.g.Get([]byte{100 + byte(n)})
		if err == nil && p.uses[n].kept > 0 && (len(value) != 8 || binary.BigEndian.Uint64(value) < p.uses[n].kept) {
			p.h.failf("key %d has %x, which is older than record %d", n, value, p.uses[n].kept)
		}
	}
}

// settleDown lets an ordinary consumer drain the group.
func (p *qos2Sim) settleDown() {
	p.leave()
	p.other(1 << 20)
}

// nothingLeft checks that only records awaiting PUBREC are unsettled at the end.
func (p *qos2Sim) nothingLeft() {
	if n := p.h.g.orphans(); n > 0 {
		p.h.failf("%d abandoned QoS 2 deliveries remain, want 0", n)
	}
	bound := make(map[int64]bool)
	for i := range p.qos2Requests {
		if x := &p.qos2Requests[i]; x.state == simIn {
			bound[x.offset] = true
		}
	}

	w := p.h.g.shareGroup(p.group).window(0)
	for off := w.part.Log.Start(); off < w.part.Log.End(); off++ {
		if w.Settled(off) == bound[off] {
			p.h.failf("record %d: bound = %v, settled = %v, want exactly one", off, bound[off], w.Settled(off))
		}
	}
}
