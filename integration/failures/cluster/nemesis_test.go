package cluster

import (
	"errors"
	"os"
	"slices"
	"sync"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/failures/cluster/history"
	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// nemesis injects a fault and later removes it. Leader and follower in its name refer to the
// group that inject has chosen: the catalog or any data group.
type nemesis struct {
	name string
	run  func(*testCluster)
}

// target returns the leader of the group that the current nemesis aims at.
func (a *testCluster) target() *harness.Node { return a.groupLeader(a.aim) }

// bystander returns a random node other than target. It may lead other groups.
func (a *testCluster) bystander() *harness.Node {
	others := a.without(a.target())
	return others[a.rng.IntN(len(others))]
}

// processFaults are kills, pauses and restarts.
var processFaults = []nemesis{
	{"kill the leader", func(a *testCluster) { a.kill(a.target()) }},
	{"kill a follower", func(a *testCluster) { a.kill(a.bystander()) }},
	{"kill all", func(a *testCluster) { a.kill(a.nodes()...) }},
	{"kill a majority", func(a *testCluster) { a.kill(a.target(), a.bystander()) }},
	{"restart one by one", (*testCluster).roll},
	{"pause the leader", func(a *testCluster) { a.pauseNode(a.target(), 5*time.Second) }},
	{"pause a follower", func(a *testCluster) { a.pauseNode(a.bystander(), 5*time.Second) }},
	{"pause a QoS 2 client's node", func(a *testCluster) { a.pauseNode(a.l.qos2Node.Load(), 4*silence) }},
	{"pause the leader often", func(a *testCluster) {
		for range 4 {
			a.pauseNode(a.target(), 300*time.Millisecond)
		}
	}},
	{"drain the leader", (*testCluster).drain},
}

// longFaults are slow or permanent, and run only in TestChaos.
var longFaults = []nemesis{
	{"pause the leader long", func(a *testCluster) { a.pauseNode(a.target(), 60*time.Second) }},
	{"replace a node", (*testCluster).replace},
}

// corruptionFaults damage the files of one node at a time.
var corruptionFaults = []nemesis{
	{"a bit of a follower's log", func(a *testCluster) { a.spoilLog(a.bystander(), flip) }},
	{"a bit of the leader's log", func(a *testCluster) { a.spoilLog(a.target(), flip) }},
	{"the leader's log is truncated", func(a *testCluster) { a.spoilLog(a.target(), truncateLog) }},
	{"bits of segments", func(a *testCluster) { a.whileStopped(a.withBadDisk(), a.flipAnywhere) }},
	{"truncated segments", func(a *testCluster) { a.whileStopped(a.withBadDisk(), halve) }},
	{"missing segments", func(a *testCluster) { a.whileStopped(a.withBadDisk(), os.Remove) }},
	{"bits of segments in use", func(a *testCluster) { a.spoilSegments(a.withBadDisk(), a.flipAnywhere) }},
	{"segments in use are truncated", func(a *testCluster) { a.spoilSegments(a.withBadDisk(), halve) }},
}

// unnoticedFaults must cause no error and no repeat. They need builds with faults.
var unnoticedFaults = []nemesis{
	{"connections are reset", func(a *testCluster) { a.unnoticed(a.resetAll) }},
	{"leader's clock is set back", func(a *testCluster) { a.unnoticed(func() { a.stepBack(a.target()) }) }},
	{"follower's clock is set back", func(a *testCluster) { a.unnoticed(func() { a.stepBack(a.bystander()) }) }},
}

// replace swaps a node for a new one if the network has a spare host.
func (a *testCluster) replace() {
	if len(a.c.Nodes) == 3+harness.SpareNodes {
		return
	}
	lost := a.nodes()[a.rng.IntN(3)]
	lost.Kill()
	a.wantNamed(lost, "missing_replica")

	lost.Removed = true
	a.hold(time.Second)
	a.must(a.nodes()[0].RemoveNode(lost), "remove node %d", lost.ID)
	a.l.replace(lost, a.c.Add())
}

// networkFaults cut, delay and lose packets between nodes; clients reach all of them.
var networkFaults = []nemesis{
	{"cut the leader off", func(a *testCluster) { a.cutOff(a.target(), true, true) }},
	{"cut a follower off", func(a *testCluster) { a.cutOff(a.bystander(), true, true) }},
	{"drop packets from the leader", func(a *testCluster) { a.cutOff(a.target(), true, false) }},
	{"drop packets to the leader", func(a *testCluster) { a.cutOff(a.target(), false, true) }},
	{"drop packets from a follower", func(a *testCluster) { a.cutOff(a.bystander(), true, false) }},
	{"drop packets to a follower", func(a *testCluster) { a.cutOff(a.bystander(), false, true) }},
	{"ring: one link is cut", (*testCluster).ring},
	{"all are cut", func(a *testCluster) {
		a.links(func(from, to int) harness.Link { return harness.Link{Cut: true} })
	}},
	{"links come and go", (*testCluster).flap},
	{"slow links", func(a *testCluster) {
		a.links(func(from, to int) harness.Link { return harness.Link{Delay: 30 * time.Millisecond} }, a.nodes()...)
	}},
	{"lossy links", func(a *testCluster) {
		a.links(func(from, to int) harness.Link { return harness.Link{Loss: 0.03} }, a.nodes()...)
	}},
	{"a narrow link to the leader", func(a *testCluster) { a.narrow(a.target()) }},
	{"a narrow link to a follower", func(a *testCluster) { a.narrow(a.bystander()) }},
	{"reject packets of a follower", (*testCluster).reject},
}

// kill kills nodes at once and starts them again after a while.
func (a *testCluster) kill(nodes ...*harness.Node) {
	nodes = slices.Compact(nodes)
	if 2*len(nodes) > len(a.nodes()) {
		defer a.noteOutage(time.Now())
	}
	var all sync.WaitGroup
	for _, n := range nodes {
		all.Go(n.Kill)
	}
	all.Wait()
	if len(nodes) == 1 {
		a.wantNamed(nodes[0], "missing_node")
	}
	a.hold(2 * time.Second)
	a.must(a.c.RunAll(nodes...), "start after a kill")
}

// noteOutage records that a node may not have reached a quorum from begin until now.
func (a *testCluster) noteOutage(begin time.Time) {
	if a.l != nil {
		a.l.outages = append(a.l.outages, history.Period{Begin: begin, End: time.Now()})
	}
}

// roll stops and starts the nodes in turn, as for an upgrade.
func (a *testCluster) roll() {
	for _, n := range a.nodes() {
		code, err := n.Stop()
		a.must(err, "stop node %d", n.ID)
		if code != 0 {
			a.t.Errorf("node %d ended with %d", n.ID, code)
		}
		a.must(n.Run(), "start node %d", n.ID)
		a.waitHealthy()
	}
}

func (a *testCluster) pauseNode(n *harness.Node, d time.Duration) {
	a.must(n.Pause(), "pause node %d", n.ID)
	since := time.Now()
	a.hold(d)
	if d >= time.Minute { // the checker relies on the length of shorter pauses
		a.wantNamed(n, "missing_node")
	}
	a.must(n.Continue(), "continue node %d", n.ID)
	a.l.objects.Slept(since)
}

func (a *testCluster) drain() {
	n := a.target()
	a.must(n.Drain(), "drain node %d", n.ID)
	_, err := a.c.NextGroupLeader(a.aim, n, recoveryTimeout)
	a.must(err, "after the drain")
	a.hold(2 * time.Second)
	a.must(n.Undrain(), "undo the drain of node %d", n.ID)
}

// links applies link faults for a while and checks that the served nodes stay available.
func (a *testCluster) links(link func(from, to int) harness.Link, served ...*harness.Node) {
	begin, cut := time.Now(), false
	for _, from := range a.nodes() {
		for _, to := range a.nodes() {
			if from != to {
				l := link(from.ID, to.ID)
				a.c.Net.Set(from.ID, to.ID, l)
				cut = cut || l.Cut || l.Reject
			}
		}
	}

	a.hold(5 * time.Second)
	a.waitAllGroups(served)
	if cut && len(served) == len(a.nodes())-1 {
		isServed := func(n *harness.Node) bool { return slices.Contains(served, n) }
		a.wantNamed(slices.DeleteFunc(a.nodes(), isServed)[0], "missing_node")
	}

	a.c.Net.Heal()
	if cut {
		a.noteOutage(begin)
	}
}

// waitAllGroups waits until a publish to every data group is confirmed through each node.
func (a *testCluster) waitAllGroups(nodes []*harness.Node) {
	for _, n := range nodes {
		begin := time.Now()
		for err := publishEverywhere(n); err != nil; err = publishEverywhere(n) {
			if time.Since(begin) > recoveryTimeout {
				a.t.Errorf("node %d did not confirm a publish to all data groups within %v: %v", n.ID, recoveryTimeout, err)
				break
			}
			pause(a.t.Context(), retry)
		}
	}
}

func publishEverywhere(n *harness.Node) error {
	conn, err := dialAMQP(n)
	if err != nil {
		return err
	}
	defer conn.close()
	defer time.AfterFunc(failoverTime, conn.close).Stop()
	if err := conn.ch.Confirm(false); err != nil {
		return err
	}
	confirm, err := conn.ch.PublishWithDeferredConfirm("amq.topic", everywhereKey, false, false, amqp.Publishing{})
	if err == nil && !confirm.Wait() {
		err = errors.New("not confirmed")
	}
	return err
}

// cutOff drops a node's outbound or inbound peer traffic, or both.
func (a *testCluster) cutOff(n *harness.Node, sends, receives bool) {
	a.links(func(from, to int) harness.Link {
		return harness.Link{Cut: sends && from == n.ID || receives && to == n.ID}
	}, a.without(n)...)
}

// reject puts a rejecting firewall between a follower and the other nodes.
func (a *testCluster) reject() {
	n := a.bystander()
	a.links(func(from, to int) harness.Link { return harness.Link{Reject: from == n.ID || to == n.ID} }, a.without(n)...)
}

// narrow limits the links of a node, and publishes a message that takes longer on them than a call may be silent.
func (a *testCluster) narrow(n *harness.Node) {
	for _, other := range a.without(n) {
		a.c.Net.Both(n.ID, other.ID, harness.Link{Rate: 8 * megabit})
	}
	defer a.c.Net.Heal()

	a.must(wait.Poll(2*recoveryTimeout, func() error { return publishLarge(n) }), "publish over a narrow link")
	a.waitAllGroups(a.nodes())
}

// publishLarge publishes 6 MiB to a queue that it deletes afterwards.
func publishLarge(n *harness.Node) error {
	conn, err := dialAMQP(n)
	if err != nil {
		return err
	}
	defer conn.close()
	defer time.AfterFunc(recoveryTimeout, conn.close).Stop()

	const queue = "large"
	_, err = conn.ch.QueueDeclare(queue, true, false, false, false, nil)
	if err := errors.Join(err, conn.ch.Confirm(false)); err != nil {
		return err
	}

	large := amqp.Publishing{Body: incompressible(6 << 20), DeliveryMode: amqp.Persistent}
	confirm, err := conn.ch.PublishWithDeferredConfirm("", queue, false, false, large)
	if err != nil {
		return err
	}
	if !confirm.Wait() {
		return errors.New("not confirmed")
	}

	_, err = conn.ch.QueueDelete(queue, false, false, false)
	return err
}

// ring cuts one link, so that each node still reaches a majority, but not the same.
func (a *testCluster) ring() {
	x := a.target()
	y := a.bystander()
	a.links(func(from, to int) harness.Link {
		return harness.Link{Cut: from == x.ID && to == y.ID || from == y.ID && to == x.ID}
	}, a.nodes()...)
}

// flap cuts random links one way, again and again.
func (a *testCluster) flap() {
	nodes := a.nodes()
	for range 10 {
		from, to := nodes[a.rng.IntN(len(nodes))], nodes[a.rng.IntN(len(nodes))]
		a.c.Net.Set(from.ID, to.ID, harness.Link{Cut: true})
		a.hold(400 * time.Millisecond)
		if a.rng.IntN(2) == 0 {
			a.c.Net.Heal()
		}
	}
	a.c.Net.Heal()
}

// diskFaults break files and clocks; they need builds with faults.
var diskFaults = []nemesis{
	{"slow syncs at the leader", func(a *testCluster) {
		a.broken(a.target(), harness.Rule{Op: "sync", Name: "*.wal", Delay: 400 * time.Millisecond})
	}},
	{"syncs of seconds at the leader", func(a *testCluster) {
		a.degradeLeaderDisk(harness.Rule{Op: "sync", Name: "*.wal", Delay: 2 * time.Second})
	}},
	// The node's clients stall until the fsync returns, and their acks may be lost. The
	// delay must be shorter than the grace period that the checker allows.
	{"a sync hangs at the leader", func(a *testCluster) {
		a.degradeLeaderDisk(harness.Rule{Op: "sync", Name: "*.wal", Delay: grace - 3*time.Second, Times: 1})
	}},
	{"slow syncs at a follower", func(a *testCluster) {
		a.broken(a.bystander(), harness.Rule{Op: "sync", Name: "*.wal", Delay: 2 * time.Second})
	}},
	{"slow syncs at all", (*testCluster).slowAllDisks},
	{"a sync fails at the leader", func(a *testCluster) { a.failSync(a.target()) }},
	{"a sync fails at a follower", func(a *testCluster) { a.failSync(a.bystander()) }},
	{"reads fail at the leader", func(a *testCluster) { a.failReads(a.target(), "*.seg") }},
	{"reads fail at a follower", func(a *testCluster) { a.failReads(a.bystander(), "*.seg") }},
	{"log reads fail at the leader", func(a *testCluster) { a.failReads(a.target(), "*.wal") }},
	{"full disk at the leader", func(a *testCluster) { a.full(a.target()) }},
	{"full disk at a follower", func(a *testCluster) { a.full(a.bystander()) }},
	{"power loss of all", func(a *testCluster) { a.kill(a.nodes()...) }},
	{"power loss of the leader", func(a *testCluster) { a.kill(a.target()) }},
	{"power loss in a leader's sync", func(a *testCluster) {
		n := a.target()
		a.must(n.InjectFault(harness.Rule{Op: "sync", Name: "*.wal", Delay: 2 * time.Second}), "break node %d", n.ID)
		a.hold(time.Second) // its followers store the entries meanwhile
		a.kill(n)
	}},
	{"leader's clock ahead", func(a *testCluster) { a.clock(a.target(), time.Hour) }},
	{"leader's clock behind", func(a *testCluster) { a.clock(a.target(), -time.Hour) }},
	{"follower's clock ahead", func(a *testCluster) { a.clock(a.bystander(), time.Hour) }},
}

// broken adds a fault for a while.
func (a *testCluster) broken(n *harness.Node, r harness.Rule) {
	a.must(n.InjectFault(r), "break node %d", n.ID)
	a.hold(4 * time.Second)
	a.must(n.ClearFaults(), "clear faults of node %d", n.ID)
}

// slowAllDisks delays the syncs of all nodes by up to a second, and expects confirms meanwhile.
func (a *testCluster) slowAllDisks() {
	a.slowSyncs(time.Duration(400+a.rng.IntN(601))*time.Millisecond, a.nodes()...)
	a.hold(4 * time.Second)

	before := a.l.work.Counts().Confirmed
	wait.For(a.t, "a confirm despite slow disks", func() bool { return a.l.work.Counts().Confirmed > before })
	a.wantNamed(a.nodes()[0], "slow_disk")
	a.clearFaults(a.nodes()...)
}

// degradeLeaderDisk injects a disk fault on the leader and expects a failover if there
// are other nodes.
func (a *testCluster) degradeLeaderDisk(r harness.Rule) {
	if len(a.nodes()) == 1 {
		a.broken(a.target(), r)
		return
	}

	// Leaders stay where they are while half of the voters count as slow.
	a.must(a.c.WaitFastDisks(2*recoveryTimeout), "recovery from earlier disk faults")
	a.must(a.c.WaitHealthy(recoveryTimeout), "return of the preferred leaders")

	n := a.target()
	a.must(n.InjectFault(r), "break node %d", n.ID)
	_, err := a.c.NextGroupLeader(a.aim, n, recoveryTimeout)
	a.must(err, "failover from a slow disk")
	a.hold(2 * time.Second)
	a.must(n.ClearFaults(), "clear faults of node %d", n.ID)
}

// failSync fails one WAL fsync, expects the node to exit, and restarts it.
func (a *testCluster) failSync(n *harness.Node) {
	n.ExpectExit()
	a.must(n.InjectFault(harness.Rule{Op: "sync", Name: "*.wal", Times: 1, Error: "EIO"}), "break node %d", n.ID)
	select {
	case <-n.Ended():
	case <-time.After(recoveryTimeout):
		a.t.Errorf("node %d kept running after a failed fsync", n.ID)
	}

	a.hold(2 * time.Second)
	n.Kill()
	a.must(n.Run(), "start node %d after a sync had failed", n.ID)
}

// failReads fails the reads of some files for a while. A node that needs an entry of its log stops, and is restarted.
func (a *testCluster) failReads(n *harness.Node, name string) {
	rule := harness.Rule{Op: "read", Name: name, Error: "EIO"}
	if name != "*.wal" {
		a.must(n.InjectFault(rule), "break node %d", n.ID)
		a.readFromStart()
		a.hold(2 * time.Second)
		a.must(n.ClearFaults(), "clear faults of node %d", n.ID)
		return
	}

	n.ExpectExit()
	a.must(n.InjectFault(rule), "break node %d", n.ID)
	a.readFromStart()
	a.hold(2 * time.Second)
	n.Kill()
	a.must(n.Run(), "start node %d after its reads had failed", n.ID)
}

// readFromStart replays a topic in the background, because the load reads only recent records.
func (a *testCluster) readFromStart() {
	n := a.nodes()[0]
	go func() { _, _ = replay(n, "work") }() // verify judges the records
}

// unnoticed checks that consumers keep their deliveries during a fault, and that all publishes are confirmed.
func (a *testCluster) unnoticed(fault func()) {
	a.t.Run("unnoticed", func(t *testing.T) { // its clients end with it
		n := a.bystander()
		checks := map[string]func(){}
		for _, name := range []string{"competing consumers", "exclusive consumer", "single active consumer"} {
			checks[name] = holdings[name](t, n)
		}

		before := a.l.work.Counts().Unknown
		fault()
		for _, check := range checks {
			check()
		}
		if failed := a.l.work.Counts().Unknown - before; failed > 0 {
			t.Errorf("%d publishes have failed", failed)
		}
	})
}

// resetAll resets all connections between nodes, three times.
func (a *testCluster) resetAll() {
	for range 3 {
		for _, n := range a.nodes() {
			count, err := n.ResetConnections()
			a.must(err, "reset the connections of node %d", n.ID)
			if count == 0 {
				a.t.Logf("node %d: no connection was reset", n.ID)
			}
		}
		a.hold(time.Second)
	}
}

// stepBack sets a clock back by a minute, for longer than it takes to declare a connection dead.
func (a *testCluster) stepBack(n *harness.Node) {
	a.must(n.StepClock(-time.Minute), "set the clock of node %d back", n.ID)
	pause(a.t.Context(), 26*time.Second)
	a.must(n.StepClock(0), "correct the clock of node %d", n.ID)
}

func (a *testCluster) full(n *harness.Node) {
	a.must(n.FillDisk(), "fill the disk of node %d", n.ID)
	a.wantNamed(n, "alarm")
	a.hold(4 * time.Second)
	a.must(n.ClearFaults(), "clear faults of node %d", n.ID)
}

func (a *testCluster) clock(n *harness.Node, ahead time.Duration) {
	a.must(n.StepClock(ahead), "set the clock of node %d", n.ID)
	a.wantNamed(n, "clock")
	a.hold(4 * time.Second)
	a.must(n.StepClock(0), "set the clock of node %d back", n.ID)
}
