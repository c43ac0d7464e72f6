package bench

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/harness"
	"github.com/trivium-mq/trivium/integration/ledger"
	"github.com/trivium-mq/trivium/integration/wait"
)

const (
	pauseTime = 3 * time.Second
	// waitLimit is the longest wait that is measured.
	waitLimit     = 20 * time.Second
	recoveryLimit = 3 * time.Minute
)

// failingNode is a node of either broker.
type failingNode interface {
	Kill()
	Terminate() (code int, err error)
	Run() error
	Pause() error
	Continue() error
}

// failingCluster is three nodes of either broker. Node i is host i+1 of the network.
type failingCluster struct {
	nodes     []failingNode
	addresses []harness.Addresses
	network   *harness.Network
	rabbitMQ  bool
	// prepare waits until the cluster is whole. It returns the node to fail, which leads the queues,
	// and the metadata too if controller is set.
	prepare func(b *testing.B, controller bool) (victim int)
}

// failure is a column of the table.
type failure struct {
	name       string // of the sub-benchmark
	title      string
	controller bool
	lasting    bool // the victim is lost until the failure is undone
	// start returns the function that undoes the failure.
	start func(b *testing.B, c *failingCluster, victim int) (undo func() error)
}

var failures = []failure{
	{name: "pause-one", title: "3 s pause of one node", controller: true, start: pauseOne},
	{name: "pause-all", title: "3 s pause of all", start: pauseAll},
	{name: "kill", title: "kill -9", controller: true, lasting: true, start: kill},
	{name: "stop", title: "SIGTERM", controller: true, lasting: true, start: terminate},
	{name: "hang-follower", title: "Hang", lasting: true, start: suspend},
	{name: "hang-controller", title: "Hang, controller", controller: true, lasting: true, start: suspend},
	{name: "cut-off", title: "Cut off", lasting: true, start: cutOff},
	{name: "cut-link", title: "One link cut", controller: true, start: cutLink},
}

func nothingToUndo() error { return nil }

func pauseNodes(b *testing.B, nodes ...failingNode) func() error {
	for _, n := range nodes {
		harness.Must(b, n.Pause())
	}
	<-time.After(pauseTime)
	for _, n := range nodes {
		harness.Must(b, n.Continue())
	}
	return nothingToUndo
}

func pauseOne(b *testing.B, c *failingCluster, victim int) func() error {
	return pauseNodes(b, c.nodes[victim])
}

func pauseAll(b *testing.B, c *failingCluster, _ int) func() error { return pauseNodes(b, c.nodes...) }

func kill(_ *testing.B, c *failingCluster, victim int) func() error {
	c.nodes[victim].Kill()
	return c.nodes[victim].Run
}

func terminate(b *testing.B, c *failingCluster, victim int) func() error {
	_, err := c.nodes[victim].Terminate()
	harness.Must(b, err)
	return c.nodes[victim].Run
}

func suspend(b *testing.B, c *failingCluster, victim int) func() error {
	harness.Must(b, c.nodes[victim].Pause())
	return c.nodes[victim].Continue
}

// cutLink cuts the victim's link to one of the other nodes.
func cutLink(_ *testing.B, c *failingCluster, victim int) func() error {
	c.network.Both(victim+1, (victim+1)%3+1, harness.Link{Cut: true})
	return func() error {
		c.network.Heal()
		return nil
	}
}

func cutOff(b *testing.B, c *failingCluster, victim int) func() error {
	c.network.Both(victim+1, (victim+2)%3+1, harness.Link{Cut: true})
	return cutLink(b, c, victim)
}

// BenchmarkFailedNode runs a ledger on two nodes while the third fails. It prints the longest wait,
// the errors and the repeats of each kind of client. It measures RabbitMQ too if -rabbitmq is set,
// and needs root.
func BenchmarkFailedNode(b *testing.B) {
	var brokers []string
	cells := make(map[[3]string]string) // by kind, failure and broker
	run := func(broker string, start func(*testing.B) *failingCluster) {
		b.Run(broker, func(b *testing.B) {
			c := start(b)
			brokers = append(brokers, broker)
			undo := nothingToUndo
			for _, f := range failures {
				b.Run(f.name, func(b *testing.B) {
					harness.Must(b, undo())
					undo = nothingToUndo
					var results []ledger.Result
					results, undo = c.measure(b, f)
					for _, r := range results {
						cells[[3]string{r.Kind, f.name, broker}] = describeResult(r)
						if len(r.Errors) > 0 {
							b.Logf("%s: %v", r.Kind, r.Errors[0])
						}
					}
				})
			}
		})
	}
	run("Trivium", startTrivium)
	if *rabbitMQ != "" {
		run("RabbitMQ", startRabbitMQ)
	}
	columns := []string{"Longest wait in seconds, " + strings.Join(brokers, " / ")}
	for _, f := range failures {
		columns = append(columns, f.title)
	}
	printHeader(columns...)
	for _, kind := range ledger.Kinds() {
		row := []string{kind}
		for _, f := range failures {
			var cell []string
			for _, broker := range brokers {
				cell = append(cell, cmp.Or(cells[[3]string{kind, f.name, broker}], "-"))
			}
			row = append(row, strings.Join(cell, " / "))
		}
		printRow(row...)
	}
}

// measure runs a ledger during a failure. It returns the results and the function that undoes the failure.
func (c *failingCluster) measure(b *testing.B, f failure) (results []ledger.Result, undo func() error) {
	victim := c.prepare(b, f.controller)
	others := slices.Delete(slices.Clone(c.addresses), victim, victim+1)
	l := ledger.Start(b, ledger.Config{Nodes: others, Victim: &c.addresses[victim], RabbitMQ: c.rabbitMQ, Timeout: waitLimit})
	fail := func() { undo = f.start(b, c, victim) }
	if f.lasting {
		l.Lose(fail)
	} else {
		fail()
	}
	<-time.After(pauseTime) // a broker may react late
	return l.Finish(), undo
}

func describeResult(r ledger.Result) string {
	text := fmt.Sprintf("%.1f", r.Longest.Seconds())
	if r.TimedOut || r.Longest > waitLimit {
		text = fmt.Sprintf("over %.0f", waitLimit.Seconds())
	}
	if len(r.Errors) > 0 {
		text += fmt.Sprintf(", errors: %d", len(r.Errors))
	}
	if r.Repeats > 0 {
		text += fmt.Sprintf(", repeats: %d", r.Repeats)
	}
	return text
}

func startTrivium(b *testing.B) *failingCluster {
	cluster := harness.StartCluster(b, harness.ClusterConfig{Nodes: 3, Network: true})
	c := &failingCluster{network: cluster.Net}
	for _, n := range cluster.Nodes {
		c.nodes = append(c.nodes, n)
		c.addresses = append(c.addresses, n.Addresses)
	}
	c.prepare = func(b *testing.B, controller bool) (victim int) {
		leader := cluster.Nodes[1]
		if controller {
			leader = cluster.Nodes[2]
		}
		harness.Must(b, cluster.WaitHealthy(recoveryLimit))
		<-time.After(3 * time.Second) // the nodes judge their links by the heartbeats of this period
		harness.Must(b, cluster.Nodes[2].Lead())
		harness.Must(b, leader.LeadGroup(harness.CatalogGroup))
		return 2
	}
	return c
}

func startRabbitMQ(b *testing.B) *failingCluster {
	cluster := harness.StartRabbitMQCluster(b, harness.RabbitMQConfig{Prefix: *rabbitMQ, Nodes: 3, Network: true, MQTT: true})
	c := &failingCluster{network: cluster.Net, rabbitMQ: true}
	for _, n := range cluster.Nodes {
		c.nodes = append(c.nodes, n)
		c.addresses = append(c.addresses, n.Addresses)
	}
	c.prepare = func(b *testing.B, controller bool) (victim int) {
		leader := -1
		wait.AtLeast(wait.Within(b, recoveryLimit), "RabbitMQ has three nodes and a leader", 0, func() int {
			leader = cluster.MetadataLeader()
			return leader
		})
		if controller {
			return leader
		}
		return (leader + 1) % 3
	}
	return c
}
