package ledger

import (
	"fmt"
	"math"
	"slices"
	"strconv"
	"testing"
	"time"

	mqtt311 "github.com/eclipse/paho.mqtt.golang"
	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// Fill is what a Growth stores on its first node, besides a spread topic of 12 partitions.
type Fill struct {
	Queues, Sessions int
	Messages, Size   int // per queue, and bytes per message
}

// FullNode is the Fill of the long test and the benchmark.
var FullNode = Fill{Queues: 36, Sessions: 1500, Messages: 32, Size: 128 << 10}

// growthTimeout bounds each wait of a Growth.
const growthTimeout = 5 * time.Minute

// Growth is a cluster that starts as one node with queues, a spread topic and sessions, and changes its
// size while a ledger runs on that node. The tests and the benchmark of growth share it.
type Growth struct {
	Cluster *harness.Cluster
	Ledger  *Ledger

	t    testing.TB
	fill Fill
	f    *flow // only opens connections
}

// NodeLoad is what one node leads and stores.
type NodeLoad struct {
	Load        struct{ Queues, Partitions, Sessions float64 }
	StoredBytes float64 `json:"stored_bytes"`
	Slow        bool    `json:"disk_slow"` // it then leads nothing, as can happen on a busy machine
}

// StartGrowth starts and fills the first node.
func StartGrowth(t testing.TB, fill Fill) *Growth {
	c := harness.StartCluster(t, harness.ClusterConfig{Nodes: 1, Growing: true})
	first := c.Nodes[0]
	g := &Growth{Cluster: c, t: t, fill: fill, f: &flow{t: t, ctx: t.Context(), over: true}}
	ch := g.f.channel(first.Addresses)
	for i := range g.fill.Queues {
		harness.Must(t, declareQuorum(ch, growthQueue(i)))
	}
	g.Publish(first, g.fill.Messages)
	harness.Must(t, first.Put("/api/topics/%2F/clicks", `{"partitions": 12, "placement": "spread"}`))
	for i := range g.fill.Sessions {
		device, _ := g.connect(first, i)
		harness.Must(t, g.f.awaitToken(device.Subscribe(fmt.Sprint("devices/", i), 1, nil)))
		device.Disconnect(10)
	}
	g.Ledger = Start(t, Config{Nodes: []harness.Addresses{first.Addresses, first.Addresses}, Timeout: time.Minute})
	return g
}

func growthQueue(i int) string { return fmt.Sprint("filled-", i) }

func (g *Growth) connect(n *harness.Node, device int) (_ mqtt311.Client, resumed bool) {
	options := mqtt311.NewClientOptions().AddBroker("tcp://" + n.MQTT).
		SetClientID(fmt.Sprint("filled-", device)).SetCleanSession(false)
	client := mqtt311.NewClient(options.SetUsername(harness.ClusterUser).SetPassword(harness.ClusterPassword).
		SetAutoReconnect(false))
	token := client.Connect()
	harness.Must(g.t, g.f.awaitToken(token))
	return client, token.(*mqtt311.ConnectToken).SessionPresent()
}

// Publish sends count confirmed messages to each of the filled queues through a node.
func (g *Growth) Publish(n *harness.Node, count int) {
	ch := g.f.channel(n.Addresses)
	harness.Must(g.t, ch.Confirm(false))
	for i := range g.fill.Queues {
		for j := range count {
			message := amqp.Publishing{DeliveryMode: amqp.Persistent, MessageId: strconv.Itoa(j), Body: make([]byte, g.fill.Size)}
			harness.PublishConfirmed(g.t, ch, "", growthQueue(i), message)
		}
	}
}

// Resize adds nodes or removes the last ones.
func (g *Growth) Resize(size int) {
	c, first := g.Cluster, g.Cluster.Nodes[0]
	for len(c.Nodes) < size {
		c.Add()
	}
	for _, n := range slices.Backward(c.Nodes[size:]) {
		wait.For(wait.Within(g.t, growthTimeout), fmt.Sprintf("node %d is removed", n.ID), func() bool {
			_ = first.RemoveNode(n) // it fails while the move takes long, and after it
			s, err := first.Status()
			return err == nil && len(s.Nodes) < n.ID
		})
		n.Kill()
		n.Removed = true
	}
}

// AwaitRest waits until balancing has ended and every flow has made progress. It returns the loads.
func (g *Growth) AwaitRest() []NodeLoad {
	var status struct {
		Nodes     []NodeLoad
		Rebalance struct {
			Active  bool
			Waiting string
		}
	}
	resting := time.Now()
	wait.Above(wait.Within(g.t, growthTimeout), "the cluster is at rest", 2*time.Second, func() time.Duration {
		status.Nodes, status.Rebalance.Waiting = nil, "" // the response omits what is empty
		err := g.Cluster.Nodes[0].Get("/api/cluster", &status)
		slow := slices.ContainsFunc(status.Nodes, func(n NodeLoad) bool { return n.Slow })
		if err != nil || slow || status.Rebalance.Active || status.Rebalance.Waiting != "" {
			resting = time.Now()
		}
		return time.Since(resting) // the status is that of the balancer's last round
	})
	g.Ledger.AwaitProgress()
	return status.Nodes
}

// Check fails the test unless the filled queues have their first messages in order, and all sessions exist.
func (g *Growth) Check(n *harness.Node) {
	ch := g.f.channel(n.Addresses)
	for i := range g.fill.Queues {
		for j := range g.fill.Messages {
			d, ok, err := ch.Get(growthQueue(i), true)
			if err != nil || !ok || d.MessageId != strconv.Itoa(j) {
				g.t.Fatalf("message %d of queue %s: got %q, %v and error %v", j, growthQueue(i), d.MessageId, ok, err)
			}
		}
	}
	for i := range g.fill.Sessions {
		device, resumed := g.connect(n, i)
		device.Disconnect(10)
		if !resumed {
			g.t.Fatalf("the session of device %d is missing", i)
		}
	}
}

// LargestShares returns the busiest node's percentage of each kind of load, rounded up.
func LargestShares(nodes []NodeLoad) map[string]int {
	most, sum := map[string]float64{}, map[string]float64{}
	for _, n := range nodes {
		for kind, v := range map[string]float64{
			"queues":     n.Load.Queues,
			"partitions": n.Load.Partitions,
			"sessions":   n.Load.Sessions,
			"bytes":      n.StoredBytes,
		} {
			most[kind] = max(most[kind], v)
			sum[kind] += v
		}
	}
	shares := map[string]int{}
	for kind := range most {
		shares[kind] = int(math.Ceil(100 * most[kind] / sum[kind]))
	}
	return shares
}
