package console

import (
	"context"
	"net/http"
	"net/url"
	"strings"
	"testing"

	mqtt "github.com/eclipse/paho.mqtt.golang"
	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/plain"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// tracedPassword is the password of the traced user.
const tracedPassword = "s3cr3t-of-the-device"

// packetTrace reads a trace as lines of text.
type packetTrace struct {
	api        harness.API
	id, cursor string
	text       string
}

func startTrace(t *testing.T, api harness.API, body string) *packetTrace {
	t.Helper()
	_, id, _ := strings.Cut(api.Expect(t, http.StatusCreated, "POST", "packet-traces", body), `"id":"`)
	id, _, _ = strings.Cut(id, `"`)
	return &packetTrace{api: api, id: id}
}

// await reads the trace until, for each pattern, a line has all its parts, which "*" separates.
func (p *packetTrace) await(t *testing.T, patterns ...string) {
	t.Helper()
	defer func() {
		if t.Failed() {
			t.Logf("trace:\n%s", p.text)
		}
	}()
	for _, pattern := range patterns {
		wait.For(t, "a packet like "+pattern, func() bool {
			page := harness.Get[struct {
				Cursor  string
				Packets []struct{ Protocol, Direction, Packet, Fields, Content string }
			}](t, p.api, "packet-traces/"+p.id+"?cursor="+url.QueryEscape(p.cursor))

			p.cursor = page.Cursor
			for _, k := range page.Packets {
				p.text += strings.Join([]string{k.Protocol, k.Direction, k.Packet, k.Fields, k.Content}, " ") + "\n"
			}
			return hasLine(p.text, strings.Split(pattern, "*"))
		})
	}
}

func hasLine(text string, parts []string) bool {
	for line := range strings.Lines(text) {
		found := true
		for _, part := range parts {
			found = found && strings.Contains(line, part)
		}
		if found {
			return true
		}
	}
	return false
}

func (p *packetTrace) lacks(t *testing.T, words ...string) {
	t.Helper()
	for _, word := range words {
		if strings.Contains(p.text, word) {
			t.Errorf("the trace shows %q:\n%s", word, p.text)
		}
	}
}

func TestTraceShowsOneUserInAllProtocolsWithoutSecrets(t *testing.T) {
	t.Parallel()
	b := harness.Start(t)

	root := b.API()
	const all = `{"configure":".*","write":".*","read":".*"}`
	root.Must(t, "PUT", "users/device", `{"password":"`+tracedPassword+`","tags":"monitoring"}`)
	root.Must(t, "PUT", "permissions/%2F/device", all)
	root.As("device", tracedPassword).Expect(t, http.StatusUnauthorized, "POST", "packet-traces", `{"user":"guest"}`)
	root.Expect(t, http.StatusBadRequest, "POST", "packet-traces", `{}`)
	root.Expect(t, http.StatusBadRequest, "POST", "packet-traces", `{"user":"device","seconds":3601}`)

	// These administrators may not read every message.
	var limited []*packetTrace
	for user, permissions := range map[string]string{
		"none": "",
		"some": `{"configure":"","write":"","read":"^other"}`,
		"keys": all,
	} {
		root.Must(t, "PUT", "users/"+user, `{"password":"secret","tags":"administrator"}`)
		if permissions != "" {
			root.Must(t, "PUT", "permissions/%2F/"+user, permissions)
		}
		limited = append(limited, startTrace(t, root.As(user, "secret"), `{"user":"device","seconds":600}`))
	}
	root.Must(t, "PUT", "topic-permissions/%2F/keys", `{"exchange":"amq.topic","write":"","read":"^other"}`)

	login := func(password string) func(*mqtt.ClientOptions) {
		return func(o *mqtt.ClientOptions) { o.SetUsername("device").SetPassword(password).SetProtocolVersion(4) }
	}
	earlier := b.DialMQTT(t, "earlier", login(tracedPassword))
	trace := startTrace(t, root, `{"user":"device","seconds":600}`)
	root.As("keys", "secret").Expect(t, http.StatusNotFound, "GET", "packet-traces/"+trace.id, nil)

	harness.WaitToken(t, b.DialMQTT(t, "bystander").Publish("unrelated", 1, false, "x"))
	harness.WaitToken(t, earlier.Subscribe("dev/#", 1, nil))
	harness.WaitToken(t, earlier.Publish("dev/1", 1, false, "reading-1"))
	if _, _, err := b.OpenMQTT("refused", login("wrong-"+tracedPassword)); err == nil {
		t.Fatal("a wrong password was accepted")
	}
	trace.await(t, `mqtt in SUBSCRIBE*filter="dev/#" qos=1`, `mqtt out SUBACK*code=0x01`,
		`mqtt in PUBLISH topic="dev/1"*payload="reading-1"`, "mqtt out PUBLISH*reading-1",
		`mqtt in CONNECT*client_id="refused"*with_password`, "mqtt event login_refused", "mqtt out CONNACK code=0x0")

	conn, err := amqp.Dial("amqp://device:" + tracedPassword + "@" + b.AMQP)
	harness.Must(t, err)
	defer conn.Close()
	ch, err := conn.Channel()
	harness.Must(t, err)
	harness.Must(t, ch.Confirm(false))
	harness.Declare(t, ch, "orders")
	harness.PublishConfirmed(t, ch, "", "orders", amqp.Publishing{
		Body:    []byte("reading-2"),
		Headers: amqp.Table{"tag": "reading-3"},
	})

	_, _, err = ch.Get("orders", true)
	harness.Must(t, err)
	_ = conn.UpdateSecret(tracedPassword, "test") // only its packet matters
	trace.await(t, "amqp in connection.start-ok*response=(hidden)",
		`amqp in queue.declare*queue="orders"`, `amqp in header*headers={tag="reading-3"}`,
		"amqp out basic.ack channel=1 delivery_tag=1", "amqp out body*reading-2",
		"amqp in connection.update-secret new_secret=(hidden)")

	kafka := b.DialKafka(t, kgo.SASL(plain.Auth{User: "device", Pass: tracedPassword}.AsMechanism()), kgo.ConsumeTopics("orders"))
	ctx, cancel := context.WithTimeout(t.Context(), harness.Timeout)
	defer cancel()
	harness.Must(t, kafka.ProduceSync(ctx, &kgo.Record{
		Topic: "orders",
		Key:   []byte("reading-4"),
		Value: []byte("reading-5"),
	}).FirstErr())

	trace.await(t, "kafka in SASLAuthenticate*bytes)",
		`kafka in Produce*topic_id="orders"*record={key="reading-4" value="reading-5"}`,
		"kafka out Produce*base_offset=1", "kafka out Fetch*reading-2")
	trace.lacks(t, tracedPassword, "bystander", "unrelated")

	for _, other := range limited {
		other.await(t, "mqtt in PUBLISH", "amqp out body", "kafka out Produce")
		other.lacks(t, "reading-", tracedPassword)
	}

	root.Expect(t, http.StatusNoContent, "DELETE", "packet-traces/"+trace.id, nil)
	if !harness.Get[struct{ Ended bool }](t, root, "packet-traces/"+trace.id).Ended {
		t.Error("the trace runs after it was stopped")
	}
	wait.For(t, "the audit entry of the trace", func() bool {
		return hasLine(b.Output(), []string{"audit", "POST /api/packet-traces", "traced_user=device", "user=guest"})
	})
}
