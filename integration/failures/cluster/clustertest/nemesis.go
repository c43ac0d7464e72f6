package clustertest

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
	"github.com/trivium-mq/trivium/storage/wakeup"
)

// Nemesis injects a fault and later removes it. Leader and follower in its name refer to the
// group that inject has chosen: the catalog or any data group.
type Nemesis struct {
	Name string
	Run  func(*Fixture)
}

// target returns the leader of the group that the current nemesis aims at.
func (a *Fixture) target() *harness.Node { return a.GroupLeader(a.aim) }

// bystander returns a random node other than target. It may lead other groups.
func (a *Fixture) bystander() *harness.Node {
	others := a.Without(a.target())
	return others[a.Rand.IntN(len(others))]
}

// ProcessFaults are kills, pauses and restarts.
var ProcessFaults = []Nemesis{
	{"kill the leader", func(a *Fixture) { a.Kill(a.target()) }},
	{"kill a follower", func(a *Fixture) { a.Kill(a.bystander()) }},
	{"kill all", func(a *Fixture) { a.Kill(a.Nodes()...) }},
	{"kill a majority", func(a *Fixture) { a.Kill(a.target(), a.bystander()) }},
	{"restart one by one", (*Fixture).roll},
	{"pause the leader", func(a *Fixture) { a.pauseNode(a.target(), 5*time.Second) }},
	{"pause a follower", func(a *Fixture) { a.pauseNode(a.bystander(), 5*time.Second) }},
	{"pause a QoS 2 client's node", func(a *Fixture) { a.pauseNode(a.Load.qos2Node.Load(), 4*silence) }},
	{"pause the leader often", func(a *Fixture) {
		for range 4 {
			a.pauseNode(a.target(), 300*time.Millisecond)
		}
	}},
	{"drain the leader", (*Fixture).drain},
}

// LongFaults are slow or permanent, and run only in TestChaos.
var LongFaults = []Nemesis{
	{"pause the leader long", func(a *Fixture) { a.pauseNode(a.target(), 60*time.Second) }},
	{"replace a node", (*Fixture).replace},
}

// CorruptionFaults damage the files of one node at a time.
var CorruptionFaults = []Nemesis{
	{"a bit of a follower's log", func(a *Fixture) { a.spoilLog(a.bystander(), Flip) }},
	{"a bit of the leader's log", func(a *Fixture) { a.spoilLog(a.target(), Flip) }},
	{"the leader's log is truncated", func(a *Fixture) { a.spoilLog(a.target(), truncateLog) }},
	{"bits of segments", func(a *Fixture) { a.whileStopped(a.withBadDisk(), a.flipAnywhere) }},
	{"truncated segments", func(a *Fixture) { a.whileStopped(a.withBadDisk(), Halve) }},
	{"missing segments", func(a *Fixture) { a.whileStopped(a.withBadDisk(), os.Remove) }},
	{"bits of segments in use", func(a *Fixture) { a.spoilSegments(a.withBadDisk(), a.flipAnywhere) }},
	{"segments in use are truncated", func(a *Fixture) { a.spoilSegments(a.withBadDisk(), Halve) }},
}

// UnnoticedFaults must cause no error and no repeat. They need ClusterConfig.ClockSteps.
var UnnoticedFaults = []Nemesis{
	{"connections are reset", func(a *Fixture) { a.unnoticed(a.ResetAll) }},
	{"leader's clock is set back", func(a *Fixture) { a.unnoticed(func() { a.StepBack(a.target()) }) }},
	{"follower's clock is set back", func(a *Fixture) { a.unnoticed(func() { a.StepBack(a.bystander()) }) }},
}

// replace swaps a node for a new one if the network has a spare host.
func (a *Fixture) replace() {
	if len(a.Cluster.Nodes) == 3+harness.SpareNodes {
		return
	}
	lost := a.Nodes()[a.Rand.IntN(3)]
	lost.Kill()
	a.WantNamed(lost, "missing_replica")

	lost.Removed = true
	a.Hold(time.Second)
	a.Must(a.Nodes()[0].RemoveNode(lost), "remove node %d", lost.ID)
	a.Load.Replace(lost, a.Cluster.Add())
}

// NetworkFaults cut, delay and lose packets between nodes; clients reach all of them.
var NetworkFaults = []Nemesis{
	{"cut the leader off", func(a *Fixture) { a.cutOff(a.target(), true, true) }},
	{"cut a follower off", func(a *Fixture) { a.cutOff(a.bystander(), true, true) }},
	{"drop packets from the leader", func(a *Fixture) { a.cutOff(a.target(), true, false) }},
	{"drop packets to the leader", func(a *Fixture) { a.cutOff(a.target(), false, true) }},
	{"drop packets from a follower", func(a *Fixture) { a.cutOff(a.bystander(), true, false) }},
	{"drop packets to a follower", func(a *Fixture) { a.cutOff(a.bystander(), false, true) }},
	{"ring: one link is cut", (*Fixture).ring},
	{"all are cut", func(a *Fixture) {
		a.links(func(from, to int) harness.Link { return harness.Link{Cut: true} })
	}},
	{"links come and go", (*Fixture).flap},
	{"slow links", func(a *Fixture) {
		a.links(func(from, to int) harness.Link { return harness.Link{Delay: 30 * time.Millisecond} }, a.Nodes()...)
	}},
	{"lossy links", func(a *Fixture) {
		a.links(func(from, to int) harness.Link { return harness.Link{Loss: 0.03} }, a.Nodes()...)
	}},
	{"a narrow link to the leader", func(a *Fixture) { a.narrow(a.target()) }},
	{"a narrow link to a follower", func(a *Fixture) { a.narrow(a.bystander()) }},
	{"reject packets of a follower", (*Fixture).reject},
}

// Kill kills nodes at once and starts them again after a while.
func (a *Fixture) Kill(nodes ...*harness.Node) {
	nodes = slices.Compact(nodes)
	if 2*len(nodes) > len(a.Nodes()) {
		defer a.noteOutage(time.Now())
	}
	var all sync.WaitGroup
	for _, n := range nodes {
		all.Go(n.Kill)
	}
	all.Wait()
	if len(nodes) == 1 {
		a.WantNamed(nodes[0], "missing_node")
	}
	a.Hold(2 * time.Second)
	a.Must(a.Cluster.RunAll(nodes...), "start after a kill")
}

// noteOutage records that a node may not have reached a quorum from begin until now.
func (a *Fixture) noteOutage(begin time.Time) {
	if a.Load != nil {
		a.Load.outages = append(a.Load.outages, history.Period{Begin: begin, End: time.Now()})
	}
}

// roll stops and starts the nodes in turn, as for an upgrade.
func (a *Fixture) roll() {
	for _, n := range a.Nodes() {
		code, err := n.Stop()
		a.Must(err, "stop node %d", n.ID)
		if code != 0 {
			a.T.Errorf("node %d ended with %d", n.ID, code)
		}
		a.Must(n.Run(), "start node %d", n.ID)
		a.WaitHealthy()
	}
}

func (a *Fixture) pauseNode(n *harness.Node, d time.Duration) {
	a.Must(n.Pause(), "pause node %d", n.ID)
	since := time.Now()
	a.Hold(d)
	if d >= time.Minute { // the checker relies on the length of shorter pauses
		a.WantNamed(n, "missing_node")
	}
	a.Must(n.Continue(), "continue node %d", n.ID)
	a.Load.Objects.Slept(since)
}

func (a *Fixture) drain() {
	n := a.target()
	a.Must(n.Drain(), "drain node %d", n.ID)
	_, err := a.Cluster.NextGroupLeader(a.aim, n, RecoveryTimeout)
	a.Must(err, "after the drain")
	a.Hold(2 * time.Second)
	a.Must(n.Undrain(), "undo the drain of node %d", n.ID)
}

// links applies link faults for a while and checks that the served nodes stay available.
func (a *Fixture) links(link func(from, to int) harness.Link, served ...*harness.Node) {
	begin, cut := time.Now(), false
	for _, from := range a.Nodes() {
		for _, to := range a.Nodes() {
			if from != to {
				l := link(from.ID, to.ID)
				a.Cluster.Net.Set(from.ID, to.ID, l)
				cut = cut || l.Cut || l.Reject
			}
		}
	}

	a.Hold(5 * time.Second)
	a.waitAllGroups(served)
	if cut && len(served) == len(a.Nodes())-1 {
		isServed := func(n *harness.Node) bool { return slices.Contains(served, n) }
		a.WantNamed(slices.DeleteFunc(a.Nodes(), isServed)[0], "missing_node")
	}

	a.Cluster.Net.Heal()
	if cut {
		a.noteOutage(begin)
	}
}

// waitAllGroups waits until a publish to every data group is confirmed through each node.
func (a *Fixture) waitAllGroups(nodes []*harness.Node) {
	for _, n := range nodes {
		begin := time.Now()
		for err := publishEverywhere(n); err != nil; err = publishEverywhere(n) {
			if time.Since(begin) > RecoveryBound {
				a.T.Errorf("node %d did not confirm a publish to all data groups within %v: %v", n.ID, RecoveryBound, err)
				break
			}
			wakeup.Sleep(a.T.Context(), Retry)
		}
	}
}

func publishEverywhere(n *harness.Node) error {
	conn, err := DialAMQP(n)
	if err != nil {
		return err
	}
	defer conn.Close()
	defer time.AfterFunc(FailoverTime, conn.Close).Stop()
	if err := conn.Channel.Confirm(false); err != nil {
		return err
	}
	confirm, err := conn.Channel.PublishWithDeferredConfirm("amq.topic", everywhereKey, false, false, amqp.Publishing{})
	if err == nil && !confirm.Wait() {
		err = errors.New("not confirmed")
	}
	return err
}

// cutOff drops a node's outbound or inbound peer traffic, or both.
func (a *Fixture) cutOff(n *harness.Node, sends, receives bool) {
	a.links(func(from, to int) harness.Link {
		return harness.Link{Cut: sends && from == n.ID || receives && to == n.ID}
	}, a.Without(n)...)
}

// reject puts a rejecting firewall between a follower and the other nodes.
func (a *Fixture) reject() {
	n := a.bystander()
	a.links(func(from, to int) harness.Link { return harness.Link{Reject: from == n.ID || to == n.ID} }, a.Without(n)...)
}

// narrow limits the links of a node, and publishes a message that takes longer on them than a call may be silent.
func (a *Fixture) narrow(n *harness.Node) {
	for _, other := range a.Without(n) {
		a.Cluster.Net.Both(n.ID, other.ID, harness.Link{Rate: 8 * Megabit})
	}
	defer a.Cluster.Net.Heal()

	a.Must(wait.Poll(RecoveryTimeout, func() error { return publishLarge(n) }), "publish over a narrow link")
	a.waitAllGroups(a.Nodes())
}

// publishLarge publishes 6 MiB to a queue that it deletes afterwards.
func publishLarge(n *harness.Node) error {
	conn, err := DialAMQP(n)
	if err != nil {
		return err
	}
	defer conn.Close()
	defer time.AfterFunc(RecoveryTimeout, conn.Close).Stop()

	const queue = "large"
	_, err = conn.Channel.QueueDeclare(queue, true, false, false, false, nil)
	if err := errors.Join(err, conn.Channel.Confirm(false)); err != nil {
		return err
	}

	large := amqp.Publishing{Body: harness.Incompressible(6 << 20), DeliveryMode: amqp.Persistent}
	confirm, err := conn.Channel.PublishWithDeferredConfirm("", queue, false, false, large)
	if err != nil {
		return err
	}
	if !confirm.Wait() {
		return errors.New("not confirmed")
	}

	_, err = conn.Channel.QueueDelete(queue, false, false, false)
	return err
}

// ring cuts one link, so that each node still reaches a majority, but not the same.
func (a *Fixture) ring() {
	x := a.target()
	y := a.bystander()
	a.links(func(from, to int) harness.Link {
		return harness.Link{Cut: from == x.ID && to == y.ID || from == y.ID && to == x.ID}
	}, a.Nodes()...)
}

// flap cuts random links one way, again and again.
func (a *Fixture) flap() {
	nodes := a.Nodes()
	for range 10 {
		from, to := nodes[a.Rand.IntN(len(nodes))], nodes[a.Rand.IntN(len(nodes))]
		a.Cluster.Net.Set(from.ID, to.ID, harness.Link{Cut: true})
		a.Hold(400 * time.Millisecond)
		if a.Rand.IntN(2) == 0 {
			a.Cluster.Net.Heal()
		}
	}
	a.Cluster.Net.Heal()
}

// DiskFaults break files and clocks; they need ClusterConfig.ClockSteps.
var DiskFaults = []Nemesis{
	{"slow syncs at the leader", func(a *Fixture) {
		a.broken(a.target(), harness.Rule{Op: "sync", Name: "*.wal", Delay: 400 * time.Millisecond})
	}},
	{"syncs of seconds at the leader", func(a *Fixture) {
		a.degradeLeaderDisk(harness.Rule{Op: "sync", Name: "*.wal", Delay: 2 * time.Second})
	}},
	// The node's clients stall until the fsync returns, and their acks may be lost. The
	// delay must be shorter than the grace period that the checker allows.
	{"a sync hangs at the leader", func(a *Fixture) {
		a.degradeLeaderDisk(harness.Rule{Op: "sync", Name: "*.wal", Delay: Grace - 3*time.Second, Times: 1})
	}},
	{"slow syncs at a follower", func(a *Fixture) {
		a.broken(a.bystander(), harness.Rule{Op: "sync", Name: "*.wal", Delay: 2 * time.Second})
	}},
	{"slow syncs at all", (*Fixture).slowAllDisks},
	{"a sync fails at the leader", func(a *Fixture) { a.failSync(a.target()) }},
	{"a sync fails at a follower", func(a *Fixture) { a.failSync(a.bystander()) }},
	{"reads fail at the leader", func(a *Fixture) { a.failReads(a.target(), "*.seg") }},
	{"reads fail at a follower", func(a *Fixture) { a.failReads(a.bystander(), "*.seg") }},
	{"log reads fail at the leader", func(a *Fixture) { a.failReads(a.target(), "*.wal") }},
	{"full disk at the leader", func(a *Fixture) { a.full(a.target()) }},
	{"full disk at a follower", func(a *Fixture) { a.full(a.bystander()) }},
	{"power loss of all", func(a *Fixture) { a.Kill(a.Nodes()...) }},
	{"power loss of the leader", func(a *Fixture) { a.Kill(a.target()) }},
	{"power loss in a leader's sync", func(a *Fixture) {
		n := a.target()
		a.Must(n.InjectFault(harness.Rule{Op: "sync", Name: "*.wal", Delay: 2 * time.Second}), "break node %d", n.ID)
		a.Hold(time.Second) // its followers store the entries meanwhile
		a.Kill(n)
	}},
	{"leader's clock ahead", func(a *Fixture) { a.clock(a.target(), time.Hour) }},
	{"leader's clock behind", func(a *Fixture) { a.clock(a.target(), -time.Hour) }},
	{"follower's clock ahead", func(a *Fixture) { a.clock(a.bystander(), time.Hour) }},
}

// broken adds a fault for a while.
func (a *Fixture) broken(n *harness.Node, r harness.Rule) {
	a.Must(n.InjectFault(r), "break node %d", n.ID)
	a.Hold(4 * time.Second)
	a.Must(n.ClearFaults(), "clear faults of node %d", n.ID)
}

// slowAllDisks delays the syncs of all nodes by up to a second, and expects confirms meanwhile.
func (a *Fixture) slowAllDisks() {
	a.SlowSyncs(time.Duration(400+a.Rand.IntN(601))*time.Millisecond, a.Nodes()...)
	a.Hold(4 * time.Second)

	before := a.Load.Work.Counts().Confirmed
	wait.For(a.T, "a confirm despite slow disks", func() bool { return a.Load.Work.Counts().Confirmed > before })
	a.WantNamed(a.Nodes()[0], "slow_disk")
	a.ClearFaults(a.Nodes()...)
}

// degradeLeaderDisk injects a disk fault on the leader and expects a failover if there
// are other nodes.
func (a *Fixture) degradeLeaderDisk(r harness.Rule) {
	if len(a.Nodes()) == 1 {
		a.broken(a.target(), r)
		return
	}

	// Leaders stay where they are while half of the voters count as slow.
	a.Must(a.Cluster.WaitFastDisks(RecoveryTimeout), "recovery from earlier disk faults")
	a.Must(a.Cluster.WaitHealthy(RecoveryTimeout), "return of the preferred leaders")

	n := a.target()
	a.Must(n.InjectFault(r), "break node %d", n.ID)
	_, err := a.Cluster.NextGroupLeader(a.aim, n, RecoveryTimeout)
	a.Must(err, "failover from a slow disk")
	a.Hold(2 * time.Second)
	a.Must(n.ClearFaults(), "clear faults of node %d", n.ID)
}

// failSync fails one WAL fsync, expects the node to exit, and restarts it.
func (a *Fixture) failSync(n *harness.Node) {
	n.ExpectExit()
	a.Must(n.InjectFault(harness.Rule{Op: "sync", Name: "*.wal", Times: 1, Error: "EIO"}), "break node %d", n.ID)
	select {
	case <-n.Ended():
	case <-time.After(RecoveryTimeout):
		a.T.Errorf("node %d kept running after a failed fsync", n.ID)
	}

	a.Hold(2 * time.Second)
	n.Kill()
	a.Must(n.Run(), "start node %d after a sync had failed", n.ID)
}

// failReads fails the reads of some files for a while. A node that needs an entry of its log stops, and is restarted.
func (a *Fixture) failReads(n *harness.Node, name string) {
	rule := harness.Rule{Op: "read", Name: name, Error: "EIO"}
	if name != "*.wal" {
		a.Must(n.InjectFault(rule), "break node %d", n.ID)
		a.readFromStart()
		a.Hold(2 * time.Second)
		a.Must(n.ClearFaults(), "clear faults of node %d", n.ID)
		return
	}

	n.ExpectExit()
	a.Must(n.InjectFault(rule), "break node %d", n.ID)
	a.readFromStart()
	a.Hold(2 * time.Second)
	n.Kill()
	a.Must(n.Run(), "start node %d after its reads had failed", n.ID)
}

// readFromStart replays a topic in the background, because the load reads only recent records.
func (a *Fixture) readFromStart() {
	n := a.Nodes()[0]
	go func() { _, _ = replay(n, "work") }() // verify judges the records
}

// unnoticed checks that consumers keep their deliveries during a fault, and that all publishes are confirmed.
func (a *Fixture) unnoticed(fault func()) {
	a.T.Run("unnoticed", func(t *testing.T) { // its clients end with it
		n := a.bystander()
		checks := map[string]func(){}
		for _, name := range []string{"competing consumers", "exclusive consumer", "single active consumer"} {
			checks[name] = Holdings[name](t, n)
		}

		before := a.Load.Work.Counts().Unknown
		fault()
		for _, check := range checks {
			check()
		}
		if failed := a.Load.Work.Counts().Unknown - before; failed > 0 {
			t.Errorf("%d publishes have failed", failed)
		}
	})
}

// ResetAll resets all connections between nodes, three times.
func (a *Fixture) ResetAll() {
	for range 3 {
		for _, n := range a.Nodes() {
			count, err := n.ResetConnections()
			a.Must(err, "reset the connections of node %d", n.ID)
			if count == 0 {
				a.T.Logf("node %d: no connection was reset", n.ID)
			}
		}
		a.Hold(time.Second)
	}
}

// StepBack sets a clock back by a minute, for longer than it takes to declare a connection dead.
func (a *Fixture) StepBack(n *harness.Node) {
	a.Must(n.StepClock(-time.Minute), "set the clock of node %d back", n.ID)
	wakeup.Sleep(a.T.Context(), 26*time.Second)
	a.Must(n.StepClock(0), "correct the clock of node %d", n.ID)
}

func (a *Fixture) full(n *harness.Node) {
	a.Must(n.FillDisk(), "fill the disk of node %d", n.ID)
	a.WantNamed(n, "alarm")
	a.Hold(4 * time.Second)
	a.Must(n.ClearFaults(), "clear faults of node %d", n.ID)
}

func (a *Fixture) clock(n *harness.Node, ahead time.Duration) {
	a.Must(n.StepClock(ahead), "set the clock of node %d", n.ID)
	a.WantNamed(n, "clock")
	a.Hold(4 * time.Second)
	a.Must(n.StepClock(0), "set the clock of node %d back", n.ID)
}
