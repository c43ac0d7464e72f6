package store

import (
	"errors"
	"fmt"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/fsm"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/snapshot"
	"github.com/trivium-mq/trivium/storage/kv"
	"github.com/trivium-mq/trivium/storage/raftgroup/raftsim"
)

// runWorld runs the history for seed and returns it with the first violation.
func runWorld(seed int64, keys *kv.Store, life uint32) (*world, error) {
	w := newWorld(seed, keys)
	w.keyID |= life << 31
	if w.setUp() {
		for range 400 + w.rng.Intn(800) + 10*w.absence {
			w.act()
			if w.over() {
				break
			}
		}
	}
	if !w.over() {
		w.settleDown()
	}
	if w.net.Broken != "" {
		w.failf("%s", w.net.Broken)
	}
	s := &w.seen
	s.elections = w.net.Elections
	s.truncations = w.net.Truncations
	s.transfers = w.net.Transfers
	if w.err != nil {
		return w, fmt.Errorf("TRIVIUM_SEED=%d TRIVIUM_HISTORIES=1: %w", seed, w.err)
	}
	return w, nil
}

func (w *world) over() bool { return w.err != nil || w.net.Broken != "" }

// setUp starts the nodes and creates the topics, groups and clients.
func (w *world) setUp() bool {
	w.last = true
	for _, n := range w.nodes {
		n.start()
	}
	l := w.leader()
	if l == nil || !w.make(l) {
		return false
	}
	w.clients = append(w.clients, &wplain{wconn{w: w}}, &wplain{wconn{w: w}}, &wnamer{wconn: wconn{w: w}}, &wkeys{wconn: wconn{w: w}},
		&wproducer{wconn: wconn{w: w}, first: true}, &wsession{wconn: wconn{w: w}}, &wsender{wconn: wconn{w: w}, base: 1})
	for _, g := range w.truth.groups {
		for range 1 + w.rng.Intn(2) {
			w.subscribe(g, w.rng.Intn(8) == 0)
		}
	}
	w.last = false
	for _, n := range w.nodes {
		n.life.arm()
	}
	return true
}

// make creates the topics and groups, as the broker does.
func (w *world) make(l *wlife) bool {
	t := &w.truth
	do := func(body []byte) []uint64 {
		ch, err := l.g.prop.command(body)
		if err != nil {
			w.failf("command: %v", err)
			return nil
		}
		for range 1000 {
			select {
			case res := <-ch:
				if res.Err != nil {
					w.failf("command: %v", res.Err)
				}
				return res.IDs
			default:
				w.quiet()
			}
		}
		w.failf("command did not complete")
		return nil
	}
	ids := do(fsm.CreatePartitionsCommand(topicN(90), []PartitionSpec{{Retention: kernel.RetainDay}}, 1))
	if len(ids) == 0 {
		return false
	}
	t.deadLetterPart = PartitionID(ids[0])
	for i, st := range simTopics {
		specs := make([]PartitionSpec, st.parts)
		for k := range specs {
			specs[k] = PartitionSpec{Index: int32(k), Retention: st.retention}
		}
		for _, id := range do(fsm.CreatePartitionsCommand(topicN(byte(i+1)), specs, 1)) {
			t.addPart(PartitionID(id), topicN(byte(i+1)))
		}
		for k := range st.groups {
			spec := ShareGroupSpec{Address: kernel.ShareGroupAddress{Tenant: "/", Group: fmt.Sprint(k), Topic: fmt.Sprint(i)},
				Topic: topicN(byte(i + 1)), Owner: k == 0, FromStart: true}
			if i == simLimited {
				spec.Limits = simLimits()
			}
			command := fsm.CreateShareGroupCommand(spec, 1)
			ids := do(command)
			if len(ids) == 0 {
				return false
			}
			t.addGroup(ShareGroupID(ids[0]), spec.Topic, k == 0, i == simLimited)
			t.byID[ShareGroupID(ids[0])].turns = st.retention != kernel.RetainDay && k == st.groups-1
		}
	}
	ids = do(fsm.CreatePartitionsCommand(topicN(91), []PartitionSpec{{Retention: kernel.RetainDay}}, 1))
	group := do(fsm.CreateShareGroupCommand(ShareGroupSpec{Address: kernel.QueueAddress("/", "bound"), Topic: topicN(91), Owner: true, FromStart: true}, 1))
	if len(ids) == 0 || len(group) == 0 {
		return false
	}
	t.addPart(PartitionID(ids[0]), topicN(91))
	t.addGroup(ShareGroupID(group[0]), topicN(91), true, false)
	t.byID[ShareGroupID(group[0])].qos2Requests = true
	w.clients = append(w.clients, &worldQoS2Reader{wconn: wconn{w: w}, took: map[place]bool{}, g: t.byID[ShareGroupID(group[0])]})
	return w.err == nil
}

// leader runs the cluster until a leader is ready.
func (w *world) leader() *wlife {
	for range 400 {
		w.quiet()
		for _, n := range w.nodes {
			if n.serves() && n.life.raft.Leads() {
				return n.life
			}
		}
		if w.over() {
			return nil
		}
	}
	w.failf("no leader was elected")
	return nil
}

// quiet advances time and runs all nodes until they are idle.
func (w *world) quiet() {
	w.net.Advance(10 * time.Millisecond)
	for _, n := range w.nodes {
		w.calm(n)
	}
}

// calm runs a node until it is idle, without advancing time.
func (w *world) calm(n *wnode) {
	settled := 0
	for busy := true; busy && n.alive() && n.life.raft.Awake() && !w.over(); {
		busy = false
		for part := range wparts {
			if n.alive() && n.life.step(part) {
				busy = true
			}
		}
		if l := n.life; l != nil && !busy && l.delay && settled < 3 {
			l.delay, busy = false, true
			settled++
			l.g.prop.settleTimeout()
		}
	}
}

// act performs one random action.
func (w *world) act() {
	n := w.nodes[w.rng.Intn(len(w.nodes))]
	runs := n.alive() && n.life.raft.Awake()
	k := w.rng.Intn(110)
	switch {
	case k < 18:
		w.net.Advance(time.Duration(w.rng.Intn(15)) * time.Millisecond)
	case k < 45:
		c := w.clients[w.rng.Intn(len(w.clients))]
		if l := c.at(); l == nil || l.left == nil && l.raft.Awake() {
			c.act()
		}
	case k < 46:
		w.net.Advance(time.Duration(30+w.rng.Intn(300)) * time.Millisecond)
		if w.rng.Intn(20) == 0 { // time out proposals with an unknown outcome
			w.net.Advance(unknownTimeout)
		}
	case k < 47:
		c := w.clients[w.rng.Intn(len(w.clients))]
		if l := c.at(); l != nil && l.raft.Awake() {
			c.leave()
		}
	case k < 50:
		w.disturb(n)
	case !runs:
		if n.life == nil && w.rng.Intn(w.absence) == 0 {
			n.start()
		}
	case k < 80:
		n.life.step(w.rng.Intn(wparts))
	case k < 90:
		w.calm(n)
	default:
		if w.absence > 12 && w.rng.Intn(2) == 0 {
			k = 95 + w.rng.Intn(3) // favour flushes, compactions and fetches
		}
		n.life.some(k)
	}
}

// some performs the background action selected by k.
func (n *wlife) some(k int) {
	switch {
	case k < 93:
		n.g.tick()
		n.endClaims()
	case k < 95:
		if n.delay {
			n.delay = false
			n.g.prop.settleTimeout()
		}
	case k < 96:
		n.g.prop.command(fsm.FlushCommand()) //nolint:errcheck // fails without leadership
	case k < 97:
		if ids := snapshot.ChooseMerge(n.g.fsm.Log().Segments(), nil, int64(1+n.w.rng.Intn(8))<<10, 1<<40); len(ids) > 0 && (!n.g.sent.Any() || n.w.rng.Intn(2) == 0) { // a new leader may not know that a follower needs these segments
			n.g.prop.command(fsm.MergeCommand(ids)) //nolint:errcheck // the model allows either outcome
		}
	case k < 99:
		n.pull()
	case k < 100:
		n.churn()
	case k >= 106:
		n.hear(int(n.knows.Revision()) + n.w.rng.Intn(3))
	case k >= 103:
		n.churn()
	case n.w.rng.Intn(2) == 0:
		n.turnOwner()
	default:
		n.move()
	}
}

// turnOwner sets or clears the owner flag of a random group.
func (n *wlife) turnOwner() {
	var turning []*wgroup
	for _, g := range n.w.truth.groups {
		if g.turns {
			turning = append(turning, g)
		}
	}
	g := turning[n.w.rng.Intn(len(turning))]
	if n.serves() {
		n.g.prop.command(fsm.SetOwnerCommand(g.id, n.w.rng.Intn(2) == 0), g.topic) //nolint:errcheck // fails without leadership
	}
}

// disturb injects a random fault or heals the network.
func (w *world) disturb(n *wnode) {
	other := w.nodes[w.rng.Intn(len(w.nodes))]
	switch k := w.rng.Intn(20); {
	case k < 3:
		if n.life != nil {
			n.crash()
		}
	case k < 4:
		w.seen.blackouts++
		for _, n := range w.nodes {
			if n.life != nil {
				n.crash()
			}
		}
	case k < 7: // isolate the node
		for i := range w.nodes {
			w.net.Link(n.i, i).Cut, w.net.Link(i, n.i).Cut = true, true
		}
	case k < 9:
		w.net.Link(n.i, other.i).Cut = true
	case k < 11:
		*w.net.Link(n.i, other.i) = raftsim.SimLink{Loss: w.rng.Intn(50), Delay: time.Duration(w.rng.Intn(150)) * time.Millisecond}
	case k < 15:
		w.net.Heal()
	case k < 18:
		if n.life != nil && n.life.raft.Leads() {
			n.life.raft.Transfer(other.i)
		}
	default:
		for _, o := range w.nodes { // prefer pausing a leader, which resumes unaware that it was replaced
			if o.life != nil && o.life.raft.Leads() && w.rng.Intn(2) == 0 {
				n = o
			}
		}
		if n.life != nil {
			w.seen.sleeps++
			n.life.raft.Sleep(time.Duration(w.rng.Intn(300)) * time.Millisecond)
		}
	}
}

// worldDeadLetterPublish is the completion of a dead-letter publish.
type worldDeadLetterPublish struct {
	n *wlife
	b *DeadLetterBatch
	i int
}

// publishDeadLetters implements Config.OnDeadLetters. A record may be archived only after its
// dead letter is stored.
func (n *wlife) publishDeadLetters(b *DeadLetterBatch) {
	for i := range b.Letters {
		r := b.Letters[i].Record.Record()
		if !n.w.last && n.w.rng.Intn(10) == 0 || n.g.Append(n.g.Targets(n.w.truth.deadLetterPart), &r, &worldDeadLetterPublish{n, b, i}, 0) != nil {
			b.Done(i, true)
		}
	}
}

func (d *worldDeadLetterPublish) Completed(_ uint64, res kernel.Result) {
	if res.Err == nil {
		d.n.w.seen.deadLettered++
	}
	d.b.Done(d.i, res.Err != nil)
}

func (d *worldDeadLetterPublish) Flush() {}

var errUnsettled = errors.New("cluster did not converge")
