package store

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/fsm"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/snapshot"
	"github.com/trivium-mq/trivium/storage/raftgroup/raftsim"
)

// run runs the history of a new world and returns the first violation.
func (w *world) run() error {
	if w.setUp() {
		for range 400 + w.rng.Intn(800) + 10*w.absence + actsPerSplit*w.splits.left {
			w.act()
			if w.splits.dir != nil { // splits leave the clients less time with a leader
				w.actOnClient()
			}
			if w.over() {
				break
			}
		}
	}
	if !w.over() {
		w.settleDown()
	}
	for _, d := range w.data {
		if d.net.Broken != "" {
			w.failf("data group %d: %s", d.id, d.net.Broken)
		}
		w.seen.elections += d.net.Elections
		w.seen.truncations += d.net.Truncations
		w.seen.transfers += d.net.Transfers
	}
	return w.err
}

func (w *world) over() bool {
	return w.err != nil || (w.disks != nil && w.disks.void > 0) || slices.ContainsFunc(w.data, func(d *wdata) bool { return d.net.Broken != "" })
}

// setUp starts the nodes and creates the topics, groups and clients.
func (w *world) setUp() bool {
	w.last = true
	for _, n := range w.nodes {
		n.start()
	}
	l := w.leader(w.data[0])
	if l == nil || !w.make(l) {
		return false
	}
	w.clients = append(w.clients, &wplain{wconn{w: w}}, &wplain{wconn{w: w}}, &wnamer{wconn: wconn{w: w}}, &wkeys{wconn: wconn{w: w}},
		&wproducer{wconn: wconn{w: w, part: w.truth.parts[0]}, first: true}, &wsession{wconn: wconn{w: w, part: w.truth.parts[1]}},
		&wsender{wconn: wconn{w: w, data: w.data[0]}, order: new(int), base: 1})
	for _, g := range w.truth.groups {
		for range 1 + w.rng.Intn(2) {
			w.subscribe(g, w.rng.Intn(8) == 0)
		}
	}
	w.last = false
	for _, n := range w.nodes {
		n.process.arm()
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
	t.addUntracked(t.deadLetterPart, topicN(90), 0)
	for i, st := range simTopics {
		specs := make([]PartitionSpec, st.parts)
		for k := range specs {
			specs[k] = PartitionSpec{Index: int32(k), Retention: st.retention}
		}
		for index, id := range do(fsm.CreatePartitionsCommand(topicN(byte(i+1)), specs, 1)) {
			t.addPart(PartitionID(id), topicN(byte(i+1)), int32(index))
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
	t.addPart(PartitionID(ids[0]), topicN(91), 0)
	t.addGroup(ShareGroupID(group[0]), topicN(91), true, false)
	t.byID[ShareGroupID(group[0])].qos2Requests = true
	w.clients = append(w.clients, &worldQoS2Reader{wconn: wconn{w: w, part: PartitionID(ids[0])}, took: map[place]bool{}, g: t.byID[ShareGroupID(group[0])]})
	if w.splits.left > 0 {
		specs := []PartitionSpec{{Retention: kernel.RetainDay}, {Index: 1, Retention: kernel.RetainDay}}
		for index, id := range do(fsm.CreatePartitionsCommand(topicN(92), specs, 1)) {
			t.addUntracked(PartitionID(id), topicN(92), int32(index))
			w.clients = append(w.clients, &wtransactor{wconn: wconn{w: w, part: PartitionID(id)}, number: 1})
		}
		do(fsm.CreateShareGroupCommand(ShareGroupSpec{Address: kernel.QueueAddress("/", "stable"), Topic: topicN(92), FromStart: true}, 1))
	}
	return w.err == nil
}

// leader runs the cluster until a data group's leader is ready.
func (w *world) leader(d *wdata) *wlife {
	for range 400 {
		w.quiet()
		for _, n := range w.nodes {
			if l := n.replica(d); l.serves() && l.raft.Leads() {
				return l
			}
			for _, splitting := range w.data { // a node opens d only when no split of its source is pending
				if l := n.replica(splitting); l != nil && l.g.snapshots.Splitting() && n.runs() {
					l.pull() // the split or an earlier merge may wait for a segment
				}
			}
		}
		if w.over() {
			return nil
		}
	}
	var replicas []string
	for _, n := range w.nodes {
		replicas = append(replicas, n.replica(d).String())
	}
	w.failf("data group %d elected no leader: %q", d.id, replicas)
	return nil
}

// String describes a replica, which may be nil, in failures.
func (n *wlife) String() string {
	if n == nil {
		return "closed"
	}
	_, _, pending := n.g.LastSplit()
	return fmt.Sprintf("term %d, leads %v, applied %d of %d, ready: %v, split pending %v, jobs %d, missing segments %v, Raft error %v",
		n.raft.Term(), n.raft.Leads(), n.raft.AppliedIndex(), n.raft.LastIndex(), n.g.Ready(), pending, n.g.snapshots.Queued(), n.g.fsm.Log().Missing(), n.raft.Err)
}

// quiet advances time and runs all nodes until they are idle.
func (w *world) quiet() {
	w.net.Advance(10 * time.Millisecond)
	for _, n := range w.nodes {
		if n.runs() {
			n.process.openSplitOff()
		}
		for i := 0; n.runs() && i < len(n.process.lives); i++ {
			n.process.lives[i].calm()
		}
	}
}

// calm runs a replica until it is idle, without advancing time.
func (n *wlife) calm() {
	settled := 0
	for busy := true; busy && n.runs() && !n.w.over(); {
		busy = false
		for part := range wparts {
			if n.alive() && n.step(part) {
				busy = true
			}
		}
		if !n.gone && !busy && n.delay && settled < 3 {
			n.delay, busy = false, true
			settled++
			n.g.prop.settleTimeout()
		}
	}
}

// act performs one random action.
func (w *world) act() {
	n := w.nodes[w.rng.Intn(len(w.nodes))]
	if w.splits.dir != nil {
		w.actOnSplits(n)
	}
	if w.disks != nil {
		w.disks.act(n)
	}
	runs := n.runs()
	if w.jumps && runs && w.rng.Intn(40) == 0 {
		n.process.step = time.Duration(w.rng.Int63n(int64(10*time.Hour))) - 5*time.Hour
	}
	k := w.rng.Intn(110)
	switch {
	case k < 18:
		w.net.Advance(time.Duration(w.rng.Intn(15)) * time.Millisecond)
	case k < 45:
		w.actOnClient()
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
		if w.splits.dir == nil || w.rng.Intn(2) == 0 { // splits bring faults of their own
			w.disturb(n)
		}
	case !runs:
		if n.process == nil && w.rng.Intn(w.absence) == 0 {
			n.start()
		}
	default:
		for _, l := range n.process.lives {
			if n.alive() {
				l.act(k)
			}
		}
	}
}

func (w *world) actOnClient() {
	c := w.clients[w.rng.Intn(len(w.clients))]
	if l := c.at(); l == nil || l.left == nil && l.raft.Awake() {
		c.act()
	}
	if l := c.at(); w.distant && l != nil && !l.gone && l.left == nil && l.raft.Awake() && w.rng.Intn(4) > 0 {
		l.g.prop.overlapTimeout()
	}
}

// act performs the action of a replica that k selects.
func (n *wlife) act(k int) {
	switch w := n.w; {
	case k < 80:
		n.step(w.rng.Intn(wparts))
	case k < 90:
		n.calm()
	default:
		if w.absence > 12 && w.rng.Intn(2) == 0 {
			k = 95 + w.rng.Intn(3) // favour flushes, compactions and fetches
		}
		n.some(k)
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
	// The model has one flag for a share group, which two data groups would set independently.
	if n.serves() && n.w.splits.dir == nil {
		n.g.prop.command(fsm.SetOwnerCommand(g.id, n.w.rng.Intn(2) == 0), g.topic) //nolint:errcheck // fails without leadership
	}
}

// disturb injects a random fault or heals the network.
func (w *world) disturb(n *wnode) {
	other := w.nodes[w.rng.Intn(len(w.nodes))]
	d := w.data[w.rng.Intn(len(w.data))]
	switch k := w.rng.Intn(20); {
	case k < 3:
		if n.process != nil {
			n.crash()
		}
	case k < 4:
		w.seen.blackouts++
		for _, n := range w.nodes {
			if n.process != nil {
				n.crash()
			}
		}
	case k < 7: // isolate the node
		if l := n.replica(d); l != nil && w.rng.Intn(2) == 0 { // a leader learns late that it was replaced
			l.raft.Stall(time.Duration(w.rng.Intn(2000)) * time.Millisecond)
		}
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
		if l := n.replica(d); l != nil && l.raft.Leads() {
			l.raft.Transfer(other.i)
		}
	default:
		for _, o := range w.nodes { // prefer pausing a leader, which resumes unaware that it was replaced
			if l := o.replica(d); l != nil && l.raft.Leads() && w.rng.Intn(2) == 0 {
				n = o
			}
		}
		if n.process != nil {
			w.seen.sleeps++
			n.process.sleep(time.Duration(w.rng.Intn(300)) * time.Millisecond)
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
