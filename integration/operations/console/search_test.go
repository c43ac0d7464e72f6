package console

import (
	"encoding/json"
	"fmt"
	"math"
	"net/http"
	"net/url"
	"strings"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

type foundMessage struct {
	Partition, Offset int
	State, Payload    string
	Truncated         bool
	Bytes             int `json:"payload_bytes"`
}

type searchPage struct {
	Messages                 []foundMessage
	Cursor                   string
	Scanned, Position, Total int
	ScannedBytes             int `json:"scanned_bytes"`
}

func searchPath(name, query string) string {
	return "logs/%2F/" + url.PathEscape(name) + "/search?" + query
}

// searchAll follows the cursor of a search to its end, and adds up the responses.
func searchAll(t testing.TB, c harness.API, name, query string) (all searchPage) {
	t.Helper()
	for {
		page := harness.Get[searchPage](t, c, searchPath(name, query+"&cursor="+all.Cursor))
		if page.Position < all.Position || page.Position > page.Total || page.Cursor == "" && page.Position != page.Total {
			t.Errorf("%s: position %d of %d with cursor %q, after position %d",
				query, page.Position, page.Total, page.Cursor, all.Position)
		}

		page.Messages = append(all.Messages, page.Messages...)
		page.Scanned += all.Scanned
		all = page
		if all.Cursor == "" {
			return all
		}
	}
}

// places lists the partitions and offsets of the messages.
func (p searchPage) places() string {
	var list []string
	for _, m := range p.Messages {
		list = append(list, fmt.Sprintf("%d:%d", m.Partition, m.Offset))
	}
	return strings.Join(list, " ")
}

func produce(t testing.TB, producer *kgo.Client, records ...*kgo.Record) {
	t.Helper()
	harness.Must(t, producer.ProduceSync(t.Context(), records...).FirstErr())
}

func TestSearchFindsMessagesOfAllProtocols(t *testing.T) {
	t.Parallel()
	queue, ch := harness.Name("search"), confirmedChannel(t)
	harness.Declare(t, ch, queue)
	harness.PublishConfirmed(t, ch, "", queue, amqp.Publishing{
		Body:      []byte(`{"order":{"id":"A-1"}}`),
		MessageId: "m1",
		Headers: amqp.Table{
			"big":    int64(math.MaxInt64),
			"nested": amqp.Table{"a": "deep"},
		},
	})

	harness.WaitToken(t, shared.DialMQTT(t, queue).Publish(queue, 1, false, `{"order":{"id":"A-2"}}`))
	produce(t, shared.DialKafka(t), &kgo.Record{
		Topic:   queue,
		Key:     []byte("k"),
		Value:   []byte("A-3"),
		Headers: []kgo.RecordHeader{{Key: "big", Value: []byte("1")}},
	})

	for query, want := range map[string]string{
		"":                               "0:0 0:1 0:2",
		"text=A-&count=1":                "0:0 0:1 0:2",
		"text=a-2":                       "",
		"text=a-2&ignore_case=true":      "0:1",
		"text=deep":                      "0:0",
		"key=k":                          "0:2",
		"header=big":                     "0:0 0:2",
		"header=big=9223372036854775807": "0:0",
		"header=message-id=m1":           "0:0",
		"field=order.id=A-2":             "0:1",
		"field=order.id&header=big":      "0:0",
	} {
		if got := searchAll(t, guest(), queue, query).places(); got != want {
			t.Errorf("%s: got %q, want %q", query, got, want)
		}
	}

	if m := searchAll(t, guest(), queue, "text=A-1&truncate=3").Messages[0]; m.Payload != `{"o` || !m.Truncated || m.Bytes != 22 {
		t.Errorf("a match at the end of a truncated payload: got %+v, want 3 of 22 bytes", m)
	}

	for _, query := range []string{
		"count=0", "since=soon", "cursor=x", "cursor=1:0:0", "cursor=0:-1:0", "field=a..b", "header==1", "text=%FF",
	} {
		guest().Expect(t, http.StatusBadRequest, "GET", searchPath(queue, query), "")
	}

	out, code := harness.Command(t, harness.Timeout, "queue", "search", queue, "A-",
		"--header", "message-id", "--since", "1h", "-o", "json", "--url", "http://"+shared.HTTP)
	var listed []foundMessage
	if err := json.Unmarshal([]byte(out), &listed); err != nil || code != 0 ||
		len(listed) != 1 || !strings.Contains(out, "9223372036854775807") {
		t.Errorf("queue search: got exit code %d and %s, want one message with its exact header", code, out)
	}

	out, code = harness.Command(t, harness.Timeout, "topic", "search", queue, "--limit", "2", "--url", "http://"+shared.HTTP)
	if code != 0 || !strings.Contains(out, "A-2") || strings.Contains(out, "A-3") || !strings.Contains(out, "--cursor 0:2:3") {
		t.Errorf("topic search: got exit code %d and %s, want two messages and a cursor", code, out)
	}
}

func TestSearchByTopicIgnoresForgedKeys(t *testing.T) {
	name := harness.Name("history")
	root := strings.ReplaceAll(name, "-", "")
	_, ch := shared.DialAMQP(t)
	harness.Declare(t, ch, name, root+"/#")
	harness.Must(t, ch.Confirm(false))
	own, forged := root+"/1/state", amqp.Table{"x-kafka-key": root + "/1/state"}

	harness.WaitToken(t, shared.DialMQTT(t, "").Publish(own, 1, false, "mqtt"))
	harness.PublishConfirmed(t, ch, "amq.topic", root+".1.state", amqp.Publishing{Body: []byte("amqp")})
	guest().Must(t, "POST", "publish/%2F?mqtt_topic="+own, "http")
	harness.PublishConfirmed(t, ch, "amq.topic", root+"/2/state", amqp.Publishing{Body: []byte("other"), Headers: forged})
	harness.PublishConfirmed(t, ch, "", name, amqp.Publishing{Body: []byte("direct"), Headers: forged})
	guest().Must(t, "POST", "publish/%2F?kafka_topic="+name+"&key="+own, "http record")
	produce(t, shared.DialKafka(t), &kgo.Record{Topic: name, Key: []byte(own), Value: []byte("kafka")})

	for filter, want := range map[string]string{
		own:               "mqtt amqp http",
		own + "/#":        "mqtt amqp http",
		root + "/+/state": "mqtt amqp http other",
		"#":               "mqtt amqp http other",
		root + "/+":       "",
	} {
		var found []struct{ Payload string }
		out := harness.ExpectOutput(t, 0, []string{
			"queue", "search", name, "--mqtt-topic", filter, "-o", "json", "--url", "http://" + shared.HTTP,
		})
		harness.Must(t, json.Unmarshal([]byte(out), &found))

		var payloads []string
		for _, m := range found {
			payloads = append(payloads, m.Payload)
		}
		if got := strings.Join(payloads, " "); got != want {
			t.Errorf("the messages of %s: got %q, want %q", filter, got, want)
		}
	}
	guest().Expect(t, http.StatusBadRequest, "GET", searchPath(name, "topic=a%23b"), nil)
}

func TestSearchReportsDeliveryStates(t *testing.T) {
	t.Parallel()
	for name, arguments := range map[string]amqp.Table{"plain": nil, "priority": {"x-max-priority": 5}} {
		t.Run(name, func(t *testing.T) {
			queue, ch := harness.Name("states"), confirmedChannel(t)
			_, err := ch.QueueDeclare(queue, true, false, false, false, arguments)
			harness.Must(t, err)
			for range 4 {
				harness.PublishConfirmed(t, ch, "", queue, amqp.Publishing{Priority: 1})
			}
			var taken [3]amqp.Delivery
			for i := range taken {
				taken[i], _, err = ch.Get(queue, false)
				harness.Must(t, err)
			}

			harness.Must(t, taken[1].Reject(false))
			harness.Must(t, taken[2].Reject(true))
			wait.Equal(t, "the messages are unacked, settled, ready and ready", "unacked settled ready ready", func() string {
				var states []string
				for _, m := range searchAll(t, guest(), queue, "").Messages {
					states = append(states, m.State)
				}
				return strings.Join(states, " ")
			})
		})
	}
}

func TestSearchCoversPartitionsAndTimeRanges(t *testing.T) {
	t.Parallel()
	topic := harness.Name("times")
	guest().Expect(t, http.StatusCreated, "PUT", "topics/%2F/"+topic, `{"partitions":3}`)

	start := time.Now().Add(-time.Minute).Truncate(time.Second).UTC()
	at := func(second int) time.Time { return start.Add(time.Duration(second) * time.Second) }
	producer := shared.DialKafka(t, kgo.RecordPartitioner(kgo.ManualPartitioner()))
	for partition, seconds := range map[int32][]int{0: {1, 2, 5, 9, 4}, 2: {3, 6}} { // partition 1 stays empty
		for _, second := range seconds {
			produce(t, producer, &kgo.Record{Topic: topic, Partition: partition, Timestamp: at(second)})
		}
	}

	found := searchAll(t, guest(), topic, "count=1&since="+at(4).Format(time.RFC3339)+"&until="+at(9).Format(time.RFC3339))
	if got, want := found.places(), "0:2 0:4 2:1"; got != want || found.Scanned != 4 {
		t.Errorf("got %q after %d records, want %q after 4", got, found.Scanned, want)
	}
	if found := searchAll(t, guest(), topic, "since="+at(10).Format(time.RFC3339)); found.Scanned != 0 {
		t.Errorf("a search after the newest record examined %d, want 0", found.Scanned)
	}

	// A search does not follow a partition that grows.
	first := harness.Get[searchPage](t, guest(), searchPath(topic, "count=1"))
	produce(t, producer, &kgo.Record{Topic: topic})
	if got, want := harness.Get[searchPage](t, guest(),
		searchPath(topic, "cursor="+first.Cursor)).places(), "0:1 0:2 0:3 0:4 2:0 2:1"; got != want {
		t.Errorf("resumed search: got %q, want %q", got, want)
	}
}

func TestSearchFindsOnlyCommittedRecords(t *testing.T) {
	t.Parallel()
	topic := harness.Name("committed")
	guest().Expect(t, http.StatusCreated, "PUT", "topics/%2F/"+topic, `{}`)

	producer := shared.DialKafka(t, kgo.TransactionalID(topic))
	begin := func(value string) {
		harness.Must(t, producer.BeginTransaction())
		produce(t, producer, &kgo.Record{Topic: topic, Value: []byte(value)})
	}

	begin("aborted")
	harness.Must(t, producer.EndTransaction(t.Context(), kgo.TryAbort))
	begin("committed")
	harness.Must(t, producer.EndTransaction(t.Context(), kgo.TryCommit))
	begin("open")
	if found := searchAll(t, guest(), topic, ""); len(found.Messages) != 1 || found.Messages[0].Payload != "committed" {
		t.Errorf("got %+v, want only the committed record", found.Messages)
	}
}

// The limit of a request counts decompressed bytes.
func TestSearchBoundsWorkOnCompressedRecords(t *testing.T) {
	slow.Skip(t)
	t.Parallel()

	topic := harness.Name("compressed")
	guest().Expect(t, http.StatusCreated, "PUT", "topics/%2F/"+topic, `{}`)
	producer := shared.DialKafka(t, kgo.ProducerBatchCompression(kgo.ZstdCompression()))
	value := []byte(strings.Repeat("a", 900<<10))
	records := make([]*kgo.Record, 400)
	for i := range records {
		records[i] = &kgo.Record{Topic: topic, Value: value}
	}
	produce(t, producer, append(records, &kgo.Record{Topic: topic, Value: []byte("needle")})...)

	if page := harness.Get[searchPage](t, guest(), searchPath(topic, "text=needle")); page.Cursor == "" ||
		page.Scanned == 0 || page.ScannedBytes > 330<<20 {
		t.Errorf("first response: got %d bytes and cursor %q, want at most 330 MiB and a cursor", page.ScannedBytes, page.Cursor)
	}
	if found := searchAll(t, guest(), topic, "text=needle"); found.places() != "0:400" || found.Scanned != 401 {
		t.Errorf("got %q after %d records, want 0:400 after 401", found.places(), found.Scanned)
	}
	if page := harness.Get[searchPage](t, guest(), searchPath(topic, "truncate=8000000")); len(page.Messages) > 7 {
		t.Errorf("got %d matches of 900 KiB in one response, want at most 7", len(page.Messages))
	}
}

func TestSearchWorksOnEveryNode(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	c := harness.StartCluster(t, harness.ClusterConfig{Nodes: 3, Guest: true})

	first := c.Nodes[0]
	basic(first.HTTP, "guest", "guest").Expect(t, http.StatusCreated, "PUT", "topics/%2F/spread",
		`{"partitions":3,"placement":"spread"}`)

	producer := first.DialKafka(t, kgo.RecordPartitioner(kgo.ManualPartitioner()))
	for partition := range int32(3) {
		produce(t, producer, &kgo.Record{Topic: "spread", Partition: partition}, &kgo.Record{
			Topic:     "spread",
			Partition: partition,
			Value:     []byte("needle"),
		})
	}

	var page searchPage
	for i, n := range c.Nodes { // each continues at the cursor of the one before
		node := basic(n.HTTP, "guest", "guest")
		wait.Equal(t, "the node knows the topic", http.StatusOK, func() int {
			return node.Status(t, "GET", searchPath("spread", ""))
		})
		page = harness.Get[searchPage](t, node, searchPath("spread", "text=needle&count=1&cursor="+page.Cursor))
		if want := fmt.Sprintf("%d:1", i); page.places() != want {
			t.Errorf("node %d: got %q, want %q", n.ID, page.places(), want)
		}
	}
}

func TestAllowedReportsOwnPermissions(t *testing.T) {
	t.Parallel()
	mine := harness.Name("mine")
	user, _ := addUser(t, "^"+mine)
	nobody, _ := addUser(t, "")
	query := url.Values{"check": {
		`["/","read","queue","` + mine + `"]`, `["/","configure","vhost",""]`, `["/","write","exchange","amq.default"]`,
		`["/","write","mqtt","a/b"]`, `["missing","read","queue","` + mine + `"]`,
	}}

	for want, c := range map[string]harness.API{
		"[true,true,true,true,false]":     guest(),
		"[true,true,false,false,false]":   user,
		"[false,false,false,false,false]": nobody,
	} {
		if got := c.Expect(t, http.StatusOK, "GET", "allowed?"+query.Encode(), ""); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
	user.Expect(t, http.StatusBadRequest, "GET", "allowed?check=read", "")
}

// BenchmarkSearch searches a million messages of 200 bytes through the HTTP API.
func BenchmarkSearch(b *testing.B) {
	const messages = 1_000_000
	topic := harness.Name("million")
	guest().Expect(b, http.StatusCreated, "PUT", "topics/%2F/"+topic, `{}`)

	producer := shared.DialKafka(b, kgo.ProducerBatchCompression(kgo.NoCompression()), kgo.ProducerBatchMaxBytes(16<<10))
	records := make([]*kgo.Record, 10_000)
	for n := 0; n < messages; n += len(records) {
		for i := range records {
			text := fmt.Sprintf(
				`{"customer":{"id":%d,"name":"Anna Example"},"items":[{"sku":"B-17","quantity":2}],"order":"A-%07d","note":"`,
				i, n+i)
			records[i] = &kgo.Record{
				Topic: topic,
				Value: []byte(text + strings.Repeat("Leave at the door. ", 9)[:198-len(text)] + `"}`),
			}
		}
		produce(b, producer, records...)
	}

	for _, search := range [][2]string{
		{"text", "text=A-0999999"},
		{"ignore-case", "text=a-0999999&ignore_case=true"},
		{"field", "field=order=A-0999999"},
	} {
		b.Run(search[0], func(b *testing.B) {
			for b.Loop() {
				if found := searchAll(b, guest(), topic, search[1]); len(found.Messages) != 1 || found.Scanned != messages {
					b.Fatalf("got %q after %d records, want one match after %d", found.places(), found.Scanned, messages)
				}
			}
			b.ReportMetric(float64(b.N)*messages/b.Elapsed().Seconds(), "messages/s")
		})
	}
}
