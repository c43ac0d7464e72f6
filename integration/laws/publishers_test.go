package laws

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strings"

	goamqp "github.com/Azure/go-amqp"
	"github.com/eclipse/paho.golang/paho"
	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trivium-mq/trivium/integration/harness"
)

// A protocol is named as in `trivium pub`.
type protocol string

const (
	amqp091 protocol = "amqp"
	amqp10  protocol = "amqp10"
	mqtt    protocol = "mqtt"
	kafka   protocol = "kafka"
	httpAPI protocol = "http"
)

// A publication says who publishes where, and how.
type publication struct {
	user     string
	protocol protocol
	to       address
	retain   bool
	raw      bool // it uses the HTTP route for the protocol's destinations
}

// A message is a publish that has ended. Its body is unique in the run.
type message struct {
	publication
	node   int
	body   string
	during period
	answer answer
}

func (m message) acknowledged() bool { return m.answer == accepted || m.answer == unroutable }

// step returns a step that publishes one message.
func (p publication) step(body string) step {
	return step{command: p.command(body), needs: p.needs(), act: func(r *run, s *step) outcome { return r.publish(s.node, p, body) }}
}

// burstSize is the number of messages in a burst.
const burstSize = 20

// burst returns a step that publishes messages while the following steps are taken.
func (p publication) burst(prefix string) step {
	command := fmt.Sprintf("for i in $(seq %d); do %s; done &", burstSize, p.command(prefix+"-NUMBER"))
	command = strings.Replace(command, "NUMBER", "$i", 1)
	if p.protocol == httpAPI {
		command = strings.Replace(command, "$i", "'$i'", 1) // it is inside quotes
	}

	return step{command: command, needs: p.needs(), act: func(r *run, s *step) outcome {
		r.bursts.Go(func() {
			own := &clients{t: r.t}
			defer own.close()
			for i := 1; i <= burstSize && r.ctx.Err() == nil; i++ {
				r.publishWith(own, s.node, p, fmt.Sprint(prefix, "-", i))
			}
		})
		return outcome{answer: accepted}
	}}
}

func (p publication) needs() []string {
	if p.to.exchange == "" {
		return []string{p.user, p.to.key}
	}
	return []string{p.user, p.to.exchange}
}

// routingKey returns the key as AMQP clients write it.
func (p publication) routingKey() string { return strings.ReplaceAll(p.to.key, "/", ".") }

// command returns a command that publishes a message.
func (p publication) command(body string) string {
	line := "pub -p " + string(p.protocol)
	switch {
	case p.raw:
		return curl(p.user, p.rawPath(), body)
	case p.protocol == httpAPI:
		return curl(p.user, p.httpPath(), p.httpBody(body))
	case p.protocol == mqtt || p.to.exchange == "":
		line += " " + p.to.key
	default:
		line += " --exchange " + p.to.exchange + " " + p.routingKey()
	}

	line += " " + body + as(p.user)
	if p.retain {
		line += " --retain"
	}
	return shell("trivium", strings.Split(line, " ")...)
}

func (p publication) httpPath() string {
	if p.to.exchange == "" {
		return "exchanges/%2F/amq.default/publish"
	}
	return "exchanges/%2F/" + p.to.exchange + "/publish"
}

func (p publication) httpBody(body string) string {
	return fmt.Sprintf(`{"routing_key":%q,"payload":%q,"payload_encoding":"string","properties":{"delivery_mode":2}}`, p.routingKey(), body)
}

// publish publishes a message and waits for the answer.
func (r *run) publish(node int, p publication, body string) outcome {
	return r.publishWith(r.clients, node, p, body)
}

func (r *run) publishWith(c *clients, node int, p publication, body string) (result outcome) {
	ctx, cancel := context.WithTimeout(r.ctx, harness.Timeout)
	defer cancel()
	from := int(r.clock.Load())

	l := login{r.node(node), p.user, p.protocol}
	switch {
	case p.raw:
		result = r.publishRaw(node, p, body)
	case p.protocol == amqp091:
		result = c.publishAMQP(ctx, l, p, body)
	case p.protocol == amqp10:
		result = c.publishAMQP10(ctx, l, p, body)
	case p.protocol == mqtt:
		result = c.publishMQTT(ctx, l, p, body)
	case p.protocol == kafka:
		result = c.publishKafka(ctx, l, p, body)
	case p.protocol == httpAPI:
		var response string
		response, result = r.request(node, p.user, http.MethodPost, p.httpPath(), p.httpBody(body))
		if strings.Contains(response, "false") {
			result.answer = unroutable
		}
	}
	if result.err != nil {
		c.drop(l)
	}

	r.mu.Lock()
	defer r.mu.Unlock()
	r.messages = append(r.messages, message{p, node, body, period{from, int(r.clock.Load())}, result.answer})
	return result
}

func (c *clients) publishAMQP(ctx context.Context, l login, p publication, body string) outcome {
	ch, err := c.amqp(l)
	if err != nil {
		return outcome{unknown, err}
	}

	m := amqp.Publishing{Body: []byte(body), DeliveryMode: amqp.Persistent}
	confirm, err := ch.PublishWithDeferredConfirm(p.to.exchange, p.routingKey(), true, false, m)
	if err != nil {
		return outcome{unknown, err}
	}
	acked, err := confirm.WaitContext(ctx)
	if err != nil {
		return outcome{unknown, err}
	}

	// The library reports a return or the channel's error before the confirm.
	if !acked {
		select {
		case err := <-ch.closed:
			return outcome{refused, fmt.Errorf("the channel is closed: %v", err)}
		default:
			return outcome{refused, errors.New("basic.nack")}
		}
	}
	select {
	case <-ch.returns:
		return outcome{answer: unroutable}
	default:
		return outcome{answer: accepted}
	}
}

func (c *clients) publishAMQP10(ctx context.Context, l login, p publication, body string) outcome {
	session, err := c.amqp10(l)
	if err != nil {
		return outcome{unknown, err}
	}

	target := "/queues/" + url.PathEscape(p.to.key)
	if p.to.exchange != "" {
		target = "/exchanges/" + p.to.exchange + "/" + p.routingKey()
	}
	sender, err := session.NewSender(ctx, target, nil)
	if err != nil {
		return amqp10Failure(err)
	}
	defer sender.Close(ctx)

	m := goamqp.NewMessage([]byte(body))
	m.Header = &goamqp.MessageHeader{Durable: true}
	receipt, err := sender.SendWithReceipt(ctx, m, nil)
	if err != nil {
		return amqp10Failure(err)
	}
	state, err := receipt.Wait(ctx)

	switch state := state.(type) {
	case *goamqp.StateAccepted:
		return outcome{answer: accepted}
	case *goamqp.StateReleased:
		return outcome{answer: unroutable}
	case *goamqp.StateRejected:
		return outcome{refused, fmt.Errorf("rejected: %v", state.Error)}
	}
	return amqp10Failure(err)
}

// amqp10Failure returns a refusal if the broker has sent an error.
func amqp10Failure(err error) outcome {
	if _, ok := errors.AsType[*goamqp.Error](err); ok {
		return outcome{refused, err}
	}
	return outcome{unknown, err}
}

func (c *clients) publishMQTT(ctx context.Context, l login, p publication, body string) outcome {
	client, err := c.mqtt(ctx, l)
	if err != nil {
		return outcome{unknown, err}
	}

	// MQTT 5, section 3.4.2.1.
	const noMatchingSubscribers, firstError = 0x10, 0x80
	ack, err := client.Publish(ctx, &paho.Publish{Topic: p.to.key, QoS: 1, Retain: p.retain, Payload: []byte(body)})
	switch {
	case ack == nil:
		return outcome{unknown, err}
	case ack.ReasonCode >= firstError:
		return outcome{refused, fmt.Errorf("reason code %#x", ack.ReasonCode)}
	case ack.ReasonCode == noMatchingSubscribers:
		return outcome{answer: unroutable}
	}
	return failure(unknown, err)
}

func (c *clients) publishKafka(ctx context.Context, l login, p publication, body string) outcome {
	client, err := c.kafka(l)
	if err != nil {
		return outcome{unknown, err}
	}

	err = client.ProduceSync(ctx, &kgo.Record{Topic: p.to.key, Key: []byte(body), Value: []byte(body)}).FirstErr()

	// A full queue answers with a storage error, so that producers try again.
	if code, ok := errors.AsType[*kerr.Error](err); ok && (!code.Retriable || code == kerr.KafkaStorageError) {
		return outcome{refused, err}
	}
	return failure(unknown, err)
}

// keepTenantBusy publishes in the second tenant until the run ends.
func (r *run) keepTenantBusy(s *step) outcome {
	n := r.node(s.node)
	r.keepDoing(s, func() {
		// Errors are expected: the tenant fills its quota, and the node may restart.
		conn, err := amqp.Dial("amqp://guest:guest@" + n.AMQP + "/other")
		if err != nil {
			return
		}
		defer conn.Close()

		ch, err := conn.Channel()
		for i := 0; i < 50 && err == nil; i++ {
			err = ch.Publish(mqttExchange, "sensors.a.temp", false, false, amqp.Publishing{Body: make([]byte, 1024), DeliveryMode: amqp.Persistent})
		}
	})
	return outcome{answer: accepted}
}
