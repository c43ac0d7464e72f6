package store

import (
	"slices"
	"testing"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/fsm"
)

// worldQoS2Reader is a QoS 2 consumer session that binds, accepts and completes deliveries.
// After a reconnect it waits for a barrier and reloads its in-flight state.
type worldQoS2Reader struct {
	worldConn
	g            *worldShareGroup
	link         *worldQoS2Conn // nil while disconnected
	wait         <-chan fsm.CommandResult
	qos2Requests [4]worldDelivery
	order        uint64
	took         map[place]bool // records it has accepted or rejected
	final        bool           // state was reloaded after all faults were cleared
}

type worldDelivery struct {
	state simState
	id    kernel.QoS2ID
	at    place
}

// worldQoS2Conn is one connection of a worldQoS2Reader.
type worldQoS2Conn struct {
	p      *worldQoS2Reader
	m      *Consumer
	sh     *shareGroup
	held   []place
	synced bool
	ended  bool
}

func (p *worldQoS2Reader) leave() {
	l, life := p.link, p.life
	p.link = nil
	p.wait = nil
	p.life = nil
	for at, c := range p.g.held {
		if c == client(p) {
			delete(p.g.held, at)
		}
	}

	if l != nil && !life.gone && life.left == nil {
		l.m.Leave()
	}
}

// here connects if necessary and reports whether the session's state is loaded.
func (p *worldQoS2Reader) here() bool {
	if p.link != nil && (p.link.ended || !p.accepts(p.life)) {
		p.leave()
	}
	if !p.connect() {
		return false
	}
	if p.link == nil {
		l := &worldQoS2Conn{p: p}
		c, err := p.life.g.Join(p.g.id, kernel.ConsumerOptions{Session: "c"}, l)
		if err != nil {
			p.leave()
			return false
		}

		l.m = c
		l.sh = c.share
		p.link = l
		p.ask()
	}
	return p.told()
}

// ask proposes the barrier that told polls.
func (p *worldQoS2Reader) ask() {
	if p.wait == nil {
		p.wait, _ = p.life.g.prop.command(fsm.BarrierCommand())
		p.link.ended = p.link.ended || p.wait == nil
	}
}

func (p *worldQoS2Reader) told() bool {
	select {
	case res := <-p.wait:
		p.wait = nil
		if res.Err != nil {
			p.link.ended = true
			return false
		}
		p.sync()
	default:
	}
	return p.link.synced
}

// sync compares the node's QoS 2 deliveries with the session's.
func (p *worldQoS2Reader) sync() {
	first := !p.link.synced
	p.link.synced, p.final = true, p.w.faultless
	deliveries := p.life.g.deliveriesOf(simReader)
	for n := range p.qos2Requests {
		x := &p.qos2Requests[n]
		is := deliveries[uint16(n)]
		ours := is != nil && is.Count == x.id.Count
		switch {
		case is != nil && !ours, x.state == simFree && ours:
			p.w.failf("packet ID %d has an unexpected binding: offset %d, use count %d", n, is.Offset, is.Count)
		case x.state == simIn && (!ours || is.Received),
			x.state == simTaken && (!ours || !is.Received), x.state == simTaking && !ours:
			p.w.failf("packet ID %d lost its QoS 2 state for offset %d", n, x.at.offset)
		case ours && !is.Received && p.g.settled[x.at] != 0 && !p.took[x.at] && !p.w.truth.lost[x.at]:
			// a failed settlement is proposed again, a QoS 2 command is not
			p.w.failf("offset %d is settled while awaiting PUBREC", x.at.offset)
		case !ours:
			x.state, x.id = simFree, kernel.QoS2ID{}
		case x.state == simEnding && !first: // the completion may not be proposed yet
		case is.Received:
			x.state = simTaken
		default:
			x.state = simIn
			p.g.bound[x.at] = true
		}
	}
}

func (p *worldQoS2Reader) act() {
	for range 4 { // each record takes several steps
		if p.here() {
			p.actInBackground()
		}
	}
}

func (p *worldQoS2Reader) actInBackground() {
	n := p.w.rng.Intn(len(p.qos2Requests))
	switch k := p.w.rng.Intn(16); {
	case k < 3:
		p.link.m.Credit(1 + p.w.rng.Intn(3))
	case k < 6:
		p.bind(n)
	case k < 9:
		p.take(n, p.w.rng.Intn(4) == 0)
	case k < 12:
		p.complete(n)
	case k < 15 || p.w.rng.Intn(4) > 0:
		p.look()
	default:
		p.leave()
	}
}

// look reloads the QoS 2 state unless a bind or accept is in flight.
func (p *worldQoS2Reader) look() {
	if !slices.ContainsFunc(p.qos2Requests[:], func(x worldDelivery) bool {
		return x.state == simBegun || x.state == simTaking
	}) {
		p.ask()
	}
}

func (p *worldQoS2Reader) bind(n int) {
	if x := &p.qos2Requests[n]; x.state == simFree && len(p.link.held) > 0 && p.wait == nil {
		p.order++
		*x = worldDelivery{simBegun, kernel.QoS2ID{PacketID: uint16(n), Count: p.order}, p.link.held[0]}
		p.link.held = p.link.held[1:]
		p.link.m.BindQoS2(x.id, 0, x.at.offset)
	}
}

func (p *worldQoS2Reader) take(n int, refuse bool) {
	x := &p.qos2Requests[n]
	if x.state != simIn || p.wait != nil {
		return
	}
	delete(p.g.bound, x.at)
	p.took[x.at] = true
	term := p.link.sh.topic.shard.term
	if refuse {
		x.state = simEnding
		p.g.say(worldHeld{place: x.at}, term, kernel.Reject)
		p.link.m.RejectQoS2(x.id, 0, x.at.offset)
		return
	}

	x.state = simTaking
	p.g.say(worldHeld{place: x.at}, term, kernel.Accept)
	p.link.m.AcceptQoS2(x.id, 0, x.at.offset)
}

func (p *worldQoS2Reader) complete(n int) {
	if x := &p.qos2Requests[n]; x.state == simTaken {
		x.state = simEnding
		p.link.m.CompleteQoS2(x.id)
	}
}

// done advances all open deliveries and reports whether they are complete.
func (p *worldQoS2Reader) done() bool {
	if p.final && !slices.ContainsFunc(p.qos2Requests[:], func(x worldDelivery) bool { return x.state != simFree }) {
		p.leave()
		return true
	}
	if p.here() {
		for n := range p.qos2Requests {
			p.take(n, false)
			p.complete(n)
		}
		p.look()
	}
	return false
}

func (l *worldQoS2Conn) Deliver(batch []kernel.Delivery) {
	if l.p.link != l && l.m != nil {
		l.p.w.failf("QoS 2 session got a delivery after Leave")
	}
	for i := range batch {
		at := l.p.g.handOut(l.p.w, l.sh, &batch[i])
		l.p.g.hold(l.p, at)
		l.held = append(l.held, at.place)
	}
}

func (l *worldQoS2Conn) Ended(error) { l.ended = true }

// Bound receives the results of BindQoS2.
func (l *worldQoS2Conn) Bound(packetIDs []uint16, err error) {
	for _, n := range packetIDs {
		x := &l.p.qos2Requests[n]
		switch {
		case l.p.link != l || x.state != simBegun:
		case err == nil:
			x.state = simIn
			l.p.g.bound[x.at] = true
			l.p.w.seen.bound++
		default:
			delete(l.p.g.held, x.at)
			l.ended = true // reconnect and reload the state
		}
	}
}

// Received receives the results of AcceptQoS2.
func (l *worldQoS2Conn) Received(packetIDs []uint16, err error) {
	for _, n := range packetIDs {
		x := &l.p.qos2Requests[n]
		switch {
		case l.p.link != l || x.state != simTaking:
		case err == nil:
			x.state = simTaken
		default:
			l.ended = true
		}
	}
}

// TestBindQoS2FromStaleTerm checks that a bind committed in a later term is ignored,
// since another consumer may hold the record. The caller gets CodeUnknown.
func TestBindQoS2FromStaleTerm(t *testing.T) {
	w := newWorld(1, openWorldKeys(t))
	if !w.setUp() {
		t.Fatal(w.err)
	}

	w.faultless = true
	l := w.leader(w.data[0])
	g := w.truth.groups[len(w.truth.groups)-1]
	part := w.truth.parts[len(w.truth.parts)-1]
	l.g.prop.lead(l.raft.Term() - 1) // as if the proposer had missed a leader change
	var told error
	done := worldCompletion(func(res kernel.Result) { told = res.Err })
	body := fsm.AppendQoS2Run(fsm.QoS2Command(nil), simReader, 1,
		fsm.AppendBind(nil, kernel.QoS2ID{PacketID: 1, Count: 1}, 0, g.id, part, 0))
	must(t, l.g.prop.append(&publication{command: body, done: &done}, 0))
	for range 20 {
		w.advance()
	}

	if kernel.CodeOf(told) != kernel.CodeUnknown || told == nil {
		t.Errorf("stale bind = %v, want CodeUnknown", told)
	}

	for _, n := range w.nodes {
		if qos2Requests := n.replica(l.data).g.QoS2Deliveries(simReader); len(qos2Requests) > 0 {
			t.Errorf("node %d: QoS 2 deliveries = %v, want none", n.i, qos2Requests)
		}
	}
}

// TestQoS2CommandsDiscardedOnStepDown checks that pending QoS 2 commands are not carried
// into the next term, where they would lack their settlements.
func TestQoS2CommandsDiscardedOnStepDown(t *testing.T) {
	w := newWorld(1, openWorldKeys(t))
	if !w.setUp() {
		t.Fatal(w.err)
	}

	w.faultless = true
	l := w.leader(w.data[0])
	s := l.g.shards[0]
	s.qos2Ops = fsm.AppendQoS2Run(s.qos2Ops, simReader, 1,
		fsm.AppendQoS2Op(nil, fsm.OpAccept, kernel.QoS2ID{PacketID: 1, Count: 1}))
	l.g.onUnlead()
	s.step()

	if open := l.g.prop.open; !open.empty() || len(open.commands) > 0 {
		t.Errorf("open entry has %d commands after step-down, want it empty", len(open.commands))
	}
}
