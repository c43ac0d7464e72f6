package http

import (
	"bufio"
	"fmt"
	"net"
	"net/http"
	"strconv"
	"strings"
	"testing"
	"time"

	mqtt "github.com/eclipse/paho.mqtt.golang"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

const rawPublish = "publish/%2F?"

// addPublisher creates a user without tags who may write to the names that match a pattern.
func addPublisher(t *testing.T, admin harness.API, name, pattern string) harness.API {
	admin.Must(t, "PUT", "users/"+name, `{"password":"secret","tags":""}`)
	admin.Must(t, "PUT", "permissions/%2F/"+name, fmt.Sprintf(`{"configure":"","write":%q,"read":""}`, pattern))
	return admin.As(name, "secret")
}

func expectRouted(t *testing.T, api harness.API, query, body string, routed bool) {
	t.Helper()
	if got, want := api.Must(t, "POST", rawPublish+query, body), fmt.Sprintf(`{"routed":%v}`, routed); got != want {
		t.Errorf("publish to %s: got %s, want %s", query, got, want)
	}
}

func TestRawPublishReachesEachKindOfDestination(t *testing.T) {
	const trace, payload = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01", "\x00\xff raw"
	b := harness.Start(t)
	_, ch := b.DialAMQP(t)
	harness.Declare(t, ch, "orders")
	harness.Must(t, ch.QueueBind("orders", "new", "amq.direct", false, nil))
	b.API().Must(t, "PUT", "topics/%2F/events", `{"partitions":4}`)
	api := addPublisher(t, b.API(), "app", ".*").With("Content-Type", "a/b").With("Traceparent", trace)

	expectRouted(t, api, "exchange=amq.direct&routing_key=other", payload, false)
	for _, query := range []string{"queue=orders&key=k", "exchange=amq.direct&routing_key=new&key=k"} {
		expectRouted(t, api, query, payload, true)
		d, _, err := ch.Get("orders", true)
		harness.Must(t, err)
		if string(d.Body) != payload || d.ContentType != "a/b" || d.DeliveryMode != 2 ||
			d.Headers["traceparent"] != trace || d.Headers["x-kafka-key"] != "k" {
			t.Errorf("%s: got %+v, want the persistent message with its headers", query, d)
		}
	}

	expectRouted(t, api, "mqtt_topic=lamps/v1.0", "nobody", false)
	expectRouted(t, api, "mqtt_topic=lamps/v1.0&qos=2&retain=true", payload, true)
	received := make(chan mqtt.Message, 2)
	harness.WaitToken(t, b.DialMQTT(t, "lamp").Subscribe("lamps/#", 2, func(_ mqtt.Client, m mqtt.Message) { received <- m }))
	if m := harness.Receive(t, received); string(m.Payload()) != payload ||
		m.Topic() != "lamps/v1.0" || m.Qos() != 2 || !m.Retained() {
		t.Errorf("got %+v, want the retained message with QoS 2", m)
	}
	expectRouted(t, api, "mqtt_topic=lamps/v1.0&qos=0", "", true)
	if m := harness.Receive(t, received); len(m.Payload()) != 0 || m.Qos() != 0 {
		t.Errorf("got %+v, want an empty message with QoS 0", m)
	}

	client := b.DialKafka(t, kgo.ConsumeTopics("events"))
	expectRouted(t, api, "kafka_topic=events&key=user-7", "", true)
	harness.Must(t, client.ProduceSync(t.Context(), &kgo.Record{Topic: "events", Key: []byte("user-7")}).FirstErr())
	records, err := harness.Records(t.Context(), client, 2)
	harness.Must(t, err)
	if r := records[0]; r.Partition != records[1].Partition ||
		string(r.Key) != "user-7" || r.Value == nil || len(r.Headers) != 2 {
		t.Errorf("got %+v, want an empty value with two headers in partition %d", r, records[1].Partition)
	}

	harness.ExpectOutput(t, 0, []string{"pub", "-p", "http", "-s", b.HTTP, "--to", "mqtt", "lamps/2", "on"})
	if m := harness.Receive(t, received); string(m.Payload()) != "on" {
		t.Errorf("from trivium pub: got %q, want on", m.Payload())
	}
	harness.ExpectOutput(t, 1, []string{"pub", "-p", "http", "-s", b.HTTP, "missing", "lost"}, "404")
}

func TestRawPublishKeepsItsExpiryAndContentEncoding(t *testing.T) {
	b := harness.Start(t)
	_, ch := b.DialAMQP(t)
	harness.Declare(t, ch, "commands", "lamps.*")
	api := b.API().With("Content-Encoding", "gzip")

	for _, query := range []string{"queue=commands", "exchange=amq.topic&routing_key=lamps.1", "mqtt_topic=lamps/1"} {
		expectRouted(t, api, query+"&expiry=1h", "compressed", true)

		d, _, err := ch.Get("commands", true)
		harness.Must(t, err)
		left, _ := strconv.Atoi(d.Expiration)
		if string(d.Body) != "compressed" || d.ContentEncoding != "gzip" || left < 3_000_000 || left > 3_600_000 {
			t.Errorf("%s: got %+v, want the body with the encoding gzip and about an hour to live", query, d)
		}
	}

	harness.ExpectOutput(t, 0, []string{"pub", "-p", "http", "-s", b.HTTP, "--to", "mqtt", "--expiry", "1ms", "lamps/1", "late"})
	wait.Equal(t, "expired messages", 1, func() int { return b.Discards(t)["expired"] })
}

func TestIdempotencyKeyBelongsToItsUserAndDestination(t *testing.T) {
	b := harness.Start(t)
	_, ch := b.DialAMQP(t)
	harness.Declare(t, ch, "all", "a", "b")
	b.API().Must(t, "PUT", "topics/%2F/events", `{"partitions":16}`)
	users := []harness.API{addPublisher(t, b.API(), "one", ".*"), addPublisher(t, b.API(), "two", ".*")}

	// Subscribers of a Kafka topic get copies of its records, with and without a session.
	var subscribers []chan string
	for _, clean := range []bool{true, false} {
		received := make(chan string, 100)
		client := b.DialMQTT(t, fmt.Sprint(clean), func(o *mqtt.ClientOptions) { o.SetCleanSession(clean) })
		harness.WaitToken(t, client.Subscribe("events", 1, func(_ mqtt.Client, m mqtt.Message) {
			received <- string(m.Payload())
		}))
		subscribers = append(subscribers, received)
	}

	queries := []string{"queue=all", "mqtt_topic=a", "mqtt_topic=b", "exchange=amq.topic&routing_key=a", "kafka_topic=events"}
	for range 5 {
		for _, api := range users {
			for _, query := range queries {
				expectRouted(t, api.With("Idempotency-Key", "1"), query, api.User, true)
			}
		}
	}

	q, err := ch.QueueDeclarePassive("all", true, false, false, false, nil)
	harness.Must(t, err)
	if records := harness.Get[struct{ Messages int }](t, b.API(), "topics/%2F/events").Messages; q.Messages != 8 || records != 2 {
		t.Errorf("got %d messages in the queue and %d in the topic, want 8 and 2", q.Messages, records)
	}

	expectRouted(t, users[0], "kafka_topic=events", "last", true)
	for _, received := range subscribers {
		for _, want := range []string{"one", "two", "last"} {
			if got := harness.Receive(t, received); got != want {
				t.Fatalf("a subscriber got %s, want %s", got, want)
			}
		}
	}
}

func TestRawPublishRefusals(t *testing.T) {
	b := harness.Start(t)
	admin := b.API()
	admin.Must(t, "PUT", "vhosts/other", nil)
	admin.Must(t, "PUT", "queues/%2F/full", `{"durable":true,"arguments":{"x-max-length":0,"x-overflow":"reject-publish"}}`)
	admin.Must(t, "PUT", "topics/%2F/table", `{}`)
	admin.Must(t, "PUT", "topics/%2F/table/config", `{"config":{"cleanup.policy":"compact","max.message.bytes":"1000"}}`)
	app, device := addPublisher(t, admin, "app", ".*"), admin.As("device", "secret")
	admin.Must(t, "PUT", "users/device", `{"password":"secret","tags":""}`)
	admin.Must(t, "PUT", "rules/%2F/device", `{"mqtt":[{"effect":"allow","access":"write","filter":"own/#"}]}`)

	for _, c := range []struct {
		api   harness.API
		query string
		size  int
		want  int
	}{
		{device, "mqtt_topic=own/state", 1, http.StatusOK},
		{app, "mqtt_topic=large", 2 << 20, http.StatusOK},
		{app.Anonymous(), "queue=full", 1, http.StatusUnauthorized},
		{device, "mqtt_topic=foreign", 20 << 20, http.StatusForbidden},
		{device, "mqtt_topic=$reply-to/full", 1, http.StatusForbidden},
		{device, "queue=missing", 1, http.StatusForbidden},
		{device, "exchange=amq.topic&routing_key=foreign", 1, http.StatusForbidden},
		{device, "kafka_topic=missing", 1, http.StatusForbidden},
		{app.With("Origin", "https://example.com"), "mqtt_topic=a", 1, http.StatusForbidden},
		{app.With("Sec-Fetch-Site", "same-site"), "mqtt_topic=a", 1, http.StatusForbidden},
		{app, "queue=missing", 1, http.StatusNotFound},
		{app, "exchange=missing", 1, http.StatusNotFound},
		{app, "kafka_topic=missing", 1, http.StatusNotFound},
		{app, "kafka_topic=table&key=k", 1001, http.StatusRequestEntityTooLarge},
		{app, "mqtt_topic=a", 16<<20 + 1, http.StatusRequestEntityTooLarge},
		{app, "queue=full", 1, http.StatusTooManyRequests},
		{app, "kafka_topic=table", 1, http.StatusBadRequest},
		{app, "mqtt_topic=$SYS/clients/a/connected", 1, http.StatusBadRequest},
		{app, "mqtt_topic=a/%23", 1, http.StatusBadRequest},
		{app, "mqtt_topic=a%00", 1, http.StatusBadRequest},
		{app, "mqtt_topic=", 1, http.StatusBadRequest},
		{app, "mqtt_topic=a&retained=true", 1, http.StatusBadRequest},
		{app, "mqtt_topic=a&queue=full", 1, http.StatusBadRequest},
		{app, "mqtt_topic=a&expiry=30", 1, http.StatusBadRequest},
		{app, "mqtt_topic=a&expiry=0s", 1, http.StatusBadRequest},
		{app, "kafka_topic=table&key=k&expiry=1s", 1, http.StatusBadRequest},
		{app, "", 1, http.StatusBadRequest},
		{app.With("Content-Type", "\xff"), "mqtt_topic=a", 1, http.StatusBadRequest},
	} {
		if got, text := c.api.Call(t, "POST", rawPublish+c.query, strings.Repeat("x", c.size)); got != c.want {
			t.Errorf("%d bytes from %q to %s: got status %d (%s), want %d", c.size, c.api.User, c.query, got, text, c.want)
		}
	}

	app.Expect(t, http.StatusForbidden, "POST", "publish/other?mqtt_topic=a", "x")
	app.Expect(t, http.StatusUnauthorized, "GET", "queues", nil)

	// The status keeps one example of a tenant's refusals for limits, which those of the quota would replace.
	// It names the queue first for its refusals, and as a full queue once that has lasted.
	wait.Contains(t, "the problems", `"object_type":"queue","object":"full"`, func() string {
		app.Expect(t, http.StatusTooManyRequests, "POST", rawPublish+"queue=full", "x")
		return admin.Must(t, "GET", "problems", nil)
	})

	admin.Must(t, "PUT", "quotas", `{"vhost":"/","limits":{"max-message-rate":1}}`)
	wait.Equal(t, "the status beyond a rate quota", http.StatusTooManyRequests, func() int {
		return app.Status(t, "POST", rawPublish+"mqtt_topic=a")
	})

	events := admin.Must(t, "GET", "client-events", nil)
	for _, want := range []string{"foreign", "full queue", "exceeds the limit", "rate quota"} {
		if !strings.Contains(events, want) {
			t.Errorf("got the client events %s, want one with %q", events, want)
		}
	}
}

func TestRawPublishWaitsForASlowLink(t *testing.T) {
	slow.Skip(t)
	b := harness.Start(t)
	conn, err := net.Dial("tcp", b.HTTP)
	harness.Must(t, err)
	defer conn.Close()

	const guest = "Z3Vlc3Q6Z3Vlc3Q="
	half := strings.Repeat("x", 50<<10)
	_, err = fmt.Fprintf(conn,
		"POST /api/%smqtt_topic=camera HTTP/1.1\r\nHost: localhost\r\nAuthorization: Basic %s\r\nContent-Length: %d\r\n\r\n%s",
		rawPublish, guest, 2*len(half), half)
	harness.Must(t, err)

	harness.Must(t, conn.SetReadDeadline(time.Now().Add(3*time.Second)))
	if line, _ := bufio.NewReader(conn).ReadString('\n'); line != "" {
		t.Fatalf("during a pause in the body: got %q, want no response", line)
	}

	_, err = fmt.Fprint(conn, half)
	harness.Must(t, err)
	harness.Must(t, conn.SetReadDeadline(time.Now().Add(harness.Timeout)))
	if line, err := bufio.NewReader(conn).ReadString('\n'); !strings.Contains(line, " 200 ") {
		t.Errorf("got %q and %v, want status 200", line, err)
	}
}

func TestRawPublishTakesACertificate(t *testing.T) {
	authority := harness.NewAuthority(t)
	b, secure := harness.StartSecure(t, authority, "--tls-client-auth", "request")
	addPublisher(t, b.API(), "device", ".*")
	transport := &http.Transport{TLSClientConfig: authority.Trust("device")}
	defer transport.CloseIdleConnections()
	expectRouted(t, harness.API{URL: "https://" + secure.HTTP, Transport: transport}, "mqtt_topic=state&retain=1", "on", true)
}

func TestRawPublishIsRefusedDuringAnAlarm(t *testing.T) {
	b := harness.Start(t)
	b.API().Must(t, "PUT", "queues/%2F/orders", `{"durable":true}`)
	b.Stop()
	b.AddArgs("--disk-low", "1000000GiB")
	b.Run()

	for _, query := range []string{"queue=orders", "mqtt_topic=orders", "kafka_topic=orders"} {
		resp, err := b.API().Send("POST", rawPublish+query, "x")
		harness.Must(t, err)
		if resp.Status != http.StatusServiceUnavailable || resp.Header.Get("Retry-After") == "" {
			t.Errorf("%s: got %+v, want status 503 with Retry-After", query, resp)
		}
	}
}
