package console

import (
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	mqtt "github.com/eclipse/paho.mqtt.golang"
	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

type browsePage struct {
	Cursor   string
	Messages []struct {
		Payload, Protocol, Topic string
		Encoding                 string `json:"payload_encoding"`
		Truncated                bool
		Settled                  *bool
	}
	More bool
}

func (p browsePage) payloads() string {
	var list []string
	for _, m := range p.Messages {
		list = append(list, m.Payload)
	}
	return strings.Join(list, " ")
}

func confirmedChannel(t *testing.T) *amqp.Channel {
	_, ch := shared.DialAMQP(t)
	harness.Must(t, ch.Confirm(false))
	return ch
}

// Browsing shows messages of all protocols, including acknowledged ones, and does not
// deliver them.
func TestBrowseDoesNotConsume(t *testing.T) {
	t.Parallel()
	queue, ch := harness.Name("browse"), confirmedChannel(t)
	harness.Declare(t, ch, queue)
	harness.PublishConfirmed(t, ch, "", queue, amqp.Publishing{Body: []byte("aé")})
	harness.WaitToken(t, shared.DialMQTT(t, queue).Publish(queue, 1, false, []byte{0xff, 0}))
	harness.Must(t, shared.DialKafka(t).ProduceSync(t.Context(), &kgo.Record{Topic: queue, Value: []byte("k")}).FirstErr())
	_, _, err := ch.Get(queue, true)
	harness.Must(t, err)

	var page browsePage
	wait.For(t, "the first message is settled", func() bool {
		page = harness.Get[browsePage](t, guest(), "logs/%2F/"+queue+"/messages?truncate=2")
		return *page.Messages[0].Settled
	})

	var got []string
	for _, m := range page.Messages {
		got = append(got, fmt.Sprint(m.Protocol, " ", m.Payload, " ", m.Encoding, " ", m.Truncated, *m.Settled))
	}
	if want := []string{
		"amqp a string true true",
		"mqtt /wA= base64 false false",
		"kafka k string false false",
	}; !slices.Equal(got, want) {
		t.Errorf("protocol, payload, encoding, truncated and settled: got %q, want %q", got, want)
	}
	if d, ok, err := ch.Get(queue, true); err != nil || !ok || d.Redelivered || d.MessageCount != 1 {
		t.Errorf("basic.get after browsing: got %+v, error %v; want a first delivery and one more message", d, err)
	}
}

func TestBrowsePositions(t *testing.T) {
	t.Parallel()
	topic := harness.Name("positions")
	guest().Expect(t, http.StatusCreated, "PUT", "topics/%2F/"+topic, `{"partitions":3}`)

	start := time.Now().Add(-time.Minute).Truncate(time.Second).UTC()
	var records []*kgo.Record
	for i := range 10 { // compressed batches in partitions 0 and 1; partition 2 stays empty
		records = append(records, &kgo.Record{
			Topic:     topic,
			Partition: int32(i % 2),
			Key: make([]byte,
				200),
			Value:     []byte(strconv.Itoa(i)),
			Timestamp: start.Add(time.Duration(i) * time.Second),
		})
	}

	producer := shared.DialKafka(t, kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.ProducerBatchCompression(kgo.ZstdCompression()))
	harness.Must(t, producer.ProduceSync(t.Context(), records...).FirstErr())

	path := "logs/%2F/" + topic + "/messages?"
	for query, want := range map[string]string{
		"count=3":            "7 8 9",
		"count=3&from=start": "0 1 2",
		"from=end":           "",
		"from=3":             "6 7 8 9",
		"from=3&partition=1": "7 9",
		"from=99":            "",
		"count=2&from=" + start.Add(5*time.Second).Format(time.RFC3339): "5 6",
	} {
		if got := harness.Get[browsePage](t, guest(), path+query).payloads(); got != want {
			t.Errorf("%s: got %q, want %q", query, got, want)
		}
	}

	for _, query := range []string{"count=0", "count=501", "from=soon", "partition=3", "cursor=x", "truncate=-1", "kind=other"} {
		guest().Expect(t, http.StatusBadRequest, "GET", path+query, "")
	}
	guest().Expect(t, http.StatusNotFound, "GET", path+"cursor=7:0", "")

	page := harness.Get[browsePage](t, guest(), path+"from=start&count=3")
	for _, want := range []string{"3 4 5", "6 7 8", "9", ""} {
		page = harness.Get[browsePage](t, guest(), path+"count=3&cursor="+page.Cursor)
		if page.payloads() != want {
			t.Fatalf("next page: got %q, want %q", page.payloads(), want)
		}
	}

	harness.Must(t, producer.ProduceSync(t.Context(), &kgo.Record{Topic: topic, Partition: 2, Value: []byte("new")}).FirstErr())
	if got := harness.Get[browsePage](t, guest(), path+"cursor="+page.Cursor).payloads(); got != "new" {
		t.Errorf("tail: got %q, want the new message", got)
	}
}

// A response stops at 8 MiB, and its cursor continues without a gap.
func TestBrowseBoundsResponseSize(t *testing.T) {
	t.Parallel()
	queue, ch := harness.Name("large"), confirmedChannel(t)
	harness.Declare(t, ch, queue)
	for range 5 {
		harness.PublishConfirmed(t, ch, "", queue, amqp.Publishing{Body: []byte(strings.Repeat("x", 3<<20))})
	}
	path := "logs/%2F/" + queue + "/messages?truncate=8000000"
	first := harness.Get[browsePage](t, guest(), path+"&from=start")
	second := harness.Get[browsePage](t, guest(), path+"&cursor="+first.Cursor)

	if len(first.Messages) != 3 || len(second.Messages) != 2 {
		t.Errorf("page sizes: got %d and %d, want 3 and 2", len(first.Messages), len(second.Messages))
	}
}

func TestBrowseAndSearchNeedReadPermission(t *testing.T) {
	t.Parallel()
	mine := harness.Name("mine")
	theirs := harness.Name("theirs")
	ch := confirmedChannel(t)
	harness.Declare(t, ch, mine)
	harness.Declare(t, ch, theirs)
	_, err := ch.QueueDeclare(mine+"-exclusive", false, false, true, false, nil)
	harness.Must(t, err)
	share := "$share/" + mine + "/" + theirs
	harness.Declare(t, ch, share)
	filter := theirs + "/#"
	harness.WaitToken(t, shared.DialMQTT(t, theirs, persistent).Subscribe("$share/"+theirs+"/"+filter, 1, nil))
	user, _ := addUser(t, `^(\$share/)?`+mine)
	monitor := harness.Name("monitor")
	guest().Expect(t, http.StatusCreated, "PUT", "users/"+monitor, `{"password":"secret","tags":"monitoring"}`)

	for _, action := range []string{"/messages", "/search"} {
		for name, want := range map[string]int{
			mine:                200,
			theirs:              401,
			share:               401,
			filter:              401,
			mine + "-exclusive": 400,
			mine + "-missing":   404,
		} {
			user.Expect(t, want, "GET", "logs/%2F/"+url.PathEscape(name)+action, "")
		}
		guest().Expect(t, http.StatusOK, "GET", "logs/%2F/"+url.PathEscape(filter)+action, "")
		basic(shared.HTTP, monitor, "secret").Expect(t, http.StatusUnauthorized, "GET", "logs/%2F/"+mine+action, "")
	}
	basic(shared.HTTP, monitor, "secret").Expect(t, http.StatusOK, "GET", "logs/%2F/"+mine, "")
}

func persistent(o *mqtt.ClientOptions) { o.SetCleanSession(false) }

// logGroups summarizes the groups of a log as c sees them.
func logGroups(t *testing.T, c harness.API, name string) string {
	type consumer struct {
		Protocol string
		Unacked  int `json:"messages_unacknowledged"`
	}
	log := harness.Get[struct {
		Groups []struct {
			Kind      string
			Lag       int
			Consumers []consumer
		} `json:"group_details"`
	}](t, c, "logs/%2F/"+name)
	return fmt.Sprint(log.Groups)
}

func awaitGroups(t *testing.T, c harness.API, name, want string) {
	t.Helper()
	defer func() {
		if t.Failed() {
			t.Logf("got %s", logGroups(t, c, name))
		}
	}()
	wait.Equal(t, "the groups are "+want, want, func() string { return logGroups(t, c, name) })
}

func TestLogShowsConsumersOfAllProtocols(t *testing.T) {
	t.Parallel()
	queue, ch := harness.Name("log"), confirmedChannel(t)
	harness.Declare(t, ch, queue)
	for range 5 {
		harness.PublishConfirmed(t, ch, "", queue, amqp.Publishing{DeliveryMode: amqp.Persistent, Body: []byte("m")})
	}
	harness.Must(t, ch.Qos(2, 0, false))
	deliveries, err := ch.Consume(queue, "worker", false, false, false, false, nil)
	harness.Must(t, err)
	harness.Receive(t, deliveries)
	harness.Receive(t, deliveries)
	subscriber := shared.DialMQTT(t, queue, func(o *mqtt.ClientOptions) { o.SetAutoAckDisabled(true) })
	harness.WaitToken(t, subscriber.Subscribe("$queue/"+queue, 1, func(mqtt.Client, mqtt.Message) {}))

	// The Kafka group has the queue's name, which must not confuse the rewind below.
	member := shared.DialKafka(t, kgo.ConsumeTopics(queue), kgo.ConsumerGroup(queue), kgo.DisableAutoCommit())
	records, err := harness.Records(t.Context(), member, 5)
	harness.Must(t, err)
	harness.Must(t, member.CommitRecords(t.Context(), records[0]))

	awaitGroups(t, guest(), queue, "[{queue 5 [{amqp 2} {mqtt 3}]} {kafka 4 [{kafka 0}]}]")
	stranger, _ := addUser(t, "^other$")
	awaitGroups(t, stranger, queue, "[{queue 5 []}]")
	stranger.Expect(t, http.StatusNotFound, "GET", "kafka-groups/%2F/"+queue, "")
	if got, want := guest().Expect(t, http.StatusOK, "GET",
		"kafka-groups?columns=members,lag&name="+queue, ""), `[{"lag":4,"members":1}]`; got != want {
		t.Errorf("Kafka groups: got %s, want %s", got, want)
	}

	rewind, body := "groups/%2F/"+queue+"/rewind", `{"to":"end","kind":"kafka","topic":"`+queue+`"}`
	guest().Expect(t, http.StatusBadRequest, "POST", rewind, body) // the group has a member
	member.Close()
	awaitGroups(t, guest(), queue, "[{queue 5 [{amqp 2} {mqtt 3}]} {kafka 4 []}]")
	guest().Expect(t, http.StatusNotFound, "POST", rewind, `{"to":"end","kind":"kafka","topic":"other"}`)
	guest().Expect(t, http.StatusNoContent, "POST", rewind, body)
	awaitGroups(t, guest(), queue, "[{queue 5 [{amqp 2} {mqtt 3}]} {kafka 0 []}]")
}

// A stream consumer has a position of its own. A Kafka share consumer appears in the group
// that it shares with other protocols.
func TestLogShowsStreamAndShareConsumers(t *testing.T) {
	t.Parallel()
	stream := harness.Name("stream")
	queue := harness.Name("shared")
	ch := confirmedChannel(t)
	_, err := ch.QueueDeclare(stream, true, false, false, false, amqp.Table{"x-queue-type": "stream"})
	harness.Must(t, err)
	harness.Declare(t, ch, queue)
	for _, name := range []string{stream, stream, stream, queue} {
		harness.PublishConfirmed(t, ch, "", name, amqp.Publishing{Body: []byte("m")})
	}
	harness.Must(t, ch.Qos(1, 0, false))
	deliveries, err := ch.Consume(stream, "reader", false, false, false, false, amqp.Table{"x-stream-offset": "first"})
	harness.Must(t, err)
	harness.Receive(t, deliveries)
	_, err = harness.Records(t.Context(), shared.DialKafka(t, kgo.ConsumeTopics(queue), kgo.ShareGroup(queue)), 1)
	harness.Must(t, err)

	awaitGroups(t, guest(), stream, "[{replay 2 [{amqp 0}]}]")
	awaitGroups(t, guest(), queue, "[{queue 1 [{kafka 1}]}]")
	if page := harness.Get[browsePage](t, guest(), "logs/%2F/"+stream+"/messages"); page.Messages[0].Settled != nil {
		t.Error("a stream's message has a settled state, want none")
	}
}
