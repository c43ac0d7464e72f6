package mixed

import (
	"maps"
	"testing"

	"github.com/eclipse/paho.golang/paho"
	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

// TestForwardedRequestKeepsItsReplyAddress checks that a responder of either protocol can answer a request that a dead
// letter, a route or a shovel has given another address.
func TestForwardedRequestKeepsItsReplyAddress(t *testing.T) {
	t.Parallel()
	at := harness.Start(t).Addresses
	paths := maps.Clone(tracePaths)
	delete(paths, "direct")
	paths["local-mqtt-shovel"] = func(p tracePath) { p.shovel(map[string]any{"dest-protocol": "mqtt", "dest-topic": p.out}) }

	replyTos := map[string]string{"amqp": "answers", "mqtt": "amq.mqtt.reply-to.re.1"}
	responseTopics := map[string]string{"amqp": "$reply-to/answers", "mqtt": "re/1"}
	for name, declare := range paths {
		t.Run(name, func(t *testing.T) {
			p := tracePath{t: t, at: at, ch: channelAs(t, at, "guest"), in: "before-" + name, out: name}
			harness.Declare(t, p.ch, p.out)
			declare(p)
			deliveries := consumeAll(t, p.ch, p.out)
			device := connectAs(t, at, "guest", name)
			device.subscribe("$share/devices/"+p.out, 1)

			harness.PublishConfirmed(t, p.ch, "", p.in, amqp.Publishing{Body: []byte("amqp"), ReplyTo: replyTos["amqp"]})
			device.publish(&paho.Publish{
				Topic:      p.in,
				Payload:    []byte("mqtt"),
				Properties: &paho.PublishProperties{ResponseTopic: responseTopics["mqtt"]},
			}, 0)

			for range 2 {
				d := harness.Receive(t, deliveries)
				if want := replyTos[string(d.Body)]; d.ReplyTo != want {
					t.Errorf("reply_to of the request from %s: got %q, want %q", d.Body, d.ReplyTo, want)
				}

				m := harness.Receive(t, device.got)
				if got, want := m.Properties.ResponseTopic, responseTopics[string(m.Payload)]; got != want {
					t.Errorf("Response Topic of the request from %s: got %q, want %q", m.Payload, got, want)
				}
			}
		})
	}
}
