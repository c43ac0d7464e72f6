package mixed

import (
	"fmt"
	"testing"

	"github.com/eclipse/paho.golang/paho"
	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

// traceContext is the two headers of W3C Trace Context.
type traceContext struct{ parent, state string }

// tracedPublishers each send one message to a queue, with their name as the body.
var tracedPublishers = map[string]func(t *testing.T, at harness.Addresses, queue string, c traceContext){
	"amqp": func(t *testing.T, at harness.Addresses, queue string, c traceContext) {
		harness.PublishConfirmed(t, channelAs(t, at, "guest"), "", queue, amqp.Publishing{
			Body:    []byte("amqp"),
			Headers: amqp.Table{"traceparent": c.parent, "tracestate": c.state, "x-delay": int32(10)},
		})
	},
	"mqtt": func(t *testing.T, at harness.Addresses, queue string, c traceContext) {
		user := paho.UserProperties{
			{Key: "traceparent", Value: c.parent},
			{Key: "tracestate", Value: c.state},
			{Key: "x-delay", Value: "10"},
		}
		connectAs(t, at, "guest", "to-"+queue).publish(&paho.Publish{
			Topic:      queue,
			Payload:    []byte("mqtt"),
			Properties: &paho.PublishProperties{User: user},
		}, 0)
	},
	"kafka": func(t *testing.T, at harness.Addresses, queue string, c traceContext) {
		r := &kgo.Record{
			Topic: queue,
			Value: []byte("kafka"),
			Headers: []kgo.RecordHeader{
				{Key: "traceparent", Value: []byte(c.parent)},
				{Key: "tracestate", Value: []byte(c.state)},
				{Key: "x-delay", Value: []byte("10")},
			},
		}
		harness.Must(t, at.DialKafka(t).ProduceSync(within(t), r).FirstErr())
	},
}

// tracePath takes messages from the queue in to the queue out.
type tracePath struct {
	t       *testing.T
	at      harness.Addresses
	ch      *amqp.Channel
	in, out string
}

// expireTo makes dead letters of the messages at once.
func (p tracePath) expireTo(exchange string) {
	_, err := p.ch.QueueDeclare(p.in, true, false, false, false, amqp.Table{
		"x-message-ttl":             int32(0),
		"x-dead-letter-exchange":    exchange,
		"x-dead-letter-routing-key": p.out,
	})
	harness.Must(p.t, err)
}

func (p tracePath) shovel(destination map[string]any) {
	harness.Declare(p.t, p.ch, p.in)
	destination["src-uri"] = "amqp://"
	destination["src-queue"] = p.in
	p.at.API().Must(p.t, "PUT", "parameters/shovel/%2F/"+p.in, map[string]any{"value": destination})
}

// tracePaths each declare a path. The remote shovels connect to the node's own listeners.
var tracePaths = map[string]func(p tracePath){
	"direct":      nil,
	"dead-letter": func(p tracePath) { p.expireTo("") },
	"delayed": func(p tracePath) {
		harness.Must(p.t, p.ch.ExchangeDeclare("later", "x-delayed-message", true, false, false, false,
			amqp.Table{"x-delayed-type": "fanout"}))
		harness.Must(p.t, p.ch.QueueBind(p.out, "", "later", false, nil))
		p.expireTo("later")
	},
	"route": func(p tracePath) {
		harness.Declare(p.t, p.ch, p.in)
		p.at.API().Must(p.t, "PUT", "routes/%2F/"+p.in, map[string]any{"topic": p.in, "template": p.out, "from_beginning": true})
	},
	"local-shovel": func(p tracePath) { p.shovel(map[string]any{"dest-uri": "amqp://", "dest-queue": p.out}) },
	"amqp-shovel": func(p tracePath) {
		p.shovel(map[string]any{"dest-uri": "amqp://guest:guest@" + p.at.AMQP, "dest-queue": p.out})
	},
	"mqtt-shovel": func(p tracePath) {
		p.shovel(map[string]any{"dest-uri": "mqtt://guest:guest@" + p.at.MQTT, "dest-topic": p.out})
	},
	"kafka-shovel": func(p tracePath) {
		p.shovel(map[string]any{"dest-uri": "kafka://" + p.at.Kafka, "dest-topic": p.out})
	},
}

// TestTraceContextCrossesAllProtocols sends a message with each protocol along each path, and reads it with each protocol.
func TestTraceContextCrossesAllProtocols(t *testing.T) {
	t.Parallel()
	at := harness.Start(t).Addresses
	for name, declare := range tracePaths {
		t.Run(name, func(t *testing.T) {
			p := tracePath{t: t, at: at, ch: channelAs(t, at, "guest"), in: name, out: name}
			harness.Declare(t, p.ch, p.out)
			if declare != nil {
				p.in = "before-" + name
				declare(p)
			}

			sent := make(map[string]traceContext)
			for protocol, publish := range tracedPublishers {
				sent[protocol] = traceContext{
					parent: fmt.Sprintf("00-4bf92f3577b34da6a3ce929d0e0e4736-%016x-01", len(sent)+1),
					state:  "congo=t61rcWkgMzE,from=" + protocol,
				}
				publish(t, at, p.in, sent[protocol])
			}

			for consumer, received := range readTraceContexts(t, at, p.out, len(sent)) {
				for publisher, want := range sent {
					if got := received[publisher]; got != want {
						t.Errorf("trace context from %s to %s: got %q, want %q", publisher, consumer, got, want)
					}
				}
			}
		})
	}
}

// readTraceContexts reads n messages of a queue with each protocol, and returns their contexts by protocol and body.
func readTraceContexts(t *testing.T, at harness.Addresses, queue string, n int) map[string]map[string]traceContext {
	got := map[string]map[string]traceContext{"amqp": {}, "mqtt": {}, "kafka": {}}
	for _, r := range readTopic(t, at, queue, n) {
		got["kafka"][string(r.Value)] = traceContext{headerValues(r, "traceparent"), headerValues(r, "tracestate")}
	}

	ch := channelAs(t, at, "guest")
	deliveries, err := ch.Consume(queue, "", false, false, false, false, nil)
	harness.Must(t, err)
	for range n {
		d := harness.Receive(t, deliveries)
		// A propagator accepts only strings, not byte arrays.
		parent, _ := d.Headers["traceparent"].(string)
		state, _ := d.Headers["tracestate"].(string)
		got["amqp"][string(d.Body)] = traceContext{parent, state}
	}

	// This returns the messages to the queue.
	harness.Must(t, ch.Close())

	subscriber := connectAs(t, at, "guest", "from-"+queue)
	subscriber.subscribe("$queue/"+queue, 1)
	for range n {
		m := harness.Receive(t, subscriber.got)
		got["mqtt"][string(m.Payload)] = traceContext{m.Properties.User.Get("traceparent"), m.Properties.User.Get("tracestate")}
	}
	return got
}
