package quota

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	mqtt "github.com/eclipse/paho.mqtt.golang"
	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// awaitRefusals waits until the tenant's storage quota has refused n more writes.
func (v tenant) awaitRefusals(n float64) {
	v.t.Helper()
	count := func() float64 {
		sum, _ := harness.SumSeries(v.api().Must(v.t, "GET", "/metrics", nil), `trivium_quota_refused_total{vhost="`+v.name+`"}`)
		return sum
	}
	want := count() + n
	wait.AtLeast(v.t, "refusals by the storage quota", want, func() float64 { return count() })
}

func TestDeadLettersInARingStopAtTwiceTheQuota(t *testing.T) {
	slow.Skip(t)
	t.Parallel()

	const limit = 10 << 20
	v := newTenant(t, shared, object{"max-stored-bytes": limit})
	_, ch := v.amqp()
	harness.Must(t, ch.ExchangeDeclare("all", "fanout", true, false, false, false, nil))
	for i := range 10 {
		q, err := ch.QueueDeclare(fmt.Sprint("q", i), true, false, false, false, amqp.Table{
			"x-message-ttl":          10,
			"x-dead-letter-exchange": "all",
		})
		harness.Must(t, err)
		harness.Must(t, ch.QueueBind(q.Name, "", "all", false, nil))
	}

	harness.PublishConfirmed(t, ch, "all", "", amqp.Publishing{Body: make([]byte, 100_000)})
	v.awaitRefusals(500)
	if got := v.usage("max-stored-bytes"); got > 20*limit {
		t.Errorf("got %d stored bytes, want about twice the quota of %d", got, limit)
	}
	v.api().Must(t, "DELETE", "vhosts/"+v.name, nil)
}

func TestOnlyTransfersPassBeyondTwiceTheQuota(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	v := newSmallTenant(t)

	_, ch := v.amqp()
	harness.Declare(t, ch, "dead")
	for _, name := range []string{"a", "b"} {
		harness.Declare(t, ch, name)
		harness.Must(t, ch.QueueBind(name, "", "amq.fanout", false, nil))
	}

	for queue, exchange := range map[string]string{"one": "", "two": "amq.fanout"} {
		_, err := ch.QueueDeclare(queue, true, false, false, false, amqp.Table{
			"x-dead-letter-exchange":    exchange,
			"x-dead-letter-routing-key": "dead",
		})
		harness.Must(t, err)
		harness.PublishConfirmed(t, ch, "", queue, amqp.Publishing{})
	}

	fill(t, ch, "", "ballast", amqp.Publishing{})
	v.limit(object{"max-stored-bytes": 1000})
	reject := func(queue, target string) <-chan amqp.Delivery {
		d, _, err := ch.Get(queue, false)
		harness.Must(t, err)
		harness.Must(t, d.Reject(false))
		deliveries, err := ch.Consume(target, "", true, false, false, false, nil)
		harness.Must(t, err)
		return deliveries
	}

	harness.Receive(t, reject("one", "dead"))
	copies := reject("two", "a")
	v.awaitRefusals(1)

	v.limit(object{"max-stored-bytes": nil})
	harness.Receive(t, copies)
}

func TestDelayedMessageWaitsBeyondTwiceTheQuota(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	v := newSmallTenant(t)

	_, ch := v.amqp()
	harness.Must(t, ch.ExchangeDeclare("x", "x-delayed-message", true, false, false, false,
		amqp.Table{"x-delayed-type": "fanout"}))
	for _, name := range []string{"a", "b"} {
		harness.Declare(t, ch, name)
		harness.Must(t, ch.QueueBind(name, "", "x", false, nil))
	}

	harness.Declare(t, ch, "ballast")
	harness.PublishConfirmed(t, ch, "", "ballast", amqp.Publishing{Body: make([]byte, 100_000)})
	// The delay must outlast the change of the quota.
	harness.PublishConfirmed(t, ch, "x", "", amqp.Publishing{Headers: amqp.Table{"x-delay": int32(8000)}})
	v.limit(object{"max-stored-bytes": 1000})
	v.awaitRefusals(1)
	if _, ok, err := ch.Get("a", true); ok || err != nil {
		t.Fatalf("basic.get beyond twice the quota = %v, %v, want no message", ok, err)
	}

	v.limit(object{"max-stored-bytes": nil})
	for _, name := range []string{"a", "b"} {
		deliveries, err := ch.Consume(name, "", true, false, false, false, nil)
		harness.Must(t, err)
		harness.Receive(t, deliveries)
	}
}

func TestLocalShovelKeepsToTheRate(t *testing.T) {
	slow.Skip(t)
	t.Parallel()

	const messages, rate = 60, 20
	v := newTenant(t, shared, object{})
	_, ch := v.amqp()
	harness.Declare(t, ch, "from")
	harness.Declare(t, ch, "to")
	for range messages {
		harness.PublishConfirmed(t, ch, "", "from", amqp.Publishing{})
	}
	v.limit(object{"max-message-rate": rate})
	begin := time.Now()
	v.api().Must(t, "PUT", "parameters/shovel/"+v.name+"/s", object{"value": object{
		"src-uri":    "amqp:///" + v.name,
		"src-queue":  "from",
		"dest-uri":   "amqp:///" + v.name,
		"dest-queue": "to",
	}})

	deliveries, err := ch.Consume("to", "", true, false, false, false, nil)
	harness.Must(t, err)
	for range messages {
		harness.Receive(t, deliveries)
	}

	// The burst takes a second off.
	if took, least := time.Since(begin), (messages/rate-1)*time.Second*3/4; took < least {
		t.Errorf("shoveling took %v, want at least %v", took, least)
	}
}

func TestNewOffsetsStopAtTwiceTheQuota(t *testing.T) {
	v := newTenant(t, shared, object{"max-stored-bytes": 100_000})
	admin := kadm.NewClient(v.kafka())

	_, err := admin.CreateTopic(t.Context(), 11, 1, nil, "t")
	harness.Must(t, err)
	commit := func(group int, partitions int32) kadm.OffsetResponses {
		var offsets kadm.Offsets
		for p := range partitions {
			offsets.Add(kadm.Offset{Topic: "t", Partition: p, LeaderEpoch: -1, Metadata: strings.Repeat("m", 4000)})
		}
		results, err := admin.CommitOffsets(t.Context(), fmt.Sprint("g", group), offsets)
		harness.Must(t, err)
		return results
	}

	groups := 0
	for groups < 50 && commit(groups, 10).Ok() {
		groups++
	}
	if groups < 4 || groups > 7 {
		t.Errorf("got %d groups with 40 KB of offsets, want about 5", groups)
	}

	results := commit(0, 11)["t"]
	if results[0].Err != nil || !errors.Is(results[10].Err, kerr.PolicyViolation) {
		t.Errorf("got %v for an existing offset and %v for a new one, want success and POLICY_VIOLATION",
			results[0].Err, results[10].Err)
	}

	_, err = admin.DeleteGroups(t.Context(), "g0", "g1", "g2", "g3")
	harness.Must(t, err)
	wait.For(t, "room for new offsets", func() bool { return commit(0, 1).Ok() })
}

func TestOffsetsExpireUnlessTheGroupHasMembers(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	b := harness.Start(t, "--kafka-offsets-retention", "2s")
	v := newTenant(t, b.Addresses, object{})

	member := v.kafka(kgo.ConsumerGroup("used"), kgo.ConsumeTopics("t"), kgo.DisableAutoCommit())
	harness.Must(t, member.ProduceSync(t.Context(), &kgo.Record{Topic: "t"}).FirstErr())
	harness.Must(t, member.CommitRecords(t.Context(), member.PollFetches(t.Context()).Records()...))
	admin := kadm.NewClient(v.kafka())
	harness.Must(t, admin.CommitAllOffsets(t.Context(), "unused", kadm.Offsets{"t": {0: {Topic: "t", At: 1, LeaderEpoch: -1}}}))
	hasOffsets := func(group string) bool {
		offsets, err := admin.FetchOffsets(t.Context(), group)
		if !errors.Is(err, kerr.GroupIDNotFound) {
			harness.Must(t, err)
		}
		return len(offsets) > 0
	}

	wait.For(t, "the unused group to expire", func() bool { return !hasOffsets("unused") })
	if !hasOffsets("used") {
		t.Fatal("a group with a member has lost its offsets")
	}

	left := time.Now()
	member.LeaveGroup()
	wait.For(t, "the empty group to expire", func() bool { return !hasOffsets("used") })
	if kept := time.Since(left); kept < 1900*time.Millisecond {
		t.Errorf("the offsets were kept for %v after the last member left, want 2s", kept)
	}
}

func TestConsumersKeepToTheirRate(t *testing.T) {
	slow.Skip(t)
	const (
		messages = 40
		size     = 10_000
		rate     = 100_000
	)
	// Each function prepares a consumer, and returns what receives all messages once the rate is set.
	for name, prepare := range map[string]func(*testing.T, tenant, *amqp.Channel) func(){
		"basic.consume": func(t *testing.T, _ tenant, ch *amqp.Channel) func() {
			return func() {
				harness.Must(t, ch.Qos(2, 0, false))
				deliveries, err := ch.Consume("q", "", false, false, false, false, nil)
				harness.Must(t, err)
				for range messages {
					harness.Must(t, harness.Receive(t, deliveries).Ack(false))
				}
			}
		},
		"basic.get": func(t *testing.T, _ tenant, ch *amqp.Channel) func() {
			return func() {
				for range messages {
					if _, ok, err := ch.Get("q", true); !ok {
						t.Fatalf("got no message, error %v", err)
					}
				}
			}
		},
		"MQTT session": func(t *testing.T, v tenant, _ *amqp.Channel) func() {
			received := make(chan bool, messages)
			c := v.mqtt(func(o *mqtt.ClientOptions) { o.SetCleanSession(false) })
			c.Subscribe("q", 1, func(mqtt.Client, mqtt.Message) { received <- true }).Wait()
			return func() {
				for range messages {
					harness.Receive(t, received)
				}
			}
		},
		"ShareFetch": func(t *testing.T, v tenant, _ *amqp.Channel) func() {
			return func() {
				c := v.kafka(kgo.ShareGroup("q"), kgo.ConsumeTopics("q"))
				for n := 0; n < messages; {
					fetches := c.PollFetches(t.Context())
					harness.Must(t, fetches.Err())
					n += fetches.NumRecords()
				}
			}
		},
		"Fetch": func(t *testing.T, v tenant, _ *amqp.Channel) func() {
			return func() {
				c := v.kafka(kgo.ConsumeTopics("q"))
				for n := 0; n < messages; {
					fetches := c.PollFetches(t.Context())
					harness.Must(t, fetches.Err())
					n += fetches.NumRecords()
				}
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			v := newTenant(t, shared, object{"max-consume-byte-rate": rate})

			_, ch := v.amqp()
			harness.Declare(t, ch, "q", "q")
			consume := prepare(t, v, ch)
			begin := time.Now()
			for range messages {
				harness.PublishConfirmed(t, ch, "amq.topic", "q", amqp.Publishing{
					Body:         make([]byte, size),
					DeliveryMode: amqp.Persistent,
				})
			}

			consume()
			// The burst and the last read each take a second off.
			if took, least := time.Since(begin), (messages*size/rate-2)*time.Second*9/10; took < least {
				t.Errorf("consuming took %v, want at least %v", took, least)
			}
		})
	}
}
