package bench

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	mqtt "github.com/eclipse/paho.mqtt.golang"
	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/harness"
)

const (
	// failureLead is the time from a failure to the operations, and operationLimit how long they
	// may take.
	failureLead    = 300 * time.Millisecond
	operationLimit = 15 * time.Second
	recoveryLimit  = 3 * time.Minute
)

// failingNode is a node of either broker.
type failingNode interface {
	Kill()
	Run() error
	Pause() error
	Continue() error
}

// failingCluster is three nodes of either broker. Node i is host i+1 of the network.
type failingCluster struct {
	nodes     []failingNode
	addresses []harness.Addresses
	network   *harness.Network
	// prepare waits until the cluster is whole. It returns the node of the clients, which leads the
	// data that they use, and the node to fail, which leads the metadata if controller is set.
	prepare func(controller bool) (client, victim int)
}

// failure is a column of the table.
type failure struct {
	name       string
	controller bool
	// start returns the function that undoes the failure.
	start func(b *testing.B, c *failingCluster, client, victim int) (undo func() error)
}

var failures = []failure{
	{"kill -9", false, kill}, {"SIGSTOP", false, suspend}, {"Link cut", false, cut},
	{"kill -9, controller", true, kill}, {"SIGSTOP, controller", true, suspend}, {"Link to controller cut", true, cut},
}

func kill(_ *testing.B, c *failingCluster, _, victim int) func() error {
	c.nodes[victim].Kill()
	return c.nodes[victim].Run
}

func suspend(b *testing.B, c *failingCluster, _, victim int) func() error {
	harness.Must(b, c.nodes[victim].Pause())
	return c.nodes[victim].Continue
}

func cut(_ *testing.B, c *failingCluster, client, victim int) func() error {
	c.network.Both(client+1, victim+1, harness.Link{Cut: true})
	return func() error {
		c.network.Heal()
		return nil
	}
}

// operations are the rows of the table. Each prepares its clients and returns the timed part.
var operations = []struct {
	name    string
	prepare func(*trial) func() error
}{
	{"Declare", (*trial).declare},
	{"Bind", (*trial).bind},
	{"MQTT subscribe", (*trial).subscribe},
	{"Direct reply-to", (*trial).directReply},
	{"Redeclare", (*trial).redeclare},
	{"Publish that also matches the other node's exclusive queue", (*trial).publish},
}

// BenchmarkFailedNode prints how long the clients of one node wait after another node, or the link
// to it, has failed. It measures RabbitMQ too if -rabbitmq is set, and needs root.
func BenchmarkFailedNode(b *testing.B) {
	var brokers []string
	cells := make(map[[2]string][]string) // by operation and failure, one for each broker
	run := func(broker string, start func(*testing.B) *failingCluster) {
		b.Run(broker, func(b *testing.B) {
			c := start(b)
			brokers = append(brokers, broker)
			for _, f := range failures {
				for i, result := range c.measure(b, f) {
					key := [2]string{operations[i].name, f.name}
					cells[key] = append(cells[key], result)
				}
			}
		})
	}
	run("Trivium", startTrivium)
	if *rabbitMQ != "" {
		run("RabbitMQ", startRabbitMQ)
	}
	columns := []string{"Seconds, " + strings.Join(brokers, " / ")}
	for _, f := range failures {
		columns = append(columns, f.name)
	}
	printHeader(columns...)
	for _, op := range operations {
		row := []string{op.name}
		for _, f := range failures {
			row = append(row, strings.Join(cells[[2]string{op.name, f.name}], " / "))
		}
		printRow(row...)
	}
}

func startTrivium(b *testing.B) *failingCluster {
	cluster := harness.StartCluster(b, harness.ClusterConfig{Nodes: 3, DataGroups: 1, Network: true})
	c := &failingCluster{network: cluster.Net}
	for _, n := range cluster.Nodes {
		c.nodes = append(c.nodes, n)
		c.addresses = append(c.addresses, n.Addresses)
	}
	c.prepare = func(controller bool) (client, victim int) {
		leader := cluster.Nodes[1]
		if controller {
			leader = cluster.Nodes[2]
		}
		harness.Must(b, cluster.WaitHealthy(recoveryLimit))
		<-time.After(3 * time.Second) // the nodes judge their links by the heartbeats of this period
		harness.Must(b, cluster.Nodes[0].LeadGroup(harness.HomeGroup))
		harness.Must(b, leader.LeadGroup(harness.CatalogGroup))
		return 0, 2
	}
	return c
}

func startRabbitMQ(b *testing.B) *failingCluster {
	cluster := harness.StartRabbitMQCluster(b, harness.RabbitMQConfig{Prefix: *rabbitMQ, Nodes: 3, Network: true, MQTT: true})
	c := &failingCluster{network: cluster.Net}
	for _, n := range cluster.Nodes {
		c.nodes = append(c.nodes, n)
		c.addresses = append(c.addresses, n.Addresses)
	}
	c.prepare = func(controller bool) (client, victim int) {
		leader := -1
		harness.Wait(b, recoveryLimit, "RabbitMQ has three nodes and a leader", func() bool {
			leader = cluster.MetadataLeader()
			return leader >= 0
		})
		if controller {
			return (leader + 1) % 3, leader
		}
		return (leader + 1) % 3, (leader + 2) % 3
	}
	return c
}

// measure runs all operations at once during a failure, and returns their results.
func (c *failingCluster) measure(b *testing.B, f failure) []string {
	client, victim := c.prepare(f.controller)
	t := &trial{b: b, at: c.addresses[client], other: c.addresses[victim]}
	var timed []func() error
	for _, op := range operations {
		timed = append(timed, op.prepare(t))
	}
	undo := f.start(b, c, client, victim)
	<-time.After(failureLead)
	results := make([]string, len(timed))
	var wg sync.WaitGroup
	for i, do := range timed {
		wg.Go(func() { results[i] = timeOperation(do) })
	}
	wg.Wait()
	for _, socket := range t.sockets {
		_ = socket.Close()
	}
	harness.Must(b, undo())
	return results
}

var errNack = errors.New("nack")

func timeOperation(do func() error) string {
	begun, done := time.Now(), make(chan error, 1)
	go func() { done <- do() }()
	select {
	case err := <-done:
		took := fmt.Sprintf("%.2f", time.Since(begun).Seconds())
		switch {
		case err == errNack:
			return "nack after " + took
		case err != nil:
			return "error after " + took
		}
		return took
	case <-time.After(operationLimit):
		return fmt.Sprintf("over %.0f", operationLimit.Seconds())
	}
}

// trial holds the clients of one failure. Each operation has its own connection.
type trial struct {
	b         *testing.B
	at, other harness.Addresses // the clients' node, and the one that fails
	sockets   []io.Closer
}

func (t *trial) channel(at harness.Addresses) *amqp.Channel {
	socket, err := net.Dial("tcp", at.AMQP)
	harness.Must(t.b, err)
	t.sockets = append(t.sockets, socket)
	login := &amqp.PlainAuth{Username: harness.ClusterUser, Password: harness.ClusterPassword}
	conn, err := amqp.Open(socket, amqp.Config{SASL: []amqp.Authentication{login}, Vhost: "/", Locale: "en_US"})
	harness.Must(t.b, err)
	ch, err := conn.Channel()
	harness.Must(t.b, err)
	return ch
}

func declareQuorum(ch *amqp.Channel, name string) error {
	_, err := ch.QueueDeclare(name, true, false, false, false, amqp.Table{"x-queue-type": "quorum"})
	return err
}

// queue returns a channel and a new replicated queue.
func (t *trial) queue() (*amqp.Channel, string) {
	ch, name := t.channel(t.at), harness.Name("queue")
	harness.Must(t.b, declareQuorum(ch, name))
	return ch, name
}

func (t *trial) declare() func() error {
	ch := t.channel(t.at)
	return func() error { return declareQuorum(ch, harness.Name("queue")) }
}

func (t *trial) bind() func() error {
	ch, name := t.queue()
	return func() error { return ch.QueueBind(name, name, "amq.direct", false, nil) }
}

func (t *trial) redeclare() func() error {
	ch, name := t.queue()
	return func() error { return declareQuorum(ch, name) }
}

func (t *trial) subscribe() func() error {
	topic := harness.Name("topic")
	c, socket, err := t.at.OpenMQTT(topic, func(o *mqtt.ClientOptions) { o.SetUsername(harness.ClusterUser).SetPassword(harness.ClusterPassword) })
	harness.Must(t.b, err)
	t.sockets = append(t.sockets, socket)
	return func() error {
		token := c.Subscribe(topic, 1, nil)
		token.Wait()
		if token.(*mqtt.SubscribeToken).Result()[topic] > 1 {
			return errors.New("subscription refused")
		}
		return token.Error()
	}
}

// directReply times the first request of a new caller.
func (t *trial) directReply() func() error {
	const replyTo = "amq.rabbitmq.reply-to"
	server, name := t.queue()
	requests, err := server.Consume(name, "", true, false, false, false, nil)
	harness.Must(t.b, err)
	go func() {
		for d := range requests {
			_ = server.Publish("", d.ReplyTo, false, false, amqp.Publishing{}) // the caller then times out
		}
	}()
	caller := t.channel(t.at)
	return func() error {
		replies, err := caller.Consume(replyTo, "", true, false, false, false, nil)
		if err := cmp.Or(err, caller.Publish("", name, false, false, amqp.Publishing{ReplyTo: replyTo})); err != nil {
			return err
		}
		if _, ok := <-replies; !ok {
			return amqp.ErrClosed
		}
		return nil
	}
}

func (t *trial) publish() func() error {
	ch, name := t.queue()
	harness.Must(t.b, ch.ExchangeDeclare(name, "fanout", true, false, false, false, nil))
	harness.Must(t.b, ch.QueueBind(name, "", name, false, nil))
	listener := t.channel(t.other)
	q, err := listener.QueueDeclare("", false, false, true, false, nil)
	harness.Must(t.b, err)
	harness.Must(t.b, listener.QueueBind(q.Name, "", name, false, nil))
	harness.Must(t.b, ch.Confirm(false))
	publish := func() error {
		confirm, err := ch.PublishWithDeferredConfirm(name, "", false, false, amqp.Publishing{DeliveryMode: amqp.Persistent})
		if err == nil && !confirm.Wait() {
			return errNack
		}
		return err
	}
	harness.Wait(t.b, recoveryLimit, "the exclusive queue gets a message", func() bool {
		harness.Must(t.b, publish())
		_, ok, err := listener.Get(q.Name, true)
		harness.Must(t.b, err)
		return ok
	})
	return publish
}
