package shovels

import (
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire/wiretest"
)

// paths returns the ways on which a message gets from one routing key of amq.topic to another.
func paths(a api, c client) map[string]func(from, to string) {
	shovel := func(options object) func(from, to string) {
		return func(from, to string) {
			a.shovel(with(with(fromKey(from), options), object{"dest-exchange": "amq.topic", "dest-exchange-key": to}))
		}
	}
	return map[string]func(from, to string){
		"shovel":              shovel(object{}),
		"shovel with headers": shovel(object{"dest-add-forward-headers": true}),
		"dead letter": func(from, to string) {
			queue := c.queue(amqp.Table{"x-message-ttl": 1, "x-dead-letter-exchange": "amq.topic", "x-dead-letter-routing-key": to})
			harness.Must(c.t, c.QueueBind(queue, from, "amq.topic", false, nil))
		},
	}
}

func TestTransientCommandsWaitForAnOfflineDevice(t *testing.T) {
	t.Parallel()
	a, c := guest(t, shared), dial(t, shared)
	commands := numbers(0, 20)
	all := paths(a, c)
	all["direct"] = nil

	for name, connect := range all {
		id, audit := harness.Name("device"), c.queue(nil)
		key := id + ".cmd"
		harness.Must(t, c.QueueBind(audit, key, "amq.topic", false, nil))
		if connect != nil {
			key = id + ".in"
			connect(key, id+".cmd")
		}

		session := wiretest.ConnectRequest{Version: wire.V311, ClientID: id}
		device := wiretest.Open(t, shared.MQTT, session)
		device.Subscribe(wire.Filter{Name: id + "/cmd", QoS: 1})
		device.Disconnect()
		wait.For(t, "an offline session", func() bool {
			return !harness.Get[struct{ Connected bool }](t, a.API, "mqtt/sessions/%2F/"+id).Connected
		})

		for _, body := range commands {
			harness.PublishConfirmed(t, c.Channel, "amq.topic", key, amqp.Publishing{Body: []byte(body), DeliveryMode: amqp.Transient})
		}

		mode := c.expect(audit, commands...)[0].DeliveryMode
		qos := wiretest.Open(t, shared.MQTT, session).WantMessages(true, commands...)[0].QoS
		if mode != amqp.Transient || qos != 1 {
			t.Errorf("%s: got delivery mode %d and QoS %d, want 1 and 1", name, mode, qos)
		}
	}
}

func TestMQTTPublishKeepsItsQoS(t *testing.T) {
	t.Parallel()
	publisher := shared.DialMQTT(t, harness.Name("publisher"))

	for name, connect := range paths(guest(t, shared), dial(t, shared)) {
		id := harness.Name("device")
		connect(id+".in", id+".out")
		device := wiretest.Open(t, shared.MQTT, wiretest.ConnectRequest{Version: wire.V311, ClientID: id})
		device.Subscribe(wire.Filter{Name: id + "/out", QoS: 2})

		for qos := range byte(3) {
			harness.WaitToken(t, publisher.Publish(id+"/in", qos, false, "21"))

			if got := device.Message().QoS; got != qos {
				t.Errorf("%s: got QoS %d, want %d", name, got, qos)
			}
		}
	}
}
