package problems

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	mqtt "github.com/eclipse/paho.mqtt.golang"
	"github.com/eclipse/paho.mqtt.golang/packets"
	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

// A site is what an application of these tests uses: two nodes of a cluster, and a name for all its objects.
type site struct {
	harness.Addresses
	other harness.Addresses
	t     *testing.T
	name  string
}

// An application keeps doing something. start sets it up and returns one step, which is repeated every second. A step
// ignores errors, as an application that retries does.
type application struct {
	name       string
	start      func(s site) (step func(ctx context.Context))
	kind, text string // of the warning that must name it, if any
	cure       string // a command line, if stopping the application is not enough
}

var failingApplications = []application{
	{name: "requeued", start: requeueOverAMQP, kind: "no_progress", text: "offset 0 of partition 0 has been delivered"},
	{name: "cycling", start: rejectThroughARetryQueue, kind: "no_progress", text: "was rejected"},
	{name: "released", start: releaseInAKafkaShareGroup, kind: "no_progress", text: "has been delivered"},
	{name: "shared", start: crashOverMQTT("$share/workers/"), kind: "no_progress", text: "offset 0 of partition 0"},
	{name: "session", start: crashOverMQTT(""), kind: "no_progress", text: "topic 'session'"},
	{name: "fenced", start: commitAsAStranger, kind: "no_progress", text: "for offset 5 in partition 0 of topic 'fenced'"},
	{
		name:  "crashing",
		start: restartAtTheSameRecord(true),
		kind:  "no_progress",
		text:  "offset 1 in partition 0 of topic 'crashing'",
	},
	{
		name:  "seeking",
		start: seekBack,
		kind:  "no_progress",
		text:  "offset 1 in partition 0 of topic 'seeking', which has been fetched again",
	},
	{name: "evicted", start: loseTheMembership, kind: "no_progress", text: "lost its membership"},
	{name: "twins", start: shareAClientID, kind: "shared_client_id", text: "user 'guest' at"},
	{
		name:  "refusing",
		start: webhook(http.StatusBadRequest, ""),
		kind:  "shovel",
		text:  "refuses all messages. Last error",
		cure:  "queue purge shovel-dead-letters.refusing",
	},
	{
		name:  "throttled",
		start: webhook(http.StatusTooManyRequests, "120"),
		kind:  "shovel",
		text:  "429",
		cure:  "shovel stop throttled",
	},
	{name: "keyless", start: routeRecordsWithoutKeys, kind: "route", text: "rejects all records. Last error: partition 0"},
}

var healthyApplications = []application{
	{name: "quiet-slow", start: holdOneJob},
	{name: "quiet-mixed", start: requeueSomeAndAcknowledgeOthers},
	{name: "quiet-browsed", start: browseOverHTTP},
	{name: "quiet-reader", start: restartAtTheSameRecord(false)},
	{name: "quiet-idle", start: restartWithNothingToDo},
	{name: "quiet-resubscribing", start: resubscribeWithNothingToDo},
	{name: "quiet-paused", start: pauseAndRepeatTheCommit},
	{name: "quiet-abandoning", start: reconnectOneDevice(false)},
	{name: "quiet-roaming", start: reconnectOneDevice(true)},
}

// TestOnlyWorkThatCompletesNothingIsNamed runs all applications at once, because each must go on for half a minute.
func TestOnlyWorkThatCompletesNothingIsNamed(t *testing.T) {
	slow.Skip(t)
	c := harness.StartCluster(t, harness.ClusterConfig{Nodes: 3, Guest: true})
	harness.Must(t, c.WaitHealthy(3*harness.Timeout))
	at, api := c.Nodes[0].Addresses, c.Nodes[0].API()
	run(t, at, "tenant add shop", "user add other secret --tags management", "permission set other .* .* .* -t shop",
		"user add own secret --tags management", "permission set own .* .* .*")

	ctx, stop := context.WithCancel(t.Context())
	var running sync.WaitGroup
	defer running.Wait()
	defer stop()
	for i, app := range slices.Concat(healthyApplications, failingApplications) {
		step := app.start(site{c.Nodes[i%3].Addresses, c.Nodes[(i+1)%3].Addresses, t, app.name})
		running.Go(func() {
			for wakeup.Sleep(ctx, time.Second) {
				step(ctx)
			}
		})
	}

	// Each list is checked for false alarms. The lists are asked for rarely, because the nodes are busy.
	checkedList := func() []problem {
		wakeup.Sleep(t.Context(), time.Second)
		list := problemsAt(t, api)()
		for _, p := range list {
			if strings.Contains(p.Name+p.Message, "quiet-") || (p.Severity == "error" && p.VHost != "" && p.Kind != "refusals") {
				t.Fatalf("got %+v, want no error and nothing about a healthy application", p)
			}
		}
		return list
	}

	unnamed := func() (names []string) {
		list := checkedList()
		for _, app := range failingApplications {
			if !slices.ContainsFunc(list, app.isNamedBy) {
				names = append(names, app.name)
			}
		}
		return names
	}

	wait.Value(wait.Within(t, 2*wait.Timeout), "a warning for each failing application", unnamed, func(names []string) bool {
		return len(names) == 0
	})

	await(t, c.Nodes[1].API(), "shovel", "warning", "in its dead-letter queue 'shovel-dead-letters.refusing'. Last error")
	await(t, c.Nodes[2].API().As("own", "secret"), "no_progress", "warning", "'fenced'")
	if own := api.As("own", "secret").Must(t, http.MethodGet, "problems", nil); strings.Contains(own, "twins") {
		t.Errorf("without the monitoring tag: got %s, want no client ID", own)
	}

	for _, p := range problemsAt(t, api.As("other", "secret"))() {
		if p.VHost != "" {
			t.Errorf("for the user of another tenant: got %+v, want no problem of a tenant", p)
		}
	}

	stop()
	running.Wait()
	for _, app := range failingApplications {
		if app.cure != "" {
			run(t, at, app.cure)
		}
	}

	wait.Value(wait.Within(t, clearTime), "the warnings to clear", checkedList, func(list []problem) bool {
		return !slices.ContainsFunc(list, func(p problem) bool {
			return slices.Contains([]string{"no_progress", "shared_client_id", "shovel", "route"}, p.Kind)
		})
	})
}

func (app *application) isNamedBy(p problem) bool {
	return p.Kind == app.kind && p.Severity == "warning" && strings.Contains(p.Name, app.name) &&
		strings.Contains(p.Message, app.text) && p.Advice != ""
}

func TestAcknowledgementPauseOrPurgeEndsTheWarningOfAQueueAtOnce(t *testing.T) {
	slow.Skip(t)
	b := harness.Start(t)
	_, ch := b.DialAMQP(t)

	names := []string{"acknowledged", "paused", "purged"}
	for _, name := range names {
		site{Addresses: b.Addresses, t: t, name: name}.fillQueue(nil)
	}
	wait.Equal(t, "the number of warnings", len(names), func() int {
		for _, name := range names {
			harness.Must(t, getOne(t, ch, name).Nack(false, true))
		}
		wakeup.Sleep(t.Context(), time.Second)
		return len(problemsAt(t, b.API())())
	})

	harness.Must(t, getOne(t, ch, "acknowledged").Ack(false))
	run(t, b.Addresses, "queue pause paused", "queue purge purged")

	wait.Equal(wait.Within(t, kernel.SymptomTime/2), "the number of warnings", 0, func() int {
		return len(problemsAt(t, b.API())())
	})
}

func TestWarningOfAMissingTopicEndsWhenTheTopicIsCreated(t *testing.T) {
	t.Parallel()
	slow.Skip(t)
	b := harness.Start(t)
	consumer, err := kgo.NewClient(kgo.SeedBrokers(b.Kafka), kgo.ConsumeTopics("plant_x2F1")) // it creates no topics
	harness.Must(t, err)
	defer consumer.Close()
	await(t, b.API(), "refusals", "warning", "topic 'plant/1'")

	run(t, b.Addresses, "topic create plant/1")

	wait.Equal(wait.Within(t, kernel.SymptomTime/2), "the number of warnings", 0, func() int {
		return len(problemsAt(t, b.API())())
	})
}

func getOne(t *testing.T, ch *amqp.Channel, queue string) amqp.Delivery {
	d, ok, err := ch.Get(queue, false)
	if err != nil || !ok {
		t.Fatalf("get from %s: got %v and error %v, want a message", queue, ok, err)
	}
	return d
}

// fillQueue declares the site's queue with five messages, and returns a channel with a prefetch of one.
func (s site) fillQueue(args amqp.Table) *amqp.Channel {
	_, ch := s.DialAMQP(s.t)
	harness.Must(s.t, ch.Confirm(false))
	harness.Must(s.t, ch.Qos(1, 0, false))
	_, err := ch.QueueDeclare(s.name, true, false, false, false, args)
	harness.Must(s.t, err)

	for range 5 {
		harness.PublishConfirmed(s.t, ch, "", s.name, amqp.Publishing{})
	}
	return ch
}

// consumeWith returns a step that passes one delivery from the site's queue to handle.
func (s site) consumeWith(ch *amqp.Channel, handle func(amqp.Delivery)) func(context.Context) {
	deliveries, err := ch.Consume(s.name, "", false, false, false, false, nil)
	harness.Must(s.t, err)
	return func(ctx context.Context) {
		select {
		case d := <-deliveries:
			handle(d)
		case <-ctx.Done():
		}
	}
}

func requeueOverAMQP(s site) func(context.Context) {
	return s.consumeWith(s.fillQueue(nil), func(d amqp.Delivery) { _ = d.Nack(false, true) })
}

func rejectThroughARetryQueue(s site) func(context.Context) {
	ch := s.fillQueue(amqp.Table{"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "later"})
	_, err := ch.QueueDeclare("later", true, false, false, false,
		amqp.Table{"x-message-ttl": 500, "x-dead-letter-exchange": "", "x-dead-letter-routing-key": s.name})
	harness.Must(s.t, err)
	return s.consumeWith(ch, func(d amqp.Delivery) { _ = d.Reject(false) })
}

func holdOneJob(s site) func(context.Context) {
	return s.consumeWith(s.fillQueue(nil), func(amqp.Delivery) {})
}

func requeueSomeAndAcknowledgeOthers(s site) func(context.Context) {
	ch, deliveries := s.fillQueue(nil), 0
	return s.consumeWith(ch, func(d amqp.Delivery) {
		deliveries++
		if deliveries%5 != 0 {
			_ = d.Nack(false, true)
			return
		}
		_ = d.Ack(false)
		_ = ch.Publish("", s.name, false, false, amqp.Publishing{})
	})
}

func browseOverHTTP(s site) func(context.Context) {
	s.fillQueue(nil)
	return func(context.Context) {
		_, _ = s.API().Try(http.MethodPost, "queues/%2F/"+s.name+"/get",
			object{"count": 3, "ackmode": "ack_requeue_true", "encoding": "auto"})
	}
}

func releaseInAKafkaShareGroup(s site) func(context.Context) {
	s.fillQueue(nil)
	client := s.DialKafka(s.t, kgo.ShareGroup(s.name), kgo.ConsumeTopics(s.name))
	return func(ctx context.Context) {
		client.PollFetches(ctx).EachRecord(func(r *kgo.Record) { r.Ack(kgo.AckRelease) })
		_ = client.FlushAcks(ctx)
	}
}

// crashOverMQTT returns a persistent session that loses its connection before it acknowledges.
func crashOverMQTT(prefix string) func(site) func(context.Context) {
	return func(s site) func(context.Context) {
		received := make(chan struct{}, 1)
		options := func(o *mqtt.ClientOptions) {
			o.SetCleanSession(false).SetAutoAckDisabled(true).SetAutoReconnect(false)
			o.SetDefaultPublishHandler(func(mqtt.Client, mqtt.Message) { wakeup.Signal(received) })
		}
		first := s.DialMQTT(s.t, s.name, options)
		harness.WaitToken(s.t, first.Subscribe(prefix+s.name, 1, nil))
		harness.WaitToken(s.t, first.Publish(s.name, 1, false, "x"))

		return func(ctx context.Context) {
			if _, socket, err := s.OpenMQTT(s.name, options); err == nil {
				defer socket.Close()
				select {
				case <-received:
				case <-time.After(time.Second):
				}
			}
		}
	}
}

// connectMQTT returns a connection with the site's client ID, or nil.
func (s site) connectMQTT(at harness.Addresses) net.Conn {
	socket, err := net.Dial("tcp", at.MQTT)
	if err != nil {
		return nil
	}
	s.t.Cleanup(func() { _ = socket.Close() })

	connect := packets.NewControlPacket(packets.Connect).(*packets.ConnectPacket)
	connect.ProtocolName = "MQTT"
	connect.ProtocolVersion = 4
	connect.CleanSession = true
	connect.ClientIdentifier = s.name
	if connect.Write(socket) == nil {
		_, _ = packets.ReadPacket(socket) // CONNACK
	}
	return socket
}

// shareAClientID has two clients on different nodes, each of which reconnects when it is disconnected.
func shareAClientID(s site) func(context.Context) {
	here, there := s.Addresses, s.other
	return func(context.Context) {
		here, there = there, here
		if socket := s.connectMQTT(here); socket != nil {
			go func() {
				_, _ = io.Copy(io.Discard, socket)
				_ = socket.Close()
			}()
		}
	}
}

// reconnectOneDevice returns a device that abandons its old connection, or closes it once it has a new one.
func reconnectOneDevice(closes bool) func(site) func(context.Context) {
	return func(s site) func(context.Context) {
		var old net.Conn
		return func(context.Context) {
			socket := s.connectMQTT(s.Addresses)
			if closes && old != nil {
				_ = old.Close()
			}
			old = socket
		}
	}
}

// fillTopic creates the site's topic with ten records. Its group commits an offset, unless that is negative.
func (s site) fillTopic(committed int64) *kadm.Client {
	client := s.DialKafka(s.t, kgo.DefaultProduceTopic(s.name))
	admin := kadm.NewClient(client)
	_, err := admin.CreateTopic(s.t.Context(), 1, -1, nil, s.name)
	harness.Must(s.t, err)

	for range 10 {
		harness.Must(s.t, client.ProduceSync(s.t.Context(), &kgo.Record{}).FirstErr())
	}
	if committed >= 0 {
		harness.Must(s.t, admin.CommitAllOffsets(s.t.Context(), s.name, s.offset(committed)))
	}
	return admin
}

func (s site) offset(at int64) kadm.Offsets {
	return kadm.OffsetsList{{Topic: s.name, At: at, LeaderEpoch: -1}}.Offsets()
}

func (s site) memberOptions() []kgo.Opt {
	return []kgo.Opt{
		kgo.ConsumerGroup(s.name),
		kgo.ConsumeTopics(s.name),
		kgo.DisableAutoCommit(),
		kgo.FetchMaxWait(200 * time.Millisecond),
	}
}

// joinAndLeave is a step in which a new member polls once.
func (s site) joinAndLeave(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, 3*time.Second)
	defer cancel()
	if member, err := s.OpenKafka(s.memberOptions()...); err == nil {
		member.PollFetches(ctx)
		member.Close()
	}
}

// restartAtTheSameRecord returns a consumer that crashes behind its commit, or a reader that never commits.
func restartAtTheSameRecord(hasCommitted bool) func(site) func(context.Context) {
	return func(s site) func(context.Context) {
		if hasCommitted {
			s.fillTopic(1)
		} else {
			s.fillTopic(-1)
		}
		return s.joinAndLeave
	}
}

func restartWithNothingToDo(s site) func(context.Context) {
	s.fillTopic(10)
	return s.joinAndLeave
}

// joinedMember returns a member of the site's group that has got its first records.
func (s site) joinedMember() *kgo.Client {
	member := s.DialKafka(s.t, s.memberOptions()...)
	_, err := harness.Records(s.t.Context(), member, 1)
	harness.Must(s.t, err)
	return member
}

func (s site) epochOffset(at int64) map[string]map[int32]kgo.EpochOffset {
	return map[string]map[int32]kgo.EpochOffset{s.name: {0: {Epoch: -1, Offset: at}}}
}

func commitAsAStranger(s site) func(context.Context) {
	admin := s.fillTopic(-1)
	s.joinedMember()
	return func(ctx context.Context) { _ = admin.CommitAllOffsets(ctx, s.name, s.offset(5)) }
}

// seekBack repeats a fetch on one connection, as librdkafka does after each seek.
func seekBack(s site) func(context.Context) {
	topics, err := s.fillTopic(1).ListTopics(s.t.Context(), s.name)
	harness.Must(s.t, err)
	s.joinedMember()

	topic := topics[s.name]
	leader := s.DialKafka(s.t).Broker(int(topic.Partitions[0].Leader))
	return func(ctx context.Context) {
		partition := kmsg.NewFetchRequestTopicPartition()
		partition.FetchOffset = 1
		partition.PartitionMaxBytes = 1 << 20
		fetch := kmsg.NewPtrFetchRequest()
		fetch.Topics = []kmsg.FetchRequestTopic{{
			Topic:      s.name,
			TopicID:    topic.ID,
			Partitions: []kmsg.FetchRequestTopicPartition{partition},
		}}
		_, _ = fetch.RequestWith(ctx, leader)
	}
}

func pauseAndRepeatTheCommit(s site) func(context.Context) {
	s.fillTopic(1)
	member := s.joinedMember()
	member.PauseFetchTopics(s.name)
	return func(ctx context.Context) { member.CommitOffsetsSync(ctx, s.epochOffset(1), nil) }
}

// loseTheMembership sends the requests of a Java consumer that exceeds max.poll.interval.ms with its first batch.
func loseTheMembership(s site) func(context.Context) {
	client := s.DialKafka(s.t)
	return func(ctx context.Context) {
		join := kmsg.NewPtrJoinGroupRequest()
		join.Group = s.name
		join.SessionTimeoutMillis = 10_000
		join.ProtocolType = "consumer"
		join.Protocols = []kmsg.JoinGroupRequestProtocol{{Name: "range"}}
		joined, err := join.RequestWith(ctx, client)
		if err == nil {
			join.MemberID = joined.MemberID
			joined, err = join.RequestWith(ctx, client)
		}

		if err != nil {
			return
		}

		_, _ = (&kmsg.SyncGroupRequest{
			Group:      s.name,
			Generation: joined.Generation,
			MemberID:   joined.MemberID,
		}).RequestWith(ctx, client)

		_, _ = (&kmsg.LeaveGroupRequest{
			Group:   s.name,
			Members: []kmsg.LeaveGroupRequestMember{{MemberID: joined.MemberID}},
		}).RequestWith(ctx, client)
	}
}

// resubscribeWithNothingToDo is a consumer that unsubscribes after each poll of an idle topic.
func resubscribeWithNothingToDo(s site) func(context.Context) {
	s.fillTopic(10)
	return loseTheMembership(s)
}

// webhook returns a shovel whose endpoint answers every request with a status, and a Retry-After unless that is empty.
func webhook(status int, retryAfter string) func(site) func(context.Context) {
	return func(s site) func(context.Context) {
		endpoint := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			if retryAfter != "" {
				w.Header().Set("Retry-After", retryAfter)
			}
			w.WriteHeader(status)
		}))
		s.t.Cleanup(endpoint.Close)

		ch := s.fillQueue(nil)
		run(s.t, s.Addresses, fmt.Sprintf("shovel set %s src-queue=%s dest-uri=%s", s.name, s.name, endpoint.URL))
		return func(context.Context) { _ = ch.Publish("", s.name, false, false, amqp.Publishing{}) }
	}
}

func routeRecordsWithoutKeys(s site) func(context.Context) {
	run(s.t, s.Addresses, "topic create "+s.name, "topic create unrouted",
		fmt.Sprintf("route set %s %s dev/{key} --dead-letter unrouted", s.name, s.name))
	client := s.DialKafka(s.t, kgo.DefaultProduceTopic(s.name))
	return func(ctx context.Context) { client.ProduceSync(ctx, &kgo.Record{}) }
}
