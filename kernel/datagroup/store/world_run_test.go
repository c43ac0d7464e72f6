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

// A history must find the orders of events that lose or repeat a message, and must be repeatable from its seed.
// It therefore has one goroutine. No replica runs by itself: each action steps one part of a replica, lets one
// client act, advances the simulated time, or injects a fault.
//
// A history has three phases:
//
//	set-up      Without faults, the nodes start, and a leader creates the topics and share groups.
//	actions     Some hundred random actions. The model in world_truth_test.go checks each outcome at once.
//	converging  The faults end and all nodes run. The replicas must become equal, and deliver what was confirmed.
//
// These invariants hold:
//
//   - Every choice comes from world.rng, in an order that depends only on the seed. A change to that order
//     gives each seed another history.
//   - Only the first violation is kept, and no action follows it.
//   - A process that is paused or has lost its power takes no step, and neither do its clients.

// An action is selected by a number below actionLimit. Each constant is the end of the range of one action, so
// the difference to the one before is its weight.
const (
	shortPauseEnd = 18
	clientEnd     = 45
	longPauseEnd  = 46
	disconnectEnd = 47
	faultEnd      = 50

	// These are actions of each replica of a node.
	stepEnd        = 80
	untilIdleEnd   = 90
	tickEnd        = 93
	settlementEnd  = 95
	flushEnd       = 96
	mergeEnd       = 97
	pullEnd        = 99
	churnEnd       = 100
	reconfigureEnd = 103
	moreChurnEnd   = 106
	actionLimit    = 110 // the rest updates the node's catalog
)

// run runs the history of a new world and returns the first violation.
func (w *world) run() error {
	if w.setUp() {
		actions := 400 + w.rng.Intn(800) + 10*w.absence + actsPerSplit*w.splits.left
		for range actions {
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
		w.converge()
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

// over reports whether the history has found a violation, or has damaged more disks than the promises allow.
func (w *world) over() bool {
	void := w.disks != nil && w.disks.void > 0
	raftIsBroken := slices.ContainsFunc(w.data, func(d *worldDataGroup) bool { return d.net.Broken != "" })
	return w.err != nil || void || raftIsBroken
}

// setUp starts the nodes and creates the topics, groups and clients. It reports whether that succeeded.
func (w *world) setUp() bool {
	w.faultless = true
	for _, n := range w.nodes {
		n.start()
	}
	l := w.leader(w.data[0])
	if l == nil || !l.createObjects() {
		return false
	}

	w.clients = append(w.clients,
		&worldPublisher{worldConn{w: w}},
		&worldPublisher{worldConn{w: w}},
		&worldDedupPublisher{worldConn: worldConn{w: w}},
		&worldKVWriter{worldConn: worldConn{w: w}},
		&worldProducer{worldConn: worldConn{w: w, part: w.truth.parts[0]}, first: true},
		&worldQoS2Publisher{worldConn: worldConn{w: w, part: w.truth.parts[1]}},
		&worldSender{worldConn: worldConn{w: w, data: w.data[0]}, order: new(int), base: 1},
	)

	for _, g := range w.truth.groups {
		for range 1 + w.rng.Intn(2) {
			w.subscribe(g, w.rng.Intn(8) == 0)
		}
	}

	w.faultless = false
	for _, n := range w.nodes {
		n.process.arm()
	}
	return true
}

// commit runs the cluster until a leader has applied a command, and returns the IDs that it has created. It returns
// none after a failure.
func (n *worldReplica) commit(command []byte) []uint64 {
	w := n.w
	result, err := n.g.prop.command(command)
	if err != nil {
		w.failf("command: %v", err)
		return nil
	}

	for range 1000 {
		select {
		case res := <-result:
			if res.Err != nil {
				w.failf("command: %v", res.Err)
			}
			return res.IDs
		default:
			w.advance()
		}
	}

	w.failf("command did not complete")
	return nil
}

// createObjects has a leader create the topics and share groups, as the broker does. It reports whether that succeeded.
func (n *worldReplica) createObjects() bool {
	if !n.createDeadLetterTopic() {
		return false
	}
	for i := range simTopics {
		if !n.createTopic(i) {
			return false
		}
	}

	if !n.createQoS2Queue() {
		return false
	}

	if n.w.splits.left > 0 {
		n.createTransactionalTopic()
	}
	return n.w.err == nil
}

func (n *worldReplica) createDeadLetterTopic() bool {
	t, topic := &n.w.truth, topicN(90)
	ids := n.commit(fsm.CreatePartitionsCommand(topic, []PartitionSpec{{Retention: kernel.RetainDay}}, 1))
	if len(ids) == 0 {
		return false
	}

	t.deadLetterPart = PartitionID(ids[0])
	t.addUntracked(t.deadLetterPart, topic, 0)
	return true
}

// createTopic creates simTopics[i] with its share groups, of which the first owns it.
func (n *worldReplica) createTopic(i int) bool {
	t, topic, shape := &n.w.truth, topicN(byte(i+1)), simTopics[i]
	specs := make([]PartitionSpec, shape.parts)
	for k := range specs {
		specs[k] = PartitionSpec{Index: int32(k), Retention: shape.retention}
	}
	for index, id := range n.commit(fsm.CreatePartitionsCommand(topic, specs, 1)) {
		t.addPart(PartitionID(id), topic, int32(index))
	}

	limited := i == simLimited
	for k := range shape.groups {
		address := kernel.ShareGroupAddress{Tenant: "/", Group: fmt.Sprint(k), Topic: fmt.Sprint(i)}
		spec := ShareGroupSpec{Address: address, Topic: topic, Owner: k == 0, FromStart: true}
		if limited {
			spec.Limits = simLimits()
		}
		ids := n.commit(fsm.CreateShareGroupCommand(spec, 1))
		if len(ids) == 0 {
			return false
		}

		id := ShareGroupID(ids[0])
		t.addGroup(id, topic, spec.Owner, limited)
		t.byID[id].turns = shape.retention != kernel.RetainDay && k == shape.groups-1
	}
	return true
}

// createQoS2Queue creates a queue with a client that reads it with QoS 2.
func (n *worldReplica) createQoS2Queue() bool {
	w, topic := n.w, topicN(91)
	partitions := n.commit(fsm.CreatePartitionsCommand(topic, []PartitionSpec{{Retention: kernel.RetainDay}}, 1))
	spec := ShareGroupSpec{Address: kernel.QueueAddress("/", "bound"), Topic: topic, Owner: true, FromStart: true}
	groups := n.commit(fsm.CreateShareGroupCommand(spec, 1))
	if len(partitions) == 0 || len(groups) == 0 {
		return false
	}

	partition, id := PartitionID(partitions[0]), ShareGroupID(groups[0])
	w.truth.addPart(partition, topic, 0)
	w.truth.addGroup(id, topic, true, false)
	g := w.truth.byID[id]
	g.qos2Requests = true
	w.clients = append(w.clients, &worldQoS2Reader{worldConn: worldConn{w: w, part: partition}, took: map[place]bool{}, g: g})
	return true
}

// createTransactionalTopic creates a topic with a client for each partition, whose transactions splits must carry over.
func (n *worldReplica) createTransactionalTopic() {
	w, topic := n.w, topicN(92)
	specs := []PartitionSpec{{Retention: kernel.RetainDay}, {Index: 1, Retention: kernel.RetainDay}}
	for index, id := range n.commit(fsm.CreatePartitionsCommand(topic, specs, 1)) {
		w.truth.addUntracked(PartitionID(id), topic, int32(index))
		w.clients = append(w.clients, &worldTransactor{worldConn: worldConn{w: w, part: PartitionID(id)}, number: 1})
	}

	spec := ShareGroupSpec{Address: kernel.QueueAddress("/", "stable"), Topic: topic, FromStart: true}
	n.commit(fsm.CreateShareGroupCommand(spec, 1))
}

// leader runs the cluster until a data group's leader is ready.
func (w *world) leader(d *worldDataGroup) *worldReplica {
	for range 400 {
		w.advance()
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
func (n *worldReplica) String() string {
	if n == nil {
		return "closed"
	}
	_, _, pending := n.g.LastSplit()
	return fmt.Sprintf(
		"term %d, leads %v, applied %d of %d, ready: %v, split pending %v, jobs %d, missing segments %v, Raft error %v",
		n.raft.Term(), n.raft.Leads(), n.raft.AppliedIndex(), n.raft.LastIndex(),
		n.g.Ready(), pending, n.g.snapshots.Queued(), n.g.fsm.Log().Missing(), n.raft.Err)
}

// advance advances time and runs all nodes until they are idle.
func (w *world) advance() {
	w.net.Advance(10 * time.Millisecond)
	for _, n := range w.nodes {
		if n.runs() {
			n.process.openSplitOff()
		}
		for i := 0; n.runs() && i < len(n.process.replicas); i++ {
			n.process.replicas[i].runUntilIdle()
		}
	}
}

// runUntilIdle runs a replica until it is idle, without advancing time.
func (n *worldReplica) runUntilIdle() {
	settled := 0
	for busy := true; busy && n.runs() && !n.w.over(); {
		busy = false
		for part := range worldReplicaParts {
			if n.alive() && n.step(part) {
				busy = true
			}
		}

		awaitsSettlementTimer := !n.gone && !busy && n.delay
		if awaitsSettlementTimer && settled < 3 {
			n.delay = false
			busy = true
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

	k := w.rng.Intn(actionLimit)
	switch {
	case k < shortPauseEnd:
		w.net.Advance(time.Duration(w.rng.Intn(15)) * time.Millisecond)
	case k < clientEnd:
		w.actOnClient()
	case k < longPauseEnd:
		w.net.Advance(time.Duration(30+w.rng.Intn(300)) * time.Millisecond)
		if w.rng.Intn(20) == 0 { // time out proposals with an unknown outcome
			w.net.Advance(unknownTimeout)
		}
	case k < disconnectEnd:
		c := w.clients[w.rng.Intn(len(w.clients))]
		if l := c.at(); l != nil && l.raft.Awake() {
			c.leave()
		}
	case k < faultEnd:
		if w.splits.dir == nil || w.rng.Intn(2) == 0 { // splits bring faults of their own
			w.injectFault(n)
		}
	case !runs:
		if n.process == nil && w.rng.Intn(w.absence) == 0 {
			n.start()
		}
	default:
		for _, l := range n.process.replicas {
			if n.alive() {
				l.act(k)
			}
		}
	}
}

// actOnClient lets a random client act, unless its node takes no steps.
func (w *world) actOnClient() {
	c := w.clients[w.rng.Intn(len(w.clients))]
	if l := c.at(); l == nil || l.awake() {
		c.act()
	}

	l := c.at()
	mayOverlap := w.distant && l != nil && !l.gone && l.awake()
	if mayOverlap && w.rng.Intn(4) > 0 {
		l.g.prop.overlapTimeout()
	}
}

// awake reports whether a replica's process has power and is not paused.
func (n *worldReplica) awake() bool { return n.left == nil && n.raft.Awake() }

// act performs the action of a replica that k selects.
func (n *worldReplica) act(k int) {
	switch w := n.w; {
	case k < stepEnd:
		n.step(w.rng.Intn(worldReplicaParts))
	case k < untilIdleEnd:
		n.runUntilIdle()
	default:
		if w.absence > 12 && w.rng.Intn(2) == 0 {
			k = settlementEnd + w.rng.Intn(3) // favour flushes, compactions and fetches
		}
		n.actInBackground(k)
	}
}

// actInBackground performs the background action selected by k.
func (n *worldReplica) actInBackground(k int) {
	switch {
	case k < tickEnd:
		n.g.tick()
		n.endClaims()
	case k < settlementEnd:
		if n.delay {
			n.delay = false
			n.g.prop.settleTimeout()
		}
	case k < flushEnd:
		n.g.prop.command(fsm.FlushCommand()) //nolint:errcheck // fails without leadership
	case k < mergeEnd:
		n.merge()
	case k < pullEnd:
		n.pull()
	case k < churnEnd:
		n.churn()
	case k >= moreChurnEnd:
		n.hear(int(n.knows.Revision()) + n.w.rng.Intn(3))
	case k >= reconfigureEnd:
		n.churn()
	case n.w.rng.Intn(2) == 0:
		n.toggleOwner()
	default:
		n.move()
	}
}

// merge proposes a merge of segments, if some are small enough.
func (n *worldReplica) merge() {
	smallBytes := int64(1+n.w.rng.Intn(8)) << 10
	ids := snapshot.ChooseMerge(n.g.fsm.Log().Segments(), nil, smallBytes, 1<<40)
	if len(ids) == 0 {
		return
	}

	// A new leader may not know that a follower needs these segments.
	if !n.g.sent.Any() || n.w.rng.Intn(2) == 0 {
		n.g.prop.command(fsm.MergeCommand(ids)) //nolint:errcheck // the model allows either outcome
	}
}

// toggleOwner sets or clears the owner flag of a random group.
func (n *worldReplica) toggleOwner() {
	var turning []*worldShareGroup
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

// injectFault injects a random fault or heals the network.
func (w *world) injectFault(n *worldNode) {
	other := w.nodes[w.rng.Intn(len(w.nodes))]
	d := w.data[w.rng.Intn(len(w.data))]

	switch k := w.rng.Intn(20); {
	case k < 3: // crash the node
		if n.process != nil {
			n.crash()
		}
	case k < 4: // crash all nodes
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
			w.net.Link(n.i, i).Cut = true
			w.net.Link(i, n.i).Cut = true
		}
	case k < 9: // cut one direction of a link
		w.net.Link(n.i, other.i).Cut = true
	case k < 11: // make a link slow and lossy
		*w.net.Link(n.i, other.i) = raftsim.SimLink{
			Loss:  w.rng.Intn(50),
			Delay: time.Duration(w.rng.Intn(150)) * time.Millisecond,
		}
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
	n *worldReplica
	b *DeadLetterBatch
	i int
}

// publishDeadLetters implements Config.OnDeadLetters. A record may be archived only after its
// dead letter is stored.
func (n *worldReplica) publishDeadLetters(b *DeadLetterBatch) {
	for i := range b.Letters {
		r := b.Letters[i].Record.Record()
		target := n.g.Targets(n.w.truth.deadLetterPart)
		refused := !n.w.faultless && n.w.rng.Intn(10) == 0
		if refused || n.g.Append(target, &r, &worldDeadLetterPublish{n, b, i}, 0) != nil {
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
