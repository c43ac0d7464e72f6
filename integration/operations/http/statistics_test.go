package http

import (
	"context"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// number returns the number at a dotted path of o, or -1 if there is none.
func number(o object, path string) float64 {
	var v any = o
	for name := range strings.SplitSeq(path, ".") {
		m, _ := v.(object)
		v = m[name]
	}

	if n, ok := v.(float64); ok {
		return n
	}
	return -1
}

// awaitFields polls path until the numeric fields have the wanted values.
func awaitFields(t *testing.T, u harness.API, path string, want map[string]float64) (o object) {
	t.Helper()
	var mismatch string
	defer func() {
		if mismatch != "" {
			t.Log(mismatch)
		}
	}()

	wait.Equal(t, "the fields of "+path, "", func() string {
		o, mismatch = harness.Get[object](t, u, path), ""
		for field, n := range want {
			if got := number(o, field); got != n {
				mismatch += fmt.Sprintf("%s: got %v, want %v\n", field, got, n)
			}
		}
		return mismatch
	})
	return o
}

// scrape returns the per-object metrics of all nodes.
func scrape(t *testing.T, nodes []harness.Addresses) (page string) {
	t.Helper()
	for _, at := range nodes {
		page += at.API().Must(t, "GET", "/metrics/per-object", "")
	}
	return page
}

// wantLines checks that page has each line once.
func wantLines(t *testing.T, page string, lines ...string) {
	t.Helper()
	for _, line := range lines {
		if n := strings.Count(page, "\n"+line+"\n"); n != 1 {
			t.Errorf("the metrics have %q %d times, want once:\n%s", line, n, page)
		}
	}
}

func TestStatistics(t *testing.T) {
	t.Parallel()
	at := harness.Start(t).Addresses
	checkQueueStatistics(t, at, at)
	checkKafkaGroup(t, at, at)
}

func TestStatisticsThroughFollower(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, harness.ClusterConfig{Nodes: 3, Guest: true})

	harness.Must(t, c.WaitHealthy(time.Minute))
	leader, err := c.Leader(time.Minute)
	harness.Must(t, err)
	follower := c.Nodes[leader.ID%3]
	nodes := []harness.Addresses{c.Nodes[0].Addresses, c.Nodes[1].Addresses, c.Nodes[2].Addresses}
	checkQueueStatistics(t, follower.Addresses, nodes...)
	checkKafkaGroup(t, follower.Addresses, nodes...)

	u, inService := follower.API(), "/api/health/checks/is-in-service"
	u.Must(t, "GET", inService, "")
	harness.Must(t, follower.Drain())
	wait.For(t, "the drained node is out of service", func() bool {
		status, _ := u.Call(t, "GET", inService, "")
		return status == 503 && harness.Get[object](t, u,
			fmt.Sprintf("/api/nodes/trivium@%d", follower.ID))["being_drained"] == true
	})
	leader.API().Must(t, "GET", inService, "")

	// Depth, age and lag come from replicated state, so a new leader reports them too.
	leader.Kill()
	nodes = slices.Delete(nodes, leader.ID-1, leader.ID)
	lines := []string{
		`rabbitmq_queue_messages{queue="copy",vhost="/"} 10`,
		`trivium_consumer_group_lag{group="billing",partition="0",topic="events",vhost="/"} 5`,
	}

	wait.For(t, "metrics from the new leaders", func() bool {
		page := ""
		for _, at := range nodes {
			_, body := at.API().Call(t, "GET", "/metrics/per-object", "")
			page += body
		}
		return !slices.ContainsFunc(lines, func(line string) bool { return !strings.Contains(page, "\n"+line+"\n") })
	})
	if age := number(harness.Get[object](t, u, "/api/queues/%2F/copy"), "oldest_message_age_ms"); age < 3_600_000 {
		t.Errorf("oldest_message_age_ms after a failover: got %v, want over an hour", age)
	}
}

// checkQueueStatistics needs a broker without earlier traffic. It sends its requests to at, and
// scrapes nodes.
func checkQueueStatistics(t *testing.T, at harness.Addresses, nodes ...harness.Addresses) {
	u := at.API()
	_, ch := at.DialAMQP(t)

	harness.Declare(t, ch, "work", "job.*")
	harness.Declare(t, ch, "copy", "job.*")
	harness.Must(t, ch.Confirm(false))
	sent := time.Now().Add(-time.Hour).Truncate(time.Second)
	for i := range 10 {
		harness.PublishConfirmed(t, ch, "amq.topic", "job.new", amqp.Publishing{
			Body:      make([]byte, 1000),
			Timestamp: sent.Add(time.Duration(i) * time.Second),
		})
	}

	harness.PublishConfirmed(t, ch, "amq.topic", "dropped", amqp.Publishing{})
	harness.Must(t, ch.Publish("amq.topic", "returned", true, false, amqp.Publishing{}))
	harness.Must(t, ch.Qos(1, 0, false))
	deliveries, err := ch.Consume("work", "", false, false, false, false, amqp.Table{"x-consumer-timeout": 600_000})
	harness.Must(t, err)
	harness.Must(t, harness.Receive(t, deliveries).Ack(false))
	harness.Must(t, harness.Receive(t, deliveries).Reject(true))
	harness.Receive(t, deliveries)

	q := awaitFields(t, u, "/api/queues/%2F/work", map[string]float64{
		"messages_ready":          8,
		"messages_unacknowledged": 1,
		"message_stats.publish":   10,
		"message_stats.redeliver": 1,
		"head_message_timestamp":  float64(sent.Unix() + 1),
	})

	if n := number(q, "message_bytes"); n < 9000 || n > 11000 {
		t.Errorf("message_bytes of nine messages of 1,000 bytes: got %v, want 9,000 plus framing", n)
	}
	if age := number(q, "oldest_message_age_ms"); age < 3_599_000 || age > 3_900_000 {
		t.Errorf("oldest_message_age_ms: got %v, want about an hour", age)
	}
	awaitFields(t, u, "/api/exchanges/%2F/amq.topic",
		map[string]float64{"message_stats.publish_in": 12, "message_stats.publish_out": 20})
	awaitFields(t, u, "/api/vhosts/%2F", map[string]float64{"messages": 19, "message_stats.deliver_get": 3})
	awaitFields(t, u, "/api/overview", map[string]float64{
		"object_totals.channels":          1,
		"message_stats.confirm":           11,
		"message_stats.redeliver":         1,
		"message_stats.return_unroutable": 1,
		"message_stats.drop_unroutable":   1,
	})

	channel := harness.Get[[]object](t, u, "/api/channels")[0]["name"].(string)
	awaitFields(t, u, "/api/channels/"+url.PathEscape(channel), map[string]float64{
		"messages_unconfirmed":      0,
		"message_stats.publish":     12,
		"message_stats.confirm":     12,
		"message_stats.deliver_get": 3,
		"message_stats.ack":         2,
	})
	if conn := harness.Get[[]object](t, u, "/api/connections")[0]; number(conn, "recv_oct") < 10_000 ||
		number(conn, "send_oct") < 2000 {
		t.Errorf("connection: got recv_oct %v and send_oct %v, want at least 10,000 and 2,000",
			conn["recv_oct"], conn["send_oct"])
	}
	if consumer := harness.Get[[]object](t, u, "/api/consumers")[0]; number(consumer, "consumer_timeout") != 600_000 {
		t.Errorf("consumer_timeout: got %v, want 600000", consumer["consumer_timeout"])
	}
	if node := harness.Get[[]object](t, u, "/api/nodes")[0]; number(node, "fd_used") < 5 ||
		number(node, "fd_total") < number(node, "fd_used") {
		t.Errorf("node: got fd_used %v of fd_total %v, want plausible counts", node["fd_used"], node["fd_total"])
	}
	wantLines(t, scrape(t, nodes),
		`rabbitmq_queue_messages_ready{queue="work",vhost="/"} 8`, `rabbitmq_queue_messages_unacked{queue="work",vhost="/"} 1`,
		`rabbitmq_queue_messages{queue="copy",vhost="/"} 10`, `rabbitmq_queue_consumers{queue="work",vhost="/"} 1`,
		`rabbitmq_exchange_messages_published_total{exchange="amq.topic",vhost="/"} 12`)
}

// checkKafkaGroup checks that a consumer group's lag is listed, and that the group can be
// rewound once it has no members.
func checkKafkaGroup(t *testing.T, at harness.Addresses, nodes ...harness.Addresses) {
	u := at.API()
	ctx, cancel := context.WithTimeout(t.Context(), 3*harness.Timeout)
	defer cancel()
	u.Must(t, "PUT", "/api/topics/%2F/events", `{"partitions":1}`)
	client := at.DialKafka(t, kgo.ConsumerGroup("billing"), kgo.ConsumeTopics("events"), kgo.DisableAutoCommit())

	for range 5 {
		harness.Must(t, client.ProduceSync(ctx, &kgo.Record{Topic: "events", Value: []byte("x")}).FirstErr())
	}
	records, err := harness.Records(ctx, client, 5)
	harness.Must(t, err)
	harness.Must(t, client.CommitRecords(ctx, records[1]))

	rows := harness.Get[[]object](t, u, "/api/groups?name=billing")
	if len(rows) != 1 || number(rows[0], "messages_ready") != 3 ||
		number(rows[0], "lag") != 3 || number(rows[0], "members") != 1 {
		t.Errorf("group list: got %v, want one group with 1 member and a lag of 3", rows)
	}
	wantLines(t, scrape(t, nodes), `trivium_consumer_group_lag{group="billing",partition="0",topic="events",vhost="/"} 3`)

	const rewind = "/api/groups/%2F/billing/rewind"
	if status, body := u.Call(t, "POST", rewind, `{"to":"start"}`); status != 400 || !strings.Contains(body, "active members") {
		t.Errorf("rewind of an active group: got %d %s, want 400", status, body)
	}

	harness.Must(t, client.LeaveGroupContext(ctx))
	wait.Equal(t, "the coordinator has stored the empty group", 204, func() int {
		status, _ := u.Call(t, "POST", rewind, `{"to":"start"}`)
		return status
	})

	for to, lag := range map[string]float64{"start": 5, "end": 0, "4": 1} {
		u.Must(t, "POST", rewind, `{"to":"`+to+`"}`)
		awaitFields(t, u, "/api/groups/%2F/billing", map[string]float64{"lag": lag})
	}

	u.Must(t, "POST", rewind, `{"to":"start","topic":"events"}`)
	awaitFields(t, u, "/api/groups/%2F/billing", map[string]float64{"lag": 5})
	if status, _ := u.Call(t, "POST", rewind, `{"to":"end","topic":"other"}`); status != 404 {
		t.Errorf("rewind in a topic that the group does not read: got %d, want 404", status)
	}
	if status, _ := u.Call(t, "POST", "/api/groups/%2F/missing/rewind", `{"to":"start"}`); status != 404 {
		t.Errorf("rewind of a missing group: got %d, want 404", status)
	}
}

// TestSingleQueueRates polls only one queue, as KEDA does. Its rate must rise under load
// and return to zero afterwards.
func TestSingleQueueRates(t *testing.T) {
	slow.Skip(t)
	t.Parallel()

	u, name := shared.API(), harness.Name("rates")
	_, ch := shared.DialAMQP(t)
	harness.Declare(t, ch, name)
	harness.Must(t, ch.Confirm(false))
	harness.Must(t, ch.Qos(1, 0, false))
	_, err := ch.Consume(name, "", false, false, false, false, nil) // never acknowledges
	harness.Must(t, err)
	queue := func() object { return harness.Get[object](t, u, "/api/queues/%2F/"+name) }

	wait.For(t, "a publish rate and a saturated consumer", func() bool {
		harness.PublishConfirmed(t, ch, "", name, amqp.Publishing{})
		q := queue()
		return number(q, "message_stats.publish_details.rate") > 0 && number(q, "consumer_utilisation") < 0.5
	})
	wait.For(t, "an idle queue", func() bool {
		q := queue()
		return number(q, "message_stats.publish_details.rate") == 0 && q["idle_since"] != nil
	})
}

func TestMonitoringEndpointsCheckAccess(t *testing.T) {
	t.Parallel()
	admin, name := shared.API(), harness.Name("metrics")
	admin.Must(t, "PUT", "/api/vhosts/"+name, "{}")
	admin.Must(t, "PUT", "/api/queues/"+name+"/"+url.PathEscape("a\"b\\c"), `{"durable":true}`)
	admin.Must(t, "PUT", "/api/queues/%2F/"+name, `{"durable":true}`)
	users := map[string]harness.API{"wrong": admin.As(name, "x"), "administrator": admin}
	for _, tag := range []string{"management", "monitoring", "none"} {
		users[tag] = admin.As(name+tag, "secret")
		admin.Must(t, "PUT", "/api/users/"+name+tag, `{"password":"secret","tags":"`+tag+`"}`)
	}

	admin.Must(t, "PUT", "/api/permissions/"+name+"/"+name+"management", `{"configure":".*","write":".*","read":".*"}`)
	for _, c := range []struct {
		user, path string
		want       int
	}{
		{"wrong", "/metrics/per-object", 401}, {"none", "/metrics/per-object", 401},
		{"monitoring", "/debug/pprof/heap", 401}, {"administrator", "/debug/pprof/heap", 200},
		{"administrator", "/debug/pprof/", 200}, {"administrator", "/debug/pprof/cmdline", 404},
		{"monitoring", "/api/health/checks/is-in-service", 200}, {"monitoring", "/api/health/checks/ready-to-serve-clients", 200},
		{"management", "/api/version", 200}, {"management", "/api/queues/detailed", 200},
	} {
		if got, _ := users[c.user].Call(t, "GET", c.path, ""); got != c.want {
			t.Errorf("%s as %s: got %d, want %d", c.path, c.user, got, c.want)
		}
	}

	own := `rabbitmq_queue_messages{queue="a\"b\\c",vhost="` + name + `"} 0`
	page := users["management"].Must(t, "GET", "/metrics/per-object", "")
	wantLines(t, page, own)
	if strings.Contains(page, `vhost="/"`) {
		t.Errorf("a management user sees another virtual host:\n%s", page)
	}
	wantLines(t, users["monitoring"].Must(t, "GET", "/metrics/per-object", ""), own,
		`rabbitmq_queue_messages{queue="`+name+`",vhost="/"} 0`)
}

func TestConnectionTLSDetails(t *testing.T) {
	t.Parallel()
	ca := harness.NewAuthority(t)
	b, secure := harness.StartSecure(t, ca, "--tls-client-auth", "request")
	conn, err := amqp.DialTLS("amqps://guest:guest@"+secure.AMQP, ca.Trust("device-7"))
	harness.Must(t, err)
	defer conn.Close()

	got := harness.Get[[]object](t, b.API(), "/api/connections")[0]
	if subject, _ := got["peer_cert_subject"].(string); got["ssl_protocol"] != "tlsv1.3" ||
		got["ssl_cipher"] == nil || !strings.Contains(subject, "CN=device-7") || number(got, "recv_oct") <= 0 {
		t.Errorf("got %v, want TLS 1.3, a cipher, the subject CN=device-7 and byte counts", got)
	}
}
