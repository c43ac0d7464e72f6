package mixed

import (
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/eclipse/paho.golang/paho"
	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

// propertyNames are MQTT user properties that also set an AMQP property. RabbitMQ delivers them as headers.
var propertyNames = map[string]string{
	"type":             "alarm",
	"timestamp":        "1700000000",
	"priority":         "3",
	"message-id":       "17",
	"app-id":           "boiler",
	"content-encoding": "identity",
	"reply-to":         "answers",
}

func userPropertyPaths() map[string]func(tracePath) {
	paths := maps.Clone(tracePaths)
	delete(paths, "kafka-shovel") // it makes every message a Kafka producer's
	paths["annotating-shovel"] = headerPaths()["annotating-shovel"]
	paths["pulling-shovel"] = func(p tracePath) {
		harness.Declare(p.t, p.ch, p.in)
		p.at.API().Must(p.t, "PUT", "parameters/shovel/%2F/"+p.in, map[string]any{"value": map[string]any{
			"src-uri":    "amqp://guest:guest@" + p.at.AMQP,
			"src-queue":  p.in,
			"dest-uri":   "amqp://",
			"dest-queue": p.out,
		}})
	}
	paths["route-to-exchange"] = func(p tracePath) {
		harness.Declare(p.t, p.ch, p.in)
		harness.Must(p.t, p.ch.QueueBind(p.out, p.out, "amq.direct", false, nil))
		route := map[string]any{"topic": p.in, "exchange": "amq.direct", "template": p.out, "from_beginning": true}
		p.at.API().Must(p.t, "PUT", "routes/%2F/"+p.in, route)
	}
	return paths
}

func openPath(t *testing.T, at harness.Addresses, name string, declare func(tracePath)) tracePath {
	p := tracePath{t: t, at: at, ch: channelAs(t, at, "guest"), in: name, out: name}
	harness.Declare(t, p.ch, p.out)
	if declare != nil {
		p.in = "before-" + name
		declare(p)
	}
	return p
}

func TestUserPropertyStaysAHeaderAndIsSeenOnce(t *testing.T) {
	t.Parallel()
	at := harness.Start(t).Addresses
	user := paho.UserProperties{{Key: "x-delay", Value: "10"}}
	for name, value := range propertyNames {
		user.Add(name, value)
	}

	for name, declare := range userPropertyPaths() {
		t.Run(name, func(t *testing.T) {
			p := openPath(t, at, name, declare)

			connectAs(t, at, "guest", "to-"+p.in).
				publish(&paho.Publish{Topic: p.in, Properties: &paho.PublishProperties{User: user}}, 0)

			d := get(t, p.ch, p.out)
			if d.Type != "alarm" || d.Priority != 3 || d.MessageId != "17" {
				t.Errorf("AMQP: got the type %q, priority %d and ID %q, want alarm, 3 and 17", d.Type, d.Priority, d.MessageId)
			}
			harness.Must(t, d.Nack(false, true))

			subscriber := connectAs(t, at, "guest", "from-"+p.out)
			subscriber.subscribe("$queue/"+p.out, 1)
			overMQTT := harness.Receive(t, subscriber.got).Properties.User
			record := readTopic(t, at, p.out, 1)[0]

			for name, want := range propertyNames {
				if got := d.Headers[name]; got != want {
					t.Errorf("AMQP header %s: got %v, want %q", name, got, want)
				}
				if got := overMQTT.GetAll(name); !slices.Equal(got, []string{want}) {
					t.Errorf("MQTT user property %s: got %q, want %q once", name, got, want)
				}
				got := headerValues(record, name) + headerValues(record, "mq.user."+name) + headerValues(record, "amqp-"+name)
				if got != want {
					t.Errorf("Kafka header %s under any of its names: got %q, want %q once", name, got, want)
				}
			}
		})
	}
}

func TestUserPropertyIsAnApplicationPropertyInAMQP10(t *testing.T) {
	t.Parallel()
	r := newRelay(t, harness.Start(t).Addresses, "events")
	r.bind()

	republishMQTT(r, received{headers: map[string]any{"type": "alarm"}})

	if got := receiveAMQP10(r).headers; got["type"] != "alarm" {
		t.Errorf("got %v, want type=alarm", got)
	}
}

func TestAMQPPropertyBecomesNoHeader(t *testing.T) {
	t.Parallel()
	at := harness.Start(t).Addresses
	for name, declare := range userPropertyPaths() {
		if strings.HasPrefix(name, "mqtt") { // the properties travel as user properties
			continue
		}
		t.Run(name, func(t *testing.T) {
			p := openPath(t, at, name, declare)

			harness.PublishConfirmed(t, p.ch, "", p.in, amqp.Publishing{
				MessageId: "17",
				Type:      "property",
				AppId:     "both",
				Headers:   amqp.Table{"type": "header", "app-id": "both", "x-delay": "10"},
			})

			d := get(t, p.ch, p.out)
			if d.Type != "property" || d.AppId != "both" || d.MessageId != "17" {
				t.Errorf("got the type %q, app ID %q and ID %q, want property, both and 17", d.Type, d.AppId, d.MessageId)
			}
			if h := d.Headers; h["type"] != "header" || h["app-id"] != "both" || h["message-id"] != nil {
				t.Errorf("got the headers %v, want type=header, app-id=both and no message-id", h)
			}
		})
	}
}
