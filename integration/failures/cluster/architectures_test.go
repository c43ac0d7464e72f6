package cluster

import (
	"context"
	"flag"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

var otherArchitecture = flag.String("other-architecture", "",
	"command that runs this program on another architecture, for TestTwoArchitecturesFormOneCluster")

// emulatedTimeout replaces recoveryTimeout for nodes that run in an emulator.
const emulatedTimeout = 2 * time.Minute

// A leader of one architecture has two followers of the other. It is killed, and restarts on its data directory
// with the followers' binary. Then the architectures change roles. Clients of all three protocols run throughout.
// No confirmed message is lost, and the replicas agree.
func TestTwoArchitecturesFormOneCluster(t *testing.T) {
	if *otherArchitecture == "" {
		t.Skip("make test-arm64 runs this")
	}

	native, other := harness.Binary(t), *otherArchitecture
	a := newIdleCluster(t, harness.ClusterConfig{Nodes: 3, DataGroups: 1})
	a.l = newLoad(t, a.c.Nodes, 22)
	a.l.prepare()
	a.l.startLight()

	restart := func(n *harness.Node, binary string) {
		n.Kill()
		n.Binary, n.StartTimeout = binary, emulatedTimeout
		harness.Must(t, n.Run())
		harness.Must(t, a.c.WaitHealthy(emulatedTimeout))
	}

	awaitClients := func(step string) {
		a.l.waitProgress(emulatedTimeout)
		t.Logf("%s, node %d leads: %+v", step, a.leader().ID, a.l.work.Counts())
	}

	first := a.c.Nodes[0]
	failOver := func(name, binary string) {
		for _, n := range a.others(first) {
			restart(n, binary)
		}
		harness.Must(t, wait.Poll(emulatedTimeout, first.Lead))
		harness.Must(t, a.c.WaitHealthy(emulatedTimeout))
		awaitClients("before the failover to " + name)

		first.Kill()
		_, err := a.c.NextLeader(first, emulatedTimeout)
		harness.Must(t, err)
		awaitClients("after the failover to " + name)
		restart(first, binary)
	}

	failOver("the other architecture", other)
	failOver("the native architecture", native)

	restart(first, other) // so that both architectures compute the checksums
	a.verify()
}

// startLight is start with few and slow clients, for nodes that run in an emulator.
func (l *load) startLight() {
	publishing, stop := context.WithCancel(context.Background())
	consuming, end := context.WithCancel(context.Background())
	l.stop, l.end = stop, end
	l.pace = 500 * time.Millisecond

	type clients map[string]func(context.Context, *client)
	for name, run := range (clients{
		"amqp-publisher": l.publishAMQP,
		"mqtt-publisher": l.publishMQTT,
		"kafka-producer": l.produceKafka,
	}) {
		c := l.client(name)
		l.publishers.Go(func() { run(publishing, c) })
	}

	for name, run := range (clients{
		"mqtt-worker":       l.consumerMQTT(only(l.work), "work", "$queue/work"),
		"amqp-auditor":      l.consumerAMQP(only(l.work), "audit", "$share/audit/work"),
		"amqp-event-worker": l.consumerAMQP(only(l.events), "events", "events"),
	}) {
		c := l.client(name)
		l.consumers.Go(func() { run(consuming, c) })
	}
}
