package outage

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"

	mqtt "github.com/eclipse/paho.mqtt.golang"
	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trivium-mq/trivium/integration/failures/cluster/clustertest"
	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

const (
	// A round sends batch messages of messageBytes for each kind of traffic.
	batch        = 16
	messageBytes = 128 << 10
)

// traffic is the clients of an ordinary installation. All queues and topics keep 1 MiB.
type traffic struct {
	t      *testing.T
	nodes  []*harness.Node
	rounds int

	channel *amqp.Channel
	jobs    <-chan amqp.Delivery
	dead    <-chan amqp.Delivery
	stuck   amqp.Delivery // the first job, which stays unacknowledged

	device   mqtt.Client
	producer *kgo.Client // transactional
}

func startTraffic(t *testing.T, nodes []*harness.Node) *traffic {
	c := &traffic{t: t, nodes: nodes}
	c.startAMQP()
	c.startMQTT()
	c.startKafka()
	return c
}

func (c *traffic) startAMQP() {
	c.channel = clustertest.DialLongHeartbeat(c.t, c.nodes[0]).Channel
	harness.Must(c.t, c.channel.Confirm(false))
	c.dead = c.consume("dead", amqp.Table{})
	c.jobs = c.consume("jobs", amqp.Table{"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "dead"})

	c.publish([]byte("stuck"), nil)
	c.stuck = harness.Receive(c.t, c.jobs)
	c.publish([]byte("tomorrow"), dueIn(24*time.Hour))
}

func (c *traffic) consume(queue string, arguments amqp.Table) <-chan amqp.Delivery {
	arguments["x-queue-type"] = "quorum"
	arguments["x-retention-bytes"] = mib
	_, err := c.channel.QueueDeclare(queue, true, false, false, false, arguments)
	harness.Must(c.t, err)

	deliveries, err := c.channel.Consume(queue, "", false, false, false, false, nil)
	harness.Must(c.t, err)
	return deliveries
}

func (c *traffic) publish(body []byte, headers amqp.Table) {
	harness.Must(c.t, c.channel.Publish("", "jobs", false, false, amqp.Publishing{Body: body, Headers: headers}))
}

func dueIn(delay time.Duration) amqp.Table {
	return amqp.Table{"x-opt-delivery-time": time.Now().Add(delay).UnixMilli()}
}

// startMQTT leaves two sessions offline. One gets a single message, and the other more than its backlog may hold.
func (c *traffic) startMQTT() {
	for _, name := range []string{"quiet", "busy"} {
		session := c.connect(name, nil)
		clustertest.Done(c.t, session.Subscribe(name+"/#", 1, nil))
		session.Disconnect(1000)
	}

	c.device = c.connect("device", nil)
	clustertest.Done(c.t, c.device.Publish("quiet/0", 1, false, "early"))
}

func (c *traffic) connect(id string, handler mqtt.MessageHandler) mqtt.Client {
	client := mqtt.NewClient(clustertest.Options311(c.nodes[0], id).SetDefaultPublishHandler(handler))
	clustertest.Done(c.t, client.Connect())
	c.t.Cleanup(func() { client.Disconnect(0) })
	return client
}

func (c *traffic) startKafka() {
	c.producer = c.dialKafka(kgo.TransactionalID("billing"), kgo.ProducerBatchCompression(kgo.NoCompression()))
	for topic, settings := range map[string]map[string]*string{
		"compacted": {"cleanup.policy": new("compact")},
		"events":    {"retention.bytes": new(strconv.Itoa(mib))},
	} {
		_, err := kadm.NewClient(c.producer).CreateTopic(c.t.Context(), 1, -1, settings, topic)
		harness.Must(c.t, err)
	}
}

func (c *traffic) dialKafka(options ...kgo.Opt) *kgo.Client {
	client, err := clustertest.KafkaClient(c.nodes, options...)
	harness.Must(c.t, err)
	c.t.Cleanup(client.Close)
	return client
}

// label is how the messages of the current round begin.
func (c *traffic) label() string { return fmt.Sprintf("round %4d", c.rounds) }

func (c *traffic) body() []byte {
	body := harness.Incompressible(messageBytes)
	copy(body, c.label())
	return body
}

// round sends one batch of each kind of traffic, and waits until it has been handled.
func (c *traffic) round() {
	c.rounds++

	var published []mqtt.Token
	for i := range batch {
		c.publish(c.body(), nil)
		c.publish(c.body(), dueIn(time.Second))
		published = append(published, c.device.Publish(fmt.Sprint("busy/", i%4), 1, i%2 == 0, c.body()))
	}
	c.transact(kgo.TryAbort)
	c.transact(kgo.TryCommit)

	for range batch {
		harness.Must(c.t, harness.Receive(c.t, c.jobs).Ack(false))
		harness.Must(c.t, harness.Receive(c.t, c.jobs).Reject(false))
	}
	for _, token := range published {
		clustertest.Done(c.t, token)
		harness.Must(c.t, harness.Receive(c.t, c.dead).Ack(false))
	}
}

func (c *traffic) transact(end kgo.TransactionEndTry) {
	var records []*kgo.Record
	for i := range batch / 2 {
		records = append(records,
			&kgo.Record{Topic: "compacted", Key: []byte{byte(i)}, Value: c.body()},
			&kgo.Record{Topic: "events", Value: c.body()})
	}

	ctx, cancel := context.WithTimeout(c.t.Context(), patience)
	defer cancel()

	harness.Must(c.t, c.producer.BeginTransaction())
	harness.Must(c.t, c.producer.ProduceSync(ctx, records...).FirstErr())
	harness.Must(c.t, c.producer.EndTransaction(ctx, end))
}

// wantKept checks the messages that no retention or compaction may have removed.
func (c *traffic) wantKept() {
	harness.Must(c.t, c.stuck.Reject(true))
	c.wantBody("the stuck job", harness.Receive(c.t, c.jobs).Body, "stuck")
	wait.Contains(c.t, "the scheduled job", `"messages_delayed":1,`, func() string {
		return c.nodes[0].API().Must(c.t, "GET", "vhosts/%2F", nil)
	})

	payloads := make(chan []byte, batch)
	quiet := c.connect("quiet", func(_ mqtt.Client, m mqtt.Message) { payloads <- m.Payload() })
	c.wantBody("the message of the offline session", harness.Receive(c.t, payloads), "early")
	clustertest.Done(c.t, quiet.Subscribe("busy/0", 1, nil))
	c.wantBody("the retained message", harness.Receive(c.t, payloads), c.label())

	c.wantLatestValues()
}

func (c *traffic) wantBody(what string, body []byte, prefix string) {
	if !strings.HasPrefix(string(body), prefix) {
		c.t.Errorf("%s: got %.20q, want %q", what, body, prefix)
	}
}

// wantLatestValues reads the compacted topic until each key has had its value from the last round.
func (c *traffic) wantLatestValues() {
	ctx, cancel := context.WithTimeout(c.t.Context(), patience)
	defer cancel()

	reader := c.dialKafka(kgo.ConsumeTopics("compacted"), kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	latest := map[string]bool{}
	for len(latest) < batch/2 {
		if ctx.Err() != nil {
			c.t.Fatalf("keys of the compacted topic with their latest value: got %d, want %d", len(latest), batch/2)
		}
		reader.PollFetches(ctx).EachRecord(func(r *kgo.Record) {
			if strings.HasPrefix(string(r.Value), c.label()) {
				latest[string(r.Key)] = true
			}
		})
	}
}
