package mixed

import (
	"fmt"
	"net/url"
	"strings"
	"testing"
	"unicode/utf8"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire/wiretest"
)

// strictMessage returns the topic and the user properties of the next message, whose strings must all be valid.
func strictMessage(c *wiretest.Client) (topic string, user map[string]string) {
	c.T.Helper()
	m, user := c.Message(), map[string]string{}
	for p := &m.Properties; p.Next(); {
		if p.ID == wire.PropUser {
			user[string(p.Data)] = string(p.Val)
		}
	}
	harness.Must(c.T, m.Properties.Err())
	return string(m.Topic), user
}

// subscribeInEachWay returns a subscriber that is fed from memory, one with a stored session, and a shared one.
func subscribeInEachWay(t *testing.T, address, filter string) (clients []*wiretest.Client) {
	for i, name := range []string{filter, filter, "$share/g/" + filter} {
		c := wiretest.Open(t, address, wiretest.ConnectRequest{Version: wire.V5, Clean: true, SessionExpiry: uint32(i % 2)})
		c.Subscribe(wire.Filter{Name: name, QoS: 1})
		clients = append(clients, c)
	}
	return clients
}

func FuzzMQTTGetsValidStringsFromEveryProtocol(f *testing.F) {
	b := harness.Start(f)
	f.Add("t\n", "Error\n\tat main")
	f.Add("\u009F\uFDD0", "\x00\xff\uFFFE")

	f.Fuzz(func(t *testing.T, level, value string) {
		if len(level) > 100 || len(value) > 100 || !utf8.ValidString(level) || strings.ContainsAny(level, "\x00+#") {
			t.Skip("not every protocol can publish this")
		}
		root, text := harness.Name("strings"), strings.ToValidUTF8(value, "")
		subscribers := subscribeInEachWay(t, b.MQTT, root+"/#")
		_, ch := b.DialAMQP(t)
		harness.Must(t, ch.Confirm(false))
		b.API().Must(t, "PUT", "topics/%2F/"+root, `{"partitions": 1}`)
		ofKafka := subscribeInEachWay(t, b.MQTT, root)

		p := amqp.Publishing{ContentType: text, ReplyTo: text, MessageId: text, Headers: amqp.Table{"v": value, "n" + text: "1"}}
		harness.PublishConfirmed(t, ch, "amq.topic", root+"/"+level, p)
		b.API().Must(t, "POST", "publish/%2F?retain=true&mqtt_topic="+url.QueryEscape(root+"/"+level), "x")
		r := &kgo.Record{Topic: root, Key: []byte(value), Headers: []kgo.RecordHeader{{Key: "n" + level, Value: []byte(value)}}}
		harness.Must(t, b.DialKafka(t).ProduceSync(t.Context(), r).FirstErr())

		for i, c := range subscribers {
			strictMessage(c)
			strictMessage(c)
			strictMessage(ofKafka[i])
		}
		late := wiretest.Open(t, b.MQTT, wiretest.ConnectRequest{Version: wire.V5, Clean: true})
		late.Subscribe(wire.Filter{Name: root + "/#"})
		strictMessage(late) // the retained message
	})
}

func TestControlCharactersReachOnlyOtherProtocols(t *testing.T) {
	t.Parallel()
	const trace = "Error\n\tat main"
	b := harness.Start(t)
	_, ch := b.DialAMQP(t)
	harness.Must(t, ch.Confirm(false))
	harness.Declare(t, ch, "all", "dev.#")
	subscribers := subscribeInEachWay(t, b.MQTT, "dev/#")

	harness.PublishConfirmed(t, ch, "amq.topic", "dev.7.t\r\n", amqp.Publishing{Headers: amqp.Table{"trace": trace, "ok": "1"}})

	for _, c := range subscribers {
		if topic, user := strictMessage(c); topic != "dev/7/t\uFFFD\uFFFD" || fmt.Sprint(user) != "map[ok:1]" {
			t.Errorf("MQTT: got %+q with %q, want two U+FFFD and only the property ok", topic, user)
		}
	}
	if d, _, err := ch.Get("all", true); d.RoutingKey != "dev.7.t\r\n" || d.Headers["trace"] != trace {
		t.Errorf("AMQP: got %q with %q and the error %v, want the message unchanged", d.RoutingKey, d.Headers, err)
	}
}

func TestMQTTClientMaySendControlCharactersOnlyInBinaryData(t *testing.T) {
	t.Parallel()
	b := harness.Start(t)
	publish := func(topic string, properties []byte) []byte {
		packet, _, _ := (&wire.Frame{Version: wire.V5, Topic: []byte(topic), Properties: properties}).Append(nil)
		return packet
	}

	for _, packet := range [][]byte{
		publish("dev/7/t\n", nil),
		publish("t", wire.AppendUser(nil, "name", "\u0085")),
		(&wiretest.SubscribeRequest{ID: 1, Filters: []wire.Filter{{Name: "\uFFFF"}}}).Append(nil, wire.V5),
	} {
		c := wiretest.Open(t, b.MQTT, wiretest.ConnectRequest{Version: wire.V5, Clean: true})
		if code := c.Publish("t", "\n", wire.AppendText(nil, wire.PropCorrelationData, "\n")...); code >= wire.UnspecifiedError {
			t.Errorf("PUBACK for binary data: got %#x, want success", code)
		}

		c.Send(packet)
		c.WantEnd(wire.MalformedPacket)
	}
}

func TestShovelToMQTTMakesADeadLetterOfAControlCharacter(t *testing.T) {
	t.Parallel()
	b := harness.Start(t)
	_, ch := b.DialAMQP(t)
	harness.Must(t, ch.Confirm(false))
	harness.Declare(t, ch, "up", "dev.#")
	harness.Declare(t, ch, "dead")
	subscriber := subscribeInEachWay(t, b.MQTT, "out/#")[0]
	b.API().Must(t, "PUT", "parameters/shovel/%2F/s", `{"value": {"src-uri": "amqp://", "src-queue": "up",
		"dest-uri": "mqtt://", "dest-topic-prefix": "out/", "dead-letter-queue": "dead"}}`)

	harness.PublishConfirmed(t, ch, "amq.topic", "dev.7\n", amqp.Publishing{Body: []byte("odd")})
	harness.PublishConfirmed(t, ch, "amq.topic", "dev.8", amqp.Publishing{Body: []byte("good")})

	subscriber.WantMessages(true, "good")
	wait.Equal(t, "the dead letter", "odd", func() string {
		d, _, _ := ch.Get("dead", true)
		return string(d.Body)
	})
}
