package mixed

import (
	"bytes"
	"fmt"
	"net"
	"slices"
	"strings"
	"testing"

	"github.com/eclipse/paho.golang/paho"
	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

// mqttUser is an MQTT 5 client with a persistent session.
type mqttUser struct {
	*paho.Client
	t   *testing.T
	got chan *paho.Publish
}

// connectAs connects as a user whose password is its name.
func connectAs(t *testing.T, at harness.Addresses, user, clientID string) *mqttUser {
	t.Helper()
	conn, err := net.Dial("tcp", at.MQTT)
	harness.Must(t, err)
	t.Cleanup(func() { conn.Close() })

	c := &mqttUser{t: t, got: make(chan *paho.Publish, 10)}
	c.Client = harness.NewAckingClient(paho.ClientConfig{Conn: conn}, c.got)
	_, err = c.Connect(within(t), &paho.Connect{
		ClientID:     clientID,
		CleanStart:   true,
		Properties:   &paho.ConnectProperties{SessionExpiryInterval: new(uint32(600))},
		UsernameFlag: true,
		Username:     user,
		PasswordFlag: true,
		Password:     []byte(user),
	})
	harness.Must(t, err)
	return c
}

func (c *mqttUser) subscribe(filter string, qos byte) {
	c.t.Helper()
	_, err := c.Subscribe(within(c.t), &paho.Subscribe{Subscriptions: []paho.SubscribeOptions{{Topic: filter, QoS: qos}}})
	harness.Must(c.t, err)
}

// publish publishes with at least QoS 1 and checks the reason code.
func (c *mqttUser) publish(p *paho.Publish, want byte) {
	c.t.Helper()
	p.QoS = max(p.QoS, 1)
	ack, err := c.Publish(within(c.t), p)
	if ack == nil || ack.ReasonCode != want {
		c.t.Fatalf("publish to %s: got %+v, %v, want reason code %#x", p.Topic, ack, err, want)
	}
}

func admin(t *testing.T, at harness.Addresses, args ...string) {
	t.Helper()
	harness.ExpectOutput(t, 0, append(args, "--url", "http://"+at.HTTP))
}

// addUser creates a user with a write pattern and one topic pattern for both directions.
func addUser(t *testing.T, at harness.Addresses, user, write, topics string) {
	t.Helper()
	admin(t, at, "user", "add", user, user)
	admin(t, at, "permission", "set", user, "^"+user, write, `^(amq\.topic$|`+user+")")
	admin(t, at, "topic-permission", "set", user, "amq.topic", topics, topics)
}

func channelAs(t *testing.T, at harness.Addresses, user string) *amqp.Channel {
	t.Helper()
	conn, err := amqp.Dial(fmt.Sprintf("amqp://%s:%[1]s@%s/", user, at.AMQP))
	harness.Must(t, err)
	t.Cleanup(func() { conn.Close() })
	ch, err := conn.Channel()
	harness.Must(t, err)
	harness.Must(t, ch.Confirm(false))
	return ch
}

func consumeAll(t *testing.T, ch *amqp.Channel, queue string) <-chan amqp.Delivery {
	t.Helper()
	deliveries, err := ch.Consume(queue, "", true, false, false, false, nil)
	harness.Must(t, err)
	return deliveries
}

// bridgeCases run with their MQTT clients on one node and the others on another.
var bridgeCases = map[string]func(t *testing.T, devices, backend harness.Addresses){
	"FilterBinding":        testFilterBinding,
	"FilterPermissions":    testFilterPermissions,
	"SeveralRoutingKeys":   testSeveralRoutingKeys,
	"ForbiddenTopicName":   testForbiddenTopicName,
	"RoutedIdentity":       testRoutedIdentity,
	"TopicHeader":          testTopicHeader,
	"PartitionKey":         testPartitionKey,
	"IdentityIsNotForged":  testIdentityIsNotForged,
	"MQTTCallsAMQP":        testMQTTCallsAMQP,
	"AMQPCallsMQTT":        testAMQPCallsMQTT,
	"AMQPReplyPermissions": testAMQPReplyPermissions,
	"MQTTReplyPermissions": testMQTTReplyPermissions,
}

func TestBridgeOnOneNode(t *testing.T) {
	t.Parallel()
	at := harness.Start(t).Addresses
	for name, run := range bridgeCases {
		t.Run(name, func(t *testing.T) { run(t, at, at) })
	}
}

func TestBridgeThroughFollowers(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, harness.ClusterConfig{Nodes: 3, Guest: true})
	leader, err := c.Leader(harness.Timeout)
	harness.Must(t, err)
	followers := slices.DeleteFunc(slices.Clone(c.Nodes), func(n *harness.Node) bool { return n == leader })
	for name, run := range bridgeCases {
		t.Run(name, func(t *testing.T) { run(t, followers[0].Addresses, followers[1].Addresses) })
	}
}

func testFilterBinding(t *testing.T, devices, backend harness.Addresses) {
	ch, device := channelAs(t, backend, "guest"), connectAs(t, devices, "guest", "edge")
	harness.Declare(t, ch, "spark", "spBv1.0/+/data/#")
	deliveries := consumeAll(t, ch, "spark")
	device.publish(&paho.Publish{Topic: "spBv1/0/g/data"}, 0x10)
	device.publish(&paho.Publish{Topic: "spBv1.0/g/data/1"}, 0)
	if d := harness.Receive(t, deliveries); d.RoutingKey != "spBv1.0.g.data.1" ||
		d.Headers["x-mqtt-topic"] != "spBv1.0/g/data/1" {
		t.Errorf("delivery has key %q and headers %v, want those of spBv1.0/g/data/1", d.RoutingKey, d.Headers)
	}

	device.subscribe("spBv1.0/g/cmd", 0) // transient
	device.subscribe("spBv1.0/+/cmd", 1) // durable
	harness.PublishConfirmed(t, ch, "amq.topic", "spBv1.0/g/cmd", amqp.Publishing{})
	for range 2 {
		if p := harness.Receive(t, device.got); p.Topic != "spBv1.0/g/cmd" {
			t.Errorf("topic = %q, want spBv1.0/g/cmd", p.Topic)
		}
	}

	harness.Must(t, ch.QueueUnbind("spark", "spBv1.0/+/data/#", "amq.topic", nil))
	device.publish(&paho.Publish{Topic: "spBv1.0/g/data/1"}, 0x10)
}

// The header x-mqtt-topic has the name that the routing key cannot show, never a device's claim.
func testTopicHeader(t *testing.T, devices, backend harness.Addresses) {
	ch, device := channelAs(t, backend, "guest"), connectAs(t, devices, "guest", "header")
	harness.Declare(t, ch, "header", "header/#")
	deliveries := consumeAll(t, ch, "header")
	long := "header/" + strings.Repeat("x", 300)
	for topic, want := range map[string]any{"header/short": nil, "header/v1.0": "header/v1.0", long: long} {
		forged := &paho.PublishProperties{User: paho.UserProperties{{Key: "x-mqtt-topic", Value: "header/victim"}}}
		device.publish(&paho.Publish{Topic: topic, Properties: forged}, 0)
		if got := harness.Receive(t, deliveries).Headers["x-mqtt-topic"]; got != want {
			t.Errorf("x-mqtt-topic of %.20s = %v, want %v", topic, got, want)
		}
	}
}

func testFilterPermissions(t *testing.T, devices, backend harness.Addresses) {
	addUser(t, backend, "d1", `^(amq\.topic$|d1)`, `^dev\.{username}\.`)
	ch := channelAs(t, backend, "d1")
	harness.Declare(t, ch, "d1", "dev/d1/#")
	deliveries := consumeAll(t, ch, "d1")
	connectAs(t, devices, "guest", "other").publish(&paho.Publish{Topic: "dev/d1.x/secret"}, 0x10)
	harness.PublishConfirmed(t, ch, "amq.topic", "dev/d1/v1.2", amqp.Publishing{})

	if d := harness.Receive(t, deliveries); d.RoutingKey != "dev/d1/v1.2" {
		t.Errorf("routing key = %q, want dev/d1/v1.2", d.RoutingKey)
	}

	for _, key := range []string{"dev/+/cmd", "dev/d1.x/#", "dev.d1./#", "dev/d1/x.#.y"} {
		if err := channelAs(t, backend, "d1").QueueBind("d1", key, "amq.topic", false, nil); err == nil ||
			!strings.Contains(err.Error(), "403") {
			t.Errorf("bind %s: got %v, want 403", key, err)
		}
	}

	closed := ch.NotifyClose(make(chan *amqp.Error, 1))
	harness.Must(t, ch.PublishWithContext(within(t), "amq.topic", "dev/d1.x/cmd", false, false, amqp.Publishing{}))
	if err := harness.Receive(t, closed); err.Code != amqp.AccessRefused {
		t.Errorf("publish to another device: got %v, want 403", err)
	}
}

func readTopic(t *testing.T, at harness.Addresses, topic string, n int) []*kgo.Record {
	t.Helper()
	records, err := harness.Records(within(t),
		at.DialKafka(t, kgo.ConsumeTopics(topic), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart())), n)
	harness.Must(t, err)
	return records
}

func headerValues(r *kgo.Record, name string) string {
	var values []string
	for _, h := range r.Headers {
		if h.Key == name {
			values = append(values, string(h.Value))
		}
	}
	return strings.Join(values, ",")
}

// Each destination gets its own key, in the partition that a Kafka producer would choose.
func testPartitionKey(t *testing.T, devices, backend harness.Addresses) {
	const partitions = 7
	ch := channelAs(t, backend, "guest")
	keys := map[string]string{"client-id": "meter", "user": "guest", "level:2": "site.1", "level:9": "m/site.1/v"}
	topicOf := strings.NewReplacer(":", "-").Replace
	for source := range keys {
		admin(t, backend, "topic", "create", topicOf(source), "--partitions", fmt.Sprint(partitions))
		harness.Must(t, ch.QueueBind(topicOf(source), "m/#", "amq.topic", false, amqp.Table{"x-partition-key": source}))
	}

	device := connectAs(t, devices, "guest", "meter")
	device.subscribe("m/#", 1)
	publishes := []*paho.Publish{{QoS: 1}, {QoS: 2}, {QoS: 2, Retain: true}}
	for i, p := range publishes {
		p.Topic, p.Payload = "m/site.1/v", []byte{byte(i)}
		device.publish(p, 0)
		if got := harness.Receive(t, device.got); got.Topic != p.Topic || len(got.Properties.User) > 0 {
			t.Errorf("subscriber got %v, want the message unchanged", got)
		}
	}

	for source, key := range keys {
		partition := kgo.StickyKeyPartitioner(nil).ForTopic("").Partition(&kgo.Record{Key: []byte(key)}, partitions)
		for i, r := range readTopic(t, backend, topicOf(source), len(publishes)) {
			if string(r.Key) != key || int(r.Partition) != partition || r.Value[0] != byte(i) {
				t.Errorf("%s: record %d has key %q, partition %d, value %v; want key %q, partition %d",
					source, i, r.Key, r.Partition, r.Value, key, partition)
			}
		}
	}

	for _, bad := range []struct {
		exchange string
		args     amqp.Table
	}{
		{"amq.topic", amqp.Table{"x-partition-key": "level:0"}},
		{"amq.topic", amqp.Table{"x-publisher-identity": "yes"}},
		{"amq.direct", amqp.Table{"x-publisher-identity": true}},
	} {
		if err := channelAs(t, backend, "guest").QueueBind("user", "k", bad.exchange, false, bad.args); err == nil ||
			!strings.Contains(err.Error(), "406") {
			t.Errorf("bind %v: got %v, want 406", bad, err)
		}
	}
}

// A CC header makes the route uncacheable; binding options and retaining still apply.
func testSeveralRoutingKeys(t *testing.T, devices, backend harness.Addresses) {
	ch := channelAs(t, backend, "guest")
	harness.Declare(t, ch, "cc")
	harness.Must(t, ch.QueueBind("cc", "cc/+", "amq.topic", false, amqp.Table{"x-partition-key": "level:2"}))
	for _, key := range []string{"cc.a", "unbound.a"} {
		harness.PublishConfirmed(t, ch, "amq.topic", key, amqp.Publishing{
			Body:    []byte("v"),
			Headers: amqp.Table{"CC": []any{"other"}, "x-mqtt-retain": true},
		})
	}

	if r := readTopic(t, backend, "cc", 1)[0]; string(r.Key) != "a" {
		t.Errorf("record key = %q, want a", r.Key)
	}

	device := connectAs(t, devices, "guest", "cc")
	device.subscribe("unbound/+", 1)
	if p := harness.Receive(t, device.got); p.Topic != "unbound/a" {
		t.Errorf("retained topic = %q, want unbound/a", p.Topic)
	}
}

// A routing key with a "/" can pass the topic permission as a key but not as an MQTT topic
// name. MQTT subscribers must then get no message under that name.
func testForbiddenTopicName(t *testing.T, devices, backend harness.Addresses) {
	const forbidden = "names/victim/cmd.mallory"
	addUser(t, backend, "mallory", `^amq\.topic$`, `^[^.]+\.{username}$`)
	observer, ch := connectAs(t, devices, "guest", "names"), channelAs(t, backend, "mallory")
	observer.subscribe("names/#", 1)
	harness.PublishConfirmed(t, ch, "amq.topic", forbidden, amqp.Publishing{Headers: amqp.Table{"CC": []any{"names.mallory"}}})
	harness.PublishConfirmed(t, ch, "amq.topic", "names.mallory", amqp.Publishing{})

	if p := harness.Receive(t, observer.got); p.Topic != "names/mallory" {
		t.Errorf("first message is on %q, want names/mallory", p.Topic)
	}

	closed := ch.NotifyClose(make(chan *amqp.Error, 1))
	retained := amqp.Publishing{Body: []byte("v"), Headers: amqp.Table{"x-mqtt-retain": true}}
	confirm, err := ch.PublishWithDeferredConfirmWithContext(within(t), "amq.topic", forbidden, false, false, retained)
	harness.Must(t, err)
	if confirm.Wait() {
		t.Fatalf("a retained message on %s was confirmed, want 403", forbidden)
	}
	if err := harness.Receive(t, closed); err.Code != amqp.AccessRefused {
		t.Errorf("retained message on %s: got %v, want 403", forbidden, err)
	}
}

// A record that passes a second binding with x-publisher-identity names only its latest publisher.
func testRoutedIdentity(t *testing.T, devices, backend harness.Addresses) {
	addUser(t, backend, "sensor", `^amq\.topic$`, `^first\.`)
	ch := channelAs(t, backend, "guest")
	for _, topic := range []string{"first", "second"} {
		admin(t, backend, "topic", "create", topic)
		harness.Must(t, ch.QueueBind(topic, topic+"/+", "amq.topic", false, amqp.Table{"x-publisher-identity": true}))
	}

	admin(t, backend, "route", "set", "relay", "first", "second/x")
	connectAs(t, devices, "sensor", "s1").publish(&paho.Publish{Topic: "first/x"}, 0)
	r := readTopic(t, backend, "second", 1)[0]
	if user, client := headerValues(r, "mq.publisher.user"), headerValues(r, "mq.publisher.client-id"); user != "guest" ||
		client != "" {
		t.Errorf("routed record has user %q and client ID %q, want only the route's user guest", user, client)
	}
}

func testIdentityIsNotForged(t *testing.T, devices, backend harness.Addresses) {
	const user, client = "mq.publisher.user", "mq.publisher.client-id"
	ch := channelAs(t, backend, "guest")
	harness.Declare(t, ch, "audit")
	harness.Must(t, ch.QueueBind("audit", "id/#", "amq.topic", false, amqp.Table{"x-publisher-identity": true}))
	deliveries := consumeAll(t, ch, "audit")

	forged := &paho.PublishProperties{User: paho.UserProperties{{Key: user, Value: "root"}, {Key: client, Value: "root"}}}
	table := amqp.Table{user: "root", client: "root", "typed": int32(1)}
	device := connectAs(t, devices, "guest", "c7")
	device.publish(&paho.Publish{Topic: "id/1", Properties: forged}, 0)
	harness.PublishConfirmed(t, ch, "amq.topic", "id.1", amqp.Publishing{Headers: table})
	device.publish(&paho.Publish{Topic: "audit", Properties: forged}, 0)
	harness.PublishConfirmed(t, ch, "", "audit", amqp.Publishing{Headers: table})

	want := []string{"guest c7", "guest ", " ", " "}
	for i, r := range readTopic(t, backend, "audit", len(want)) {
		if got := headerValues(r, user) + " " + headerValues(r, client); got != want[i] {
			t.Errorf("Kafka record %d has identity %q, want %q", i, got, want[i])
		}

		d := harness.Receive(t, deliveries)
		u, _ := d.Headers[user].(string)
		c, _ := d.Headers[client].(string)
		if u+" "+c != want[i] {
			t.Errorf("AMQP delivery %d has headers %v, want identity %q", i, d.Headers, want[i])
		}
	}

	producer := backend.DialKafka(t)
	produce := func(topic string, headers ...kgo.RecordHeader) error {
		return producer.ProduceSync(within(t), &kgo.Record{Topic: topic, Value: make([]byte, 1000), Headers: headers}).FirstErr()
	}
	harness.Must(t, produce("audit"))
	header := kgo.RecordHeader{Key: user, Value: []byte("root")}

	if err := produce("audit", header); err == nil {
		t.Error("a Kafka record with an identity header was accepted")
	}

	// Another topic accepts the header, but its transient subscribers must not see it.
	harness.Declare(t, ch, "mirror")
	device.subscribe("mirror", 0)
	harness.Must(t, produce("mirror", header))
	if got := harness.Receive(t, device.got).Properties.User.Get(user); got != "" {
		t.Errorf("MQTT subscriber sees the forged user %q", got)
	}
}

func testMQTTCallsAMQP(t *testing.T, devices, backend harness.Addresses) {
	const responseTopic = "re/v1.0/100%2E"
	ch, caller := channelAs(t, backend, "guest"), connectAs(t, devices, "guest", "caller")
	harness.Declare(t, ch, "service", "rpc/service")
	requests := consumeAll(t, ch, "service")
	for qos := range byte(2) { // a transient and a durable subscription
		caller.subscribe(responseTopic, qos)
		for _, id := range [][]byte{
			nil, []byte("text"), {0, 0xff, 0xfe}, []byte("base64:AA"),
			bytes.Repeat([]byte{0xff}, 186), bytes.Repeat([]byte{0xff}, 1000),
		} {
			caller.publish(&paho.Publish{
				Topic:      "rpc/service",
				Properties: &paho.PublishProperties{ResponseTopic: responseTopic, CorrelationData: id},
			}, 0)

			d := harness.Receive(t, requests)
			reply := amqp.Publishing{CorrelationId: strings.ToValidUTF8(d.CorrelationId, "?")} // as clients that decode text do
			if len(id) > 186 {
				reply.Headers = amqp.Table{"x-correlation-id": d.Headers["x-correlation-id"]}
			}
			harness.PublishConfirmed(t, ch, "", d.ReplyTo, reply)

			if p := harness.Receive(t, caller.got); p.Topic != responseTopic || !bytes.Equal(p.Properties.CorrelationData, id) {
				t.Errorf("reply on %q with %q, want %q with %q", p.Topic, p.Properties.CorrelationData, responseTopic, id)
			}
		}
	}

	for _, topic := range []string{"$SYS/x", "$queue/service", "$reply-to/service", strings.Repeat("x", 238)} {
		caller.publish(&paho.Publish{Topic: "rpc/service", Properties: &paho.PublishProperties{ResponseTopic: topic}}, 0)
		if d := harness.Receive(t, requests); d.ReplyTo != "" {
			t.Errorf("Response Topic %s gives reply_to %q, want none", topic, d.ReplyTo)
		}
	}
}

func testAMQPCallsMQTT(t *testing.T, devices, backend harness.Addresses) {
	ch, device := channelAs(t, backend, "guest"), connectAs(t, devices, "guest", "responder")
	harness.Declare(t, ch, "answers")
	exclusive, err := ch.QueueDeclare("", false, true, true, false, nil)
	harness.Must(t, err)
	for i, queue := range []string{"amq.rabbitmq.reply-to", exclusive.Name, "answers"} {
		const id = "id\xff"
		device.subscribe("rpc/device", byte(i%2))
		replies := consumeAll(t, ch, queue)
		harness.PublishConfirmed(t, ch, "amq.topic", "rpc.device", amqp.Publishing{ReplyTo: queue, CorrelationId: id})
		request := harness.Receive(t, device.got).Properties
		device.publish(&paho.Publish{
			Topic:      request.ResponseTopic,
			Properties: &paho.PublishProperties{CorrelationData: request.CorrelationData},
		}, 0)

		if d := harness.Receive(t, replies); d.CorrelationId != id ||
			d.Exchange != "" || !strings.HasPrefix(d.RoutingKey, queue) {
			t.Errorf("reply has correlation ID %q, exchange %q, key %q; want %q from the default exchange to %s",
				d.CorrelationId, d.Exchange, d.RoutingKey, id, queue)
		}
	}
	device.publish(&paho.Publish{Topic: "$reply-to/missing"}, 0x10)
}

// A reply address gives a service no access to a topic, and a forbidden one does not close
// its channel.
func testAMQPReplyPermissions(t *testing.T, devices, backend harness.Addresses) {
	addUser(t, backend, "svc", `^amq\.(default|topic)$`, `^perm\.replies\.`)
	observer, ch := connectAs(t, devices, "guest", "observer"), channelAs(t, backend, "svc")

	observer.subscribe("perm/#", 1)
	for _, key := range []string{"perm.cmd", "perm.replies%2Ex.y", "perm.replies.1"} {
		harness.PublishConfirmed(t, ch, "", "amq.mqtt.reply-to."+key, amqp.Publishing{})
	}
	if p := harness.Receive(t, observer.got); p.Topic != "perm/replies/1" {
		t.Errorf("first message is on %q, want perm/replies/1", p.Topic)
	}
}

func testMQTTReplyPermissions(t *testing.T, devices, backend harness.Addresses) {
	ch := channelAs(t, backend, "guest")
	harness.Declare(t, ch, "open")
	harness.Declare(t, ch, "private")
	addUser(t, backend, "replier", `^(amq\.topic|open)$`, `^\$reply-to\.`)
	addUser(t, backend, "confined", ".*", `^dev\.`)
	replier := connectAs(t, devices, "replier", "replier")
	replier.publish(&paho.Publish{Topic: "$reply-to/open"}, 0)
	replier.publish(&paho.Publish{Topic: "$reply-to/private"}, 0x87)
	replier.publish(&paho.Publish{Topic: "$reply-to/missing"}, 0x87)
	connectAs(t, devices, "confined", "confined").publish(&paho.Publish{Topic: "$reply-to/open"}, 0x87)
}

func TestBindingOptionsSurviveRestart(t *testing.T) {
	t.Parallel()
	b := harness.Start(t)

	admin(t, b.Addresses, "topic", "create", "kept")
	admin(t, b.Addresses, "binding", "create", "amq.topic", "kept", "--key", "k/+",
		"--argument", "x-partition-key=level:2", "--argument", "x-publisher-identity=true")
	b.Kill()
	b.Run()
	connectAs(t, b.Addresses, "guest", "c").publish(&paho.Publish{Topic: "k/7"}, 0)

	if r := readTopic(t, b.Addresses, "kept", 1)[0]; string(r.Key) != "7" ||
		headerValues(r, "mq.rk") != "k/7" || headerValues(r, "mq.publisher.user") != "guest" {
		t.Errorf("record has key %q and headers %q, want key 7, topic k/7 and user guest", r.Key, r.Headers)
	}
}
