package clustertest

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trivium-mq/trivium/integration/failures/cluster/history"
	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

// Grace bounds the time to detect a dead connection, including the hop between nodes.
const Grace = 15 * time.Second

// slowClient is the wait for a client from which the test logs it.
const slowClient = 5 * time.Second

// load runs clients of all protocols and records their history. Its topics are:
//   - work: published over AMQP and MQTT, consumed by groups work and audit
//   - events: published by idempotent Kafka producers
//   - once: published with deduplication IDs and retried until confirmed
//   - fan-a, fan-b: like once, but each publish goes to both
//   - exact-a, exact-b: each QoS 2 publish goes to both, and to a session's subscription
//   - spread, after prepareSpread: several partitions, published by an idempotent Kafka producer
//
// Consecutive topics are in different data groups if there are several.
type load struct {
	t        testing.TB
	seed     uint64
	pace     time.Duration // how often a publisher publishes
	groups   []uint32      // data groups at the start
	unpinned bool          // the queues may leave their data groups
	Work     *history.Topic
	events   *history.Topic
	once     *history.Topic
	fan      []*history.Topic
	exact    []*history.Topic
	spread   []*history.Topic // by partition
	Objects  *history.Objects
	locks    *locks
	outages  []history.Period // only the test's goroutine uses it

	consumers  sync.WaitGroup
	publishers sync.WaitGroup
	stop       context.CancelFunc // publishers
	end        context.CancelFunc // consumers
	progress   map[string]*atomic.Int64
	qos2Node   atomic.Pointer[harness.Node] // where a QoS 2 publisher has last connected

	mu  sync.Mutex
	all []*harness.Node // that clients connect to
}

// groups maps each topic to its share groups. "session" is the MQTT subscription to exactTopic.
var groups = map[string][]string{
	"work":      {"work", "audit"},
	"events":    {"events"},
	"once":      {"once"},
	"exact-a":   {"session"},
	"exact-b":   {"exact-b"},
	spreadQueue: {spreadQueue},
}

// Routing keys on amq.topic. Key everywhere reaches a queue in each data group.
const (
	fanKey        = "fan"
	everywhereKey = "everywhere"
)

func NewLoad(t testing.TB, nodes []*harness.Node, seed uint64) *load {
	return &load{
		t:        t,
		all:      slices.Clone(nodes),
		seed:     seed,
		Work:     history.NewTopic("work"),
		events:   history.NewTopic("events"),
		once:     history.NewTopic("once"),
		Objects:  history.NewObjects(),
		locks:    newLocks(),
		progress: map[string]*atomic.Int64{},
		fan:      []*history.Topic{history.NewTopic("fan-a"), history.NewTopic("fan-b")},
		exact:    []*history.Topic{history.NewTopic("exact-a"), history.NewTopic("exact-b")},
		pace:     5 * time.Millisecond,
	}
}

// topics are those with a history.
func (l *load) topics() []*history.Topic {
	return slices.Concat([]*history.Topic{l.Work, l.events, l.once}, l.fan, l.exact, l.spread)
}

// partitionOf returns the topic and the partition that a history describes.
func partitionOf(h *history.Topic) (topic string, partition int32) {
	topic, index, _ := strings.Cut(h.Name, "/")
	n, _ := strconv.Atoi(index) // 0 without an index
	return topic, int32(n)
}

// historyOf returns the history in which a message is recorded.
type historyOf func(payload string) *history.Topic

func only(topic *history.Topic) historyOf { return func(string) *history.Topic { return topic } }

// publishTo begins an attempt in the history of each topic.
func publishTo(topics []*history.Topic, payload string, c *client, seq int) func(history.Outcome) {
	var outcomes []func(history.Outcome)
	for _, topic := range topics {
		outcomes = append(outcomes, topic.Publish(payload, c.name, c.epoch, seq))
	}
	return func(o history.Outcome) {
		for _, outcome := range outcomes {
			outcome(o)
		}
	}
}

// DataGroups returns the IDs of the data groups that the first node knows.
func DataGroups(t testing.TB, nodes []*harness.Node) (ids []uint32) {
	t.Helper()
	if len(nodes) == 1 {
		return []uint32{harness.HomeGroup} // it has no cluster API
	}
	s, err := nodes[0].Status()
	harness.Must(t, err)

	for _, g := range s.Groups {
		if g.Group != harness.CatalogGroup {
			ids = append(ids, g.Group)
		}
	}
	return ids
}

// Prepare declares the queues and publishes the first lock token. The queues go to the data
// groups in turn, starting at one that the seed selects.
func (l *load) Prepare() {
	l.t.Helper()
	c, err := DialAMQP(l.nodes()[0])
	harness.Must(l.t, err)
	defer c.Close()

	l.groups = DataGroups(l.t, l.nodes())
	next := l.seed
	declare := func(name, key string, args amqp.Table) {
		next++
		all := amqp.Table{"x-data-group": int32(l.groups[next%uint64(len(l.groups))])}
		if l.unpinned {
			clear(all)
		}
		maps.Copy(all, args)
		_, err := c.Channel.QueueDeclare(name, true, false, false, false, all)
		harness.Must(l.t, err)
		if key != "" {
			harness.Must(l.t, c.Channel.QueueBind(name, key, "amq.topic", false, nil))
		}
	}

	declare("work", "", nil)
	declare("events", "", nil)
	declare("once", "", dedupWindowArgs)
	for _, topic := range l.fan {
		declare(topic.Name, fanKey, dedupWindowArgs)
	}
	for _, topic := range l.exact {
		declare(topic.Name, exactTopic, nil)
	}
	declare(lockQueue, "", dedupWindowArgs)
	for i := range l.groups {
		declare(fmt.Sprint(everywhereKey, "-", i), everywhereKey, nil)
	}
	_, err = c.Channel.QueueDeclare("$share/audit/work", true, false, false, false, nil)
	harness.Must(l.t, err)
	harness.Must(l.t, c.Channel.Confirm(false))
	harness.PublishConfirmed(l.t, c.Channel, "", lockQueue, tokenRecord(history.Token{}))
}

// Start starts the clients.
func (l *load) Start() {
	publishing, stop := context.WithCancel(context.Background())
	consuming, end := context.WithCancel(context.Background())
	l.stop, l.end = stop, end
	publish := func(name string, run func(context.Context, *client)) {
		c := l.client(name)
		l.publishers.Go(func() { run(publishing, c) })
	}

	consume := func(name string, run func(context.Context, *client)) {
		c := l.client(name)
		l.consumers.Go(func() { run(consuming, c) })
	}

	session := l.subscribeQoS2(l.client("qos2-subscriber"), l.exact[0], "session", exactTopic)
	queue := l.subscribeQoS2(l.client("qos2-worker"), l.exact[1], "exact-b", "$queue/exact-b")
	l.consumers.Go(func() { session(consuming) })
	l.consumers.Go(func() { queue(consuming) })
	for i := range 2 {
		publish(fmt.Sprint("qos2-publisher-", i), l.publishQoS2)
		publish(fmt.Sprint("amqp-publisher-", i), l.publishAMQP)
		publish(fmt.Sprint("kafka-producer-", i), l.produceKafka)
		publish(fmt.Sprint("repeater-", i), l.publishOnce("", "once", l.once))
		consume(fmt.Sprint("amqp-worker-", i), l.consumerAMQP(only(l.Work), "work", "work"))
		consume(fmt.Sprint("amqp-auditor-", i), l.consumerAMQP(only(l.Work), "audit", "$share/audit/work"))
		consume(fmt.Sprint("amqp-locker-", i), l.lock)
		consume(fmt.Sprint("amqp-namer-", i), l.name)
	}

	publish("fan-repeater", l.publishOnce("amq.topic", fanKey, l.fan...))
	publish("mqtt-publisher", l.publishMQTT)
	consume("mqtt-worker", l.consumerMQTT(only(l.Work), "work", "$queue/work"))
	consume("amqp-once-worker", l.consumerAMQP(only(l.once), "once", "once"))
	consume("amqp-event-worker", l.consumerAMQP(only(l.events), "events", "events"))
	consume("mqtt-event-worker", l.consumerMQTT(only(l.events), "events", "$queue/events"))
	if l.spread != nil {
		publish("spread-producer", l.produceSpread)
		consume("amqp-spread-worker", l.consumerAMQP(l.spreadHistory, spreadQueue, spreadQueue))
		consume("mqtt-spread-worker", l.consumerMQTT(l.spreadHistory, spreadQueue, "$queue/"+spreadQueue))
	}
}

// client is one client: its name, its choices, and the number of its connection.
type client struct {
	name    string
	load    *load
	rng     *rand.Rand
	epoch   int
	seq     int
	done    *atomic.Int64 // completed operations
	pending []string      // payloads that may be missing, to be published again
}

func (l *load) client(name string) *client {
	var hash uint64
	for _, b := range []byte(name) {
		hash = hash*31 + uint64(b)
	}
	done := &atomic.Int64{}
	l.progress[name] = done
	return &client{name: name, load: l, rng: rand.New(rand.NewPCG(l.seed, hash)), done: done}
}

// node chooses a node to connect to.
func (c *client) node() *harness.Node {
	nodes := c.load.nodes()
	return nodes[c.rng.IntN(len(nodes))]
}

// lifetime returns how long a consumer stays connected. Some must exceed grace, or the
// checker could not detect lost acks.
func (c *client) lifetime() time.Duration {
	if c.rng.IntN(3) == 0 {
		return 4 * Grace
	}
	return time.Duration(2+c.rng.IntN(20)) * time.Second
}

// nodes are those that clients connect to.
func (l *load) nodes() []*harness.Node {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clone(l.all)
}

// Replace gives clients another node in place of one that has gone.
func (l *load) Replace(gone, n *harness.Node) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.all = append(slices.DeleteFunc(l.all, func(o *harness.Node) bool { return o == gone }), n)
}

// payload makes a payload that no other is equal to.
func (c *client) payload() string {
	c.seq++
	return fmt.Sprintf("%s/%d/%d %s", c.name, c.epoch, c.seq, strings.Repeat("x", c.rng.IntN(300)))
}

// Settle stops the publishers, and then the consumers once the backlog is empty. The test fails
// if the backlog does not shrink within timeout.
func (l *load) Settle(timeout time.Duration) {
	l.t.Helper()
	l.stop()
	l.publishers.Wait()
	for _, topic := range l.topics() {
		name, _ := partitionOf(topic)
		for _, group := range groups[name] {
			left := topic.Undelivered(group)
			for shrunk := time.Now(); len(left) > 0 && time.Since(shrunk) < timeout; {
				wakeup.Sleep(context.Background(), 200*time.Millisecond)
				before := len(left)
				left = topic.Undelivered(group)
				if len(left) < before {
					shrunk = time.Now()
				}
			}
			if len(left) > 0 {
				l.t.Errorf("%s: group %s has not got %d confirmed messages", topic.Name, group, len(left))
				l.describe(topic, group, left)
			}
		}
	}

	l.end()
	l.consumers.Wait()
}

// describe logs the history of some messages that a group has not accepted, and the state of the
// topic's queues.
func (l *load) describe(topic *history.Topic, group string, left []string) {
	for _, payload := range left[:min(len(left), 10)] {
		l.t.Logf("%s: group %s lacks %s: %s", topic.Name, group, idOf(payload), topic.Describe(payload))
	}
	var queues []map[string]any
	_ = l.nodes()[0].Get("/api/queues", &queues) // only for the log
	for _, q := range queues {
		if name := fmt.Sprint(q["name"]); strings.HasSuffix(name, topic.Name) {
			l.t.Logf("%s: leader %v, %v ready, %v unacked, %v consumers",
				name, q["leader"], q["messages_ready"], q["messages_unacknowledged"], q["consumers"])
		}
	}
}

// Check replays the logs over Kafka and judges the histories.
func (l *load) Check() {
	l.t.Helper()
	for _, topic := range l.topics() {
		name, partition := partitionOf(topic)
		log, err := replayPartition(l.nodes()[0], name, partition)
		if err != nil {
			l.t.Errorf("replay %s: %v", topic.Name, err)
			continue
		}
		topic.Replayed(log)
		found := topic.Check(history.Rules{Grace: Grace, Outages: l.outages, Once: topic != l.Work})
		kinds := map[string]int{}
		for _, v := range found {
			kinds[v.Kind]++
			if kinds[v.Kind] <= 5 {
				v.Payload, _, _ = strings.Cut(v.Payload, " ") // strip the padding
				l.t.Errorf("%s: %v", topic.Name, v)
			}
		}
		l.t.Logf("%s: %+v; violations %v", topic.Name, topic.Counts(), kinds)
	}

	l.checkTokens()
	wrong, undecided := l.Objects.Check(60 * time.Second)
	for _, w := range wrong {
		l.t.Errorf("not linearizable: %s", w)
	}
	l.t.Logf("locks and names: %d operations", l.Objects.Len())

	if undecided {
		l.t.Error("locks and names: the time was too short to tell whether they are linearizable")
	}
}

// achieved is how much each client has done so far.
func (l *load) achieved() map[string]int64 {
	out := map[string]int64{}
	for name, n := range l.progress {
		out[name] = n.Load()
	}
	return out
}

// WaitProgress waits until every client does something again.
func (l *load) WaitProgress(timeout time.Duration) {
	l.t.Helper()
	before, begin := l.achieved(), time.Now()
	for stuck := []string(nil); ; {
		last := stuck
		stuck = nil
		for name, n := range l.achieved() {
			if n == before[name] {
				stuck = append(stuck, name)
			}
		}

		if len(stuck) == 0 {
			if took := time.Since(begin); took > slowClient {
				l.t.Logf("waited %.1f s for %v", took.Seconds(), last)
			}
			return
		}

		if time.Since(begin) > timeout {
			l.t.Errorf("after %v stuck: %v", timeout, stuck)
			return
		}
		wakeup.Sleep(context.Background(), 20*time.Millisecond)
	}
}

// Connection is a connection over AMQP with one channel.
type Connection struct {
	Conn    *amqp.Connection
	Channel *amqp.Channel
	Closed  chan *amqp.Error
}

func DialAMQP(n *harness.Node) (*Connection, error) {
	conn, err := amqp.DialConfig("amqp://"+harness.ClusterUser+":"+harness.ClusterPassword+"@"+n.AMQP+"/", amqp.Config{
		Heartbeat: 2 * time.Second,
		Dial:      amqp.DefaultDial(3 * time.Second),
	})

	if err != nil {
		return nil, err
	}
	c := &Connection{Conn: conn, Closed: conn.NotifyClose(make(chan *amqp.Error, 1))}
	if c.Channel, err = conn.Channel(); err != nil {
		c.Close()
		return nil, err
	}
	return c, nil
}

// Close ends the connection; it does not wait long for a node that does not answer.
func (c *Connection) Close() { _ = c.Conn.CloseDeadline(time.Now().Add(time.Second)) }

// replay reads a topic over Kafka from its first offset to its end.
func replay(n *harness.Node, topic string) ([]string, error) { return replayPartition(n, topic, 0) }

func replayPartition(n *harness.Node, topic string, partition int32) ([]string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), 60*time.Second)
	defer cancel()
	c, err := KafkaClient([]*harness.Node{n},
		kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{topic: {partition: kgo.NewOffset().AtStart()}}))
	if err != nil {
		return nil, err
	}
	defer c.Close()
	ends, err := kadm.NewClient(c).ListEndOffsets(ctx, topic)
	if err == nil {
		err = ends.Error()
	}
	if err != nil {
		return nil, err
	}
	end, _ := ends.Lookup(topic, partition)
	var log []string
	for int64(len(log)) < end.Offset {
		f := c.PollFetches(ctx)
		if ctx.Err() != nil {
			return nil, fmt.Errorf("read %d of %d records: %w, %v", len(log), end.Offset, ctx.Err(), f.Err())
		}
		for _, r := range f.Records() {
			if r.Offset != int64(len(log)) {
				return nil, fmt.Errorf("offset %d follows %d", r.Offset, len(log)-1)
			}
			log = append(log, string(r.Value))
		}
	}
	return log, nil
}

// StartLight is start with few and slow clients, for nodes that run in an emulator.
func (l *load) StartLight() {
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
		"mqtt-worker":       l.consumerMQTT(only(l.Work), "work", "$queue/work"),
		"amqp-auditor":      l.consumerAMQP(only(l.Work), "audit", "$share/audit/work"),
		"amqp-event-worker": l.consumerAMQP(only(l.events), "events", "events"),
	}) {
		c := l.client(name)
		l.consumers.Go(func() { run(consuming, c) })
	}
}
