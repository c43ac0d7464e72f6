package bench

import (
	"slices"
	"sync"
	"testing"
	"time"

	mqtt "github.com/eclipse/paho.mqtt.golang"
	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/system/bench/results"
)

var persistent = amqp.Publishing{DeliveryMode: amqp.Persistent, Body: []byte("x")}

// syncClient has a channel to a node, and a quorum queue of its own.
type syncClient struct {
	b     *testing.B
	at    harness.Addresses
	ch    *amqp.Channel
	queue string
}

func newSyncClient(b *testing.B, at harness.Addresses) *syncClient {
	_, ch := at.DialAMQP(b)
	c := &syncClient{b: b, at: at, ch: ch}
	c.queue = c.declare()
	return c
}

// syncRows are the rows of BenchmarkSyncs. prepare returns the operation to time.
var syncRows = []struct {
	title   string
	prepare func(*syncClient) (operation func())
}{
	{"Confirm", (*syncClient).confirms},
	{"Confirm, beside 200 messages a second", (*syncClient).confirmsBesideLoad},
	{"Publish to delivery", (*syncClient).deliveries},
	{"MQTT connect", func(c *syncClient) func() { return c.connectMQTT }},
	{"Bind", func(c *syncClient) func() { return c.bind }},
	{"Declare an exclusive queue", func(c *syncClient) func() { return c.declareExclusive }},
	{"Declare a durable queue", func(c *syncClient) func() { return func() { c.declare() } }},
}

// BenchmarkSyncs measures how many syncs an operation waits for on three nodes, one after the other. The figure is
// the lower quartile of its times, divided by -sync-delay, which must be far above the operation's other costs.
func BenchmarkSyncs(b *testing.B) {
	const repetitions = 7
	if *syncDelay == 0 {
		b.Fatal("needs -sync-delay")
	}

	clusters := startClusters(b)
	for _, row := range syncRows {
		if !selected(b, row.title) {
			continue
		}

		alternate(len(clusters), func(i int) {
			at := clusters[i].node(0).Addresses
			isolate(b, row.title+", "+clusters[i].name, func(b *testing.B) {
				operation := row.prepare(newSyncClient(b, at))
				var times []time.Duration
				for range repetitions {
					<-time.After(4 * *syncDelay) // the syncs that follow the last answer end
					begin := time.Now()
					operation()
					times = append(times, time.Since(begin))
				}

				slices.Sort(times)
				record(b, row.title, clusters[i].name, results.Figures{
					results.Syncs: times[repetitions/4].Seconds() / syncDelay.Seconds(),
				})
			})
		})
	}
}

func (c *syncClient) declare() (queue string) {
	queue = harness.Name("queue")
	_, err := c.ch.QueueDeclare(queue, true, false, false, false, amqp.Table{"x-queue-type": "quorum"})
	harness.Must(c.b, err)
	return queue
}

func (c *syncClient) declareExclusive() {
	_, err := c.ch.QueueDeclare("", false, false, true, false, nil)
	harness.Must(c.b, err)
}

func (c *syncClient) bind() {
	harness.Must(c.b, c.ch.QueueBind(c.queue, harness.Name("key"), "amq.direct", false, nil))
}

// connectMQTT begins a persistent session.
func (c *syncClient) connectMQTT() {
	c.at.DialMQTT(c.b, harness.Name("device"), func(o *mqtt.ClientOptions) {
		o.SetCleanSession(false).SetUsername("guest").SetPassword("guest")
	})
}

func (c *syncClient) confirms() func() {
	harness.Must(c.b, c.ch.Confirm(false))
	return func() { harness.PublishConfirmed(c.b, c.ch, "", c.queue, persistent) }
}

func (c *syncClient) confirmsBesideLoad() func() {
	other := newSyncClient(c.b, c.at)
	var load sync.WaitGroup
	c.b.Cleanup(load.Wait)
	load.Go(func() {
		tick := time.NewTicker(5 * time.Millisecond)
		defer tick.Stop()
		for ; c.b.Context().Err() == nil; <-tick.C {
			if err := other.ch.Publish("", other.queue, false, false, persistent); err != nil {
				c.b.Error(err)
				return
			}
		}
	})
	return c.confirms()
}

func (c *syncClient) deliveries() func() {
	harness.Must(c.b, c.ch.Qos(10, 0, false))
	from, err := c.ch.Consume(c.queue, "", false, false, false, false, nil)
	harness.Must(c.b, err)
	return func() {
		harness.Must(c.b, c.ch.Publish("", c.queue, false, false, persistent))
		harness.Must(c.b, harness.Receive(c.b, from).Ack(false))
	}
}
