package mixed

import (
	"cmp"
	"fmt"
	"net"
	"slices"
	"testing"

	"github.com/eclipse/paho.golang/paho"
	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
)

// Every source sends one message to amq.topic. Its body is the name of the source, its routing key
// is in.NAME.dev7, its record key is recordKey, and it has a short x-delay.
const (
	recordKey       = "customer-42"
	topicPartitions = 6
)

// publishSource is one way in which a message reaches amq.topic.
type publishSource struct {
	name         string
	user, client string // the publisher that binding options see
	// stored is set if the message has been through amq.topic before, and has an identity from there.
	stored bool
	send   func(s sender)
}

// sender sends the message of one source.
type sender struct {
	t         *testing.T
	at        harness.Addresses
	ch        *amqp.Channel
	name, key string
}

func (s sender) amqp(exchange, key string) {
	harness.PublishConfirmed(s.t, s.ch, exchange, key, amqp.Publishing{
		Body:    []byte(s.name),
		Headers: amqp.Table{"x-kafka-key": recordKey, "x-delay": int32(10)},
	})
}

var userProperties = paho.UserProperties{{Key: "x-kafka-key", Value: recordKey}, {Key: "x-delay", Value: "10"}}

func (s sender) mqtt(topic string, qos byte) {
	connectAs(s.t, s.at, "guest", s.name).publish(&paho.Publish{
		Topic:      topic,
		QoS:        qos,
		Payload:    []byte(s.name),
		Properties: &paho.PublishProperties{User: userProperties},
	}, 0)
}

func (s sender) topic() string { return "in/" + s.name + "/dev7" }

// expiring declares a queue whose messages become dead letters at once.
func (s sender) expiring(exchange string) {
	_, err := s.ch.QueueDeclare(s.name, true, false, false, false, amqp.Table{
		"x-message-ttl":             int32(0),
		"x-dead-letter-exchange":    exchange,
		"x-dead-letter-routing-key": s.key,
	})
	harness.Must(s.t, err)
}

func (s sender) route(definition map[string]any) {
	s.at.API().Must(s.t, "PUT", "topics/%2F/"+s.name, nil)
	definition["topic"] = s.name
	s.at.API().Must(s.t, "PUT", "routes/%2F/"+s.name, definition)
	r := &kgo.Record{
		Topic:   s.name,
		Key:     []byte(recordKey),
		Value:   []byte(s.name),
		Headers: []kgo.RecordHeader{{Key: "x-delay", Value: []byte("10")}},
	}
	harness.Must(s.t, s.at.DialKafka(s.t).ProduceSync(within(s.t), r).FirstErr())
}

func (s sender) shovel(value map[string]any) {
	harness.Declare(s.t, s.ch, s.name)
	s.amqp("", s.name)
	value["src-uri"] = "amqp://"
	value["src-queue"] = s.name
	s.at.API().Must(s.t, "PUT", "parameters/shovel/%2F/"+s.name, map[string]any{"value": value})
}

var publishSources = []publishSource{
	{name: "amqp", user: "guest", send: func(s sender) { s.amqp("amq.topic", s.key) }},
	{
		name: "amqp-transaction",
		user: "guest",
		send: func(s sender) {
			_, ch := s.at.DialAMQP(s.t)
			harness.Must(s.t, ch.Tx())
			harness.Must(s.t, ch.Publish("amq.topic", s.key, false, false, amqp.Publishing{
				Body:    []byte(s.name),
				Headers: amqp.Table{"x-kafka-key": recordKey, "x-delay": int32(10)},
			}))
			harness.Must(s.t, ch.TxCommit())
		},
	},
	{name: "qos1", user: "guest", client: "qos1", send: func(s sender) { s.mqtt(s.topic(), 1) }},
	{name: "qos2", user: "guest", client: "qos2", send: func(s sender) { s.mqtt(s.topic(), 2) }},
	{
		name:   "will",
		user:   "guest",
		client: "will",
		send: func(s sender) {
			conn, err := net.Dial("tcp", s.at.MQTT)
			harness.Must(s.t, err)
			defer conn.Close()
			_, err = paho.NewClient(paho.ClientConfig{Conn: conn}).Connect(within(s.t), &paho.Connect{
				ClientID:     s.name,
				CleanStart:   true,
				UsernameFlag: true,
				Username:     "guest",
				PasswordFlag: true,
				Password: []byte(
					"guest"),
				WillMessage: &paho.WillMessage{
					Topic:   s.topic(),
					QoS:     1,
					Payload: []byte(s.name),
				},
				WillProperties: &paho.WillProperties{User: userProperties},
			})
			harness.Must(s.t, err)
		},
	},
	{
		name: "http",
		user: "guest",
		send: func(s sender) {
			s.at.API().Must(s.t, "POST", "exchanges/%2F/amq.topic/publish", map[string]any{
				"routing_key":      s.key,
				"payload":          s.name,
				"payload_encoding": "string",
				"properties":       map[string]any{"headers": map[string]any{"x-kafka-key": recordKey, "x-delay": 10}},
			})
		},
	},
	{
		name: "route-to-exchange",
		user: "guest",
		send: func(s sender) {
			s.route(map[string]any{"exchange": "amq.topic", "template": s.key})
		},
	},
	{name: "route-to-mqtt", user: "guest", send: func(s sender) { s.route(map[string]any{"template": s.topic()}) }},
	{
		name: "shovel-to-exchange",
		user: "guest",
		send: func(s sender) {
			s.shovel(map[string]any{"dest-uri": "amqp://", "dest-exchange": "amq.topic", "dest-exchange-key": s.key})
		},
	},
	{
		name: "shovel-to-mqtt",
		user: "guest",
		send: func(s sender) {
			s.shovel(map[string]any{"dest-uri": "mqtt://", "dest-topic": s.topic()})
		},
	},
	{name: "delayed", user: "guest", send: func(s sender) { s.amqp("before", s.key) }},
	{
		name: "dead-letter",
		send: func(s sender) {
			s.expiring("amq.topic")
			s.amqp("", s.name)
		},
	},
	{
		name: "delayed-dead-letter",
		send: func(s sender) {
			s.expiring("before")
			s.amqp("", s.name)
		},
	},
	{
		name:   "identified-dead-letter",
		user:   "guest",
		client: "identified-dead-letter",
		stored: true,
		send: func(s sender) {
			s.expiring("before")
			harness.Must(s.t, s.ch.QueueBind(s.name, "first", "amq.topic", false, amqp.Table{"x-publisher-identity": true}))
			s.mqtt("first", 1)
		},
	},
}

// bindingOption is the arguments of a binding, and the record key that they give a source's message.
type bindingOption struct {
	name      string
	arguments amqp.Table
	key       func(s *publishSource) string // "" leaves the key unchanged
}

func unchangedKey(*publishSource) string { return "" }

var bindingOptions = []bindingOption{
	{"plain", nil, unchangedKey},
	{"level", amqp.Table{"x-partition-key": "level:3"}, func(*publishSource) string { return "dev7" }},
	{"user", amqp.Table{"x-partition-key": "user"}, func(s *publishSource) string { return s.user }},
	{"client", amqp.Table{"x-partition-key": "client-id"}, func(s *publishSource) string { return s.client }},
	{"identity", amqp.Table{"x-publisher-identity": true}, unchangedKey},
}

// identity returns the user and client ID in the headers of a source's message.
func (o *bindingOption) identity(s *publishSource) string {
	if s.stored || o.arguments["x-publisher-identity"] == true {
		return s.user + "/" + s.client
	}
	return "/"
}

func partitionOf(key string, partitions int) int {
	return kgo.StickyKeyPartitioner(nil).ForTopic("").Partition(&kgo.Record{Key: []byte(key)}, partitions)
}

// publishTarget describes what one target has received, and what it should have from a source.
type publishTarget struct {
	name string
	read func(t *testing.T, n int) []string
	want func(s *publishSource) []string
}

// storedTarget is a durable queue or a topic, which is read as a Kafka topic.
func storedTarget(at harness.Addresses, name string, partitions int, o *bindingOption) publishTarget {
	const format = "%s: key %s, partition %d, publisher %s"
	return publishTarget{
		name: name,
		read: func(t *testing.T, n int) (got []string) {
			for _, r := range readTopic(t, at, name, n) {
				got = append(got, fmt.Sprintf(format, r.Value, r.Key, r.Partition,
					headerValues(r, "mq.publisher.user")+"/"+headerValues(r, "mq.publisher.client-id")))
			}
			return got
		},
		want: func(s *publishSource) []string {
			key := cmp.Or(o.key(s), recordKey)
			return []string{fmt.Sprintf(format, s.name, key, partitionOf(key, partitions), o.identity(s))}
		},
	}
}

// exclusiveTarget is a queue of the in-memory group.
func exclusiveTarget(t *testing.T, ch *amqp.Channel, name string, o *bindingOption) publishTarget {
	_, err := ch.QueueDeclare(name, false, false, true, false, nil)
	harness.Must(t, err)
	deliveries := consumeAll(t, ch, name)
	return publishTarget{
		name: name,
		read: func(t *testing.T, n int) (got []string) {
			for range n {
				d := harness.Receive(t, deliveries)
				user, _ := d.Headers["mq.publisher.user"].(string)
				client, _ := d.Headers["mq.publisher.client-id"].(string)
				got = append(got, fmt.Sprintf("%s: publisher %s/%s", d.Body, user, client))
			}
			return got
		},
		want: func(s *publishSource) []string { return []string{s.name + ": publisher " + o.identity(s)} },
	}
}

// subscriberTargets subscribes in each of the ways that MQTT has.
func subscriberTargets(t *testing.T, at harness.Addresses, filter string) (list []publishTarget) {
	for name, next := range map[string]valueReader{
		"non-durable subscription": mqttValues(t, at, true, filter),
		"persistent session":       mqttValues(t, at, false, filter),
		"shared subscription":      mqttValues(t, at, false, "$share/g/"+filter),
	} {
		list = append(list, publishTarget{
			name: name,
			read: func(_ *testing.T, n int) (got []string) {
				for range n {
					got = append(got, next())
				}
				return got
			},
			want: func(s *publishSource) []string { return []string{s.name} },
		})
	}
	return list
}

func checkTargets(t *testing.T, sources []publishSource, targets []publishTarget) {
	for _, target := range targets {
		var want []string
		for i := range sources {
			want = append(want, target.want(&sources[i])...)
		}
		got := target.read(t, len(want))
		slices.Sort(got)
		slices.Sort(want)

		if !slices.Equal(got, want) {
			t.Errorf("%s has\n%q, want\n%q", target.name, got, want)
		}
	}
}

func testEverySourceReachesEveryTarget(t *testing.T, consumers, producers harness.Addresses) {
	api := consumers.API()
	ch := channelAs(t, consumers, "guest")
	createTopic := func(name string) {
		api.Must(t, "PUT", "topics/%2F/"+name, map[string]any{"partitions": topicPartitions})
	}
	targets := subscriberTargets(t, consumers, "in/#")
	for i := range bindingOptions {
		o := &bindingOptions[i]
		createTopic("topic-" + o.name)
		harness.Declare(t, ch, "queue-"+o.name)
		_, err := ch.QueueDeclare("stream-"+o.name, true, false, false, false, amqp.Table{"x-queue-type": "stream"})
		harness.Must(t, err)

		for _, target := range []publishTarget{
			storedTarget(consumers, "topic-"+o.name, topicPartitions, o), storedTarget(consumers, "queue-"+o.name, 1, o),
			storedTarget(consumers, "stream-"+o.name, 1, o), exclusiveTarget(t, ch, "exclusive-"+o.name, o),
		} {
			harness.Must(t, ch.QueueBind(target.name, "in.#", "amq.topic", false, o.arguments))
			targets = append(targets, target)
		}
	}

	// One delayed exchange leads to amq.topic, and one follows it.
	for _, name := range []string{"before", "after"} {
		harness.Must(t, ch.ExchangeDeclare(name, "x-delayed-message", true, false, false, false,
			amqp.Table{"x-delayed-type": "fanout"}))
	}

	harness.Must(t, ch.ExchangeBind("amq.topic", "", "before", false, nil))
	harness.Must(t, ch.ExchangeBind("after", "in.#", "amq.topic", false, nil))
	createTopic("topic-after")
	harness.Must(t, ch.QueueBind("topic-after", "", "after", false, nil))
	targets = append(targets, storedTarget(consumers, "topic-after", topicPartitions, &bindingOptions[0]))

	harness.Must(t, ch.ExchangeDeclare("logged", "fanout", true, false, false, false, nil))
	harness.Must(t, ch.ExchangeBind("logged", "in.#", "amq.topic", false, nil))
	api.Must(t, "PUT", "exchanges/%2F/logged/log", map[string]any{"topic": "log", "partitions": topicPartitions})
	targets = append(targets, storedTarget(consumers, "log", topicPartitions, &bindingOptions[0]))

	out := channelAs(t, producers, "guest")
	for _, s := range publishSources {
		s.send(sender{t: t, at: producers, ch: out, name: s.name, key: "in." + s.name + ".dev7"})
	}
	checkTargets(t, publishSources, targets)
}

// A Kafka batch passes no exchange. It stays in the producer's partition, and reaches the subscribers to the topic's name.
func testBatchesReachEveryTarget(t *testing.T, consumers, producers harness.Addresses) {
	consumers.API().Must(t, "PUT", "topics/%2F/batches", map[string]any{"partitions": topicPartitions})
	targets := append(subscriberTargets(t, consumers, "batches"),
		storedTarget(consumers, "batches", topicPartitions, &bindingOptions[0]))
	sources := []publishSource{{name: "batch"}, {name: "transaction"}}
	record := func(s publishSource) *kgo.Record {
		return &kgo.Record{Topic: "batches", Key: []byte(recordKey), Value: []byte(s.name)}
	}
	harness.Must(t, producers.DialKafka(t).ProduceSync(within(t), record(sources[0])).FirstErr())
	k := producers.DialKafka(t, kgo.TransactionalID("batches"))
	harness.Must(t, k.BeginTransaction())
	harness.Must(t, k.ProduceSync(within(t), record(sources[1])).FirstErr())
	harness.Must(t, k.EndTransaction(within(t), kgo.TryCommit))
	checkTargets(t, sources, targets)
}

func TestEverySourceReachesEveryTargetOnOneNode(t *testing.T) {
	t.Parallel()
	at := harness.Start(t).Addresses
	testEverySourceReachesEveryTarget(t, at, at)
	testBatchesReachEveryTarget(t, at, at)
}

func TestEverySourceReachesEveryTargetOnThreeNodes(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	c := harness.StartCluster(t, harness.ClusterConfig{Nodes: 3, Guest: true})
	harness.Must(t, c.WaitHealthy(harness.Timeout))
	testEverySourceReachesEveryTarget(t, c.Nodes[1].Addresses, c.Nodes[2].Addresses)
	testBatchesReachEveryTarget(t, c.Nodes[1].Addresses, c.Nodes[2].Addresses)
}
