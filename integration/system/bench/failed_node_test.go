package bench

import (
	"slices"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/ledger"
	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/integration/system/bench/results"
)

const (
	pauseTime = 3 * time.Second
	// waitLimit is the longest wait that is measured.
	waitLimit     = results.WaitLimit * time.Second
	recoveryLimit = 3 * time.Minute
)

// failingNode is a node of either broker.
type failingNode interface {
	Kill()
	Terminate() (code int, err error)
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

// failure is what happens to the victim.
type failure struct {
	title      string
	controller bool
	lasting    bool // the victim does not return
	start      func(b *testing.B, c *failingCluster, victim int)
}

var failures = []failure{
	{title: "3 s pause of one node", controller: true, start: pauseOne},
	{title: "3 s pause of all", start: pauseAll},
	{title: "kill -9", controller: true, lasting: true, start: kill},
	{title: "SIGTERM", controller: true, lasting: true, start: terminate},
	{title: "Hang", lasting: true, start: suspend},
	{title: "Hang of the controller", controller: true, lasting: true, start: suspend},
	{title: "Cut off", lasting: true, start: cutOff},
	{title: "One link cut", controller: true, start: cutLink},
}

func pauseNodes(b *testing.B, nodes ...failingNode) {
	for _, n := range nodes {
		harness.Must(b, n.Pause())
	}
	<-time.After(pauseTime)
	for _, n := range nodes {
		harness.Must(b, n.Continue())
	}
}

func pauseOne(b *testing.B, c *failingCluster, victim int) { pauseNodes(b, c.nodes[victim]) }

func pauseAll(b *testing.B, c *failingCluster, _ int) { pauseNodes(b, c.nodes...) }

func kill(_ *testing.B, c *failingCluster, victim int) { c.nodes[victim].Kill() }

func terminate(b *testing.B, c *failingCluster, victim int) {
	_, err := c.nodes[victim].Terminate()
	harness.Must(b, err)
}

func suspend(b *testing.B, c *failingCluster, victim int) { harness.Must(b, c.nodes[victim].Pause()) }

// cutLink cuts the victim's link to one of the other nodes.
func cutLink(_ *testing.B, c *failingCluster, victim int) {
	c.network.Both(victim+1, (victim+1)%3+1, harness.Link{Cut: true})
}

func cutOff(b *testing.B, c *failingCluster, victim int) {
	c.network.Both(victim+1, (victim+2)%3+1, harness.Link{Cut: true})
	cutLink(b, c, victim)
}

// BenchmarkFailedNode runs a ledger on two nodes while the third fails, in Trivium and in RabbitMQ or the build that
// -baseline names. It records the longest wait, the errors and the repeats of each kind of client. Each run has a new
// cluster. It needs root.
func BenchmarkFailedNode(b *testing.B) {
	type broker struct {
		name  string
		start func(*testing.B) *failingCluster
	}

	brokers := []broker{
		{results.Trivium, func(b *testing.B) *failingCluster { return startTrivium(b, "") }},
		{results.RabbitMQ, startRabbitMQ},
	}

	if *baseline != "" {
		brokers[1] = broker{results.Baseline, func(b *testing.B) *failingCluster { return startTrivium(b, *baseline) }}
	}

	for _, f := range failures {
		if !selected(b, f.title) {
			continue
		}

		alternate(len(brokers), func(i int) {
			isolate(b, f.title+", "+brokers[i].name, func(b *testing.B) {
				for _, r := range brokers[i].start(b).measure(b, f) {
					record(b, f.title+": "+r.Kind, brokers[i].name, ledgerFigures(r))
				}
			})
		})
	}
}

// measure runs a ledger during a failure.
func (c *failingCluster) measure(b *testing.B, f failure) []ledger.Result {
	victim := c.prepare(b, f.controller)
	others := slices.Delete(slices.Clone(c.addresses), victim, victim+1)
	l := ledger.Start(b, ledger.Config{Nodes: others, Victim: &c.addresses[victim], RabbitMQ: c.rabbitMQ, Timeout: waitLimit})
	fail := func() { f.start(b, c, victim) }
	if f.lasting {
		l.Lose(fail)
	} else {
		fail()
	}

	<-time.After(pauseTime) // a broker may react late
	return l.Finish()
}

func ledgerFigures(r ledger.Result) results.Figures {
	longest := min(r.Longest, waitLimit)
	if r.TimedOut {
		longest = waitLimit
	}
	return results.Figures{
		results.LongestWait: longest.Seconds(),
		results.Errors:      float64(len(r.Errors)),
		results.Repeats:     float64(r.Repeats),
	}
}

func startTrivium(b *testing.B, binary string) *failingCluster {
	cluster := harness.StartCluster(b, harness.ClusterConfig{Nodes: 3, Network: true, Binary: binary})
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
