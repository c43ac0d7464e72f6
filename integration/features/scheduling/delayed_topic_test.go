package scheduling

import (
	"fmt"
	"net/http"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire/wiretest"
)

func TestDelayedTopicReachesSubscribersAndQueues(t *testing.T) {
	for _, version := range []byte{wire.V311, wire.V5} {
		t.Run(fmt.Sprint("level ", version), func(t *testing.T) {
			t.Parallel()
			c, lamp := dial(t, shared), harness.Name("lamp")
			topic := lamp + "/1.5/set"
			queue := c.declare(harness.Name("commands"), "classic", nil)
			harness.Must(t, c.QueueBind(queue, lamp+".#", "amq.topic", false, nil))
			device, publisher := dialMQTT(t, shared, version), dialMQTT(t, shared, version)
			device.Subscribe(wire.Filter{Name: lamp + "/#", QoS: 1})
			due := after(time.Second)

			for qos := range byte(3) {
				sendFrame(publisher, wire.Frame{Topic: []byte("$delayed/1/" + topic), QoS: qos, ID: uint16(qos), Payload: []byte("off")})
			}

			for _, m := range device.WantMessages(true, "off", "off", "off") {
				want(t, "topic", string(m.Topic), topic)
			}
			wantNotBefore(t, due)
			wait.Equal(t, "messages in the bound queue", 3, func() int { return c.ready(queue) })
		})
	}
}

func TestDelayOfZeroLosesItsPrefixToo(t *testing.T) {
	t.Parallel()
	for _, version := range []byte{wire.V311, wire.V5} {
		topic := harness.Name("lamp")
		device, publisher := dialMQTT(t, shared, version), dialMQTT(t, shared, version)
		device.Subscribe(wire.Filter{Name: topic, QoS: 1})

		for qos := range byte(2) {
			sendFrame(publisher, wire.Frame{Topic: []byte("$delayed/0/" + topic), QoS: qos, ID: uint16(qos), Payload: []byte("off")})
		}

		for _, m := range device.WantMessages(true, "off", "off") {
			want(t, "topic", string(m.Topic), topic)
		}
	}
}

func TestDelayedTopicWorksOverHTTP(t *testing.T) {
	t.Parallel()
	topic := harness.Name("lamp")
	device := dialMQTT(t, shared, wire.V5)
	device.Subscribe(wire.Filter{Name: topic})
	due := after(time.Second)

	shared.API().Must(t, "POST", "publish/%2F?mqtt_topic=$delayed/1/"+topic, "later")
	shared.API().Must(t, "POST", "publish/%2F?mqtt_topic=$delayed/0/"+topic, "now")
	shared.API().Expect(t, http.StatusBadRequest, "POST", "publish/%2F?mqtt_topic=$delayed/soon/"+topic, "never")

	for range 2 {
		if string(device.Message().Payload) == "later" {
			wantNotBefore(t, due)
		}
	}
}

func TestDelayedTopicWorksAsTheTargetOfAShovel(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	c, topic := dial(t, shared), harness.Name("lamp")
	queue := c.declare(harness.Name("commands"), "classic", nil)
	device := dialMQTT(t, shared, wire.V5)
	device.Subscribe(wire.Filter{Name: topic})
	command(t, shared, fmt.Sprintf("shovel set %s src-queue=%s dest-protocol=mqtt dest-topic=$delayed/1/%s", topic, queue, topic))
	due := after(time.Second)

	c.schedule("", queue, "off", 0)

	want(t, "topic", string(device.WantMessages(true, "off")[0].Topic), topic)
	wantNotBefore(t, due)
}

func TestMalformedDelayedTopicIsRefused(t *testing.T) {
	t.Parallel()
	c := dialMQTT(t, shared, wire.V5)
	want(t, "PUBACK for the longest delay", c.Publish("$delayed/4294967/a", "x"), wire.Success)

	for _, rest := range []string{"", "5", "5/", "/a", "4294968/a", "-1/a", "1.5/a", "1e3/a", "5/$SYS/a", "5/$delayed/5/a", "5/$reply-to/q"} {
		want(t, "PUBACK for $delayed/"+rest, c.Publish("$delayed/"+rest, "x"), wire.TopicNameInvalid)
	}

	retained := wire.Frame{Topic: []byte("$delayed/5/a"), QoS: 1, ID: 1, Retain: true}
	sendFrame(c, retained)
	want(t, "PUBACK for a retained message", wire.Code(c.Want(wire.Puback)[2]), wire.TopicNameInvalid)

	old := dialMQTT(t, shared, wire.V311) // it has no negative acknowledgement
	sendFrame(old, retained)
	old.WantEnd(0)

	req := connectRequest(wire.V5, "guest")
	req.Will = &wire.Will{Topic: "$delayed/5/a"}
	answer, err := wiretest.Dial(t, shared.MQTT, wire.V5).Handshake(req)
	harness.Must(t, err)
	want(t, "CONNACK for a will", answer.Code, wire.TopicNameInvalid)
}

func TestDelayedTopicNeedsThePermissionOfItsTopic(t *testing.T) {
	t.Parallel()
	user := harness.Name("user")
	shared.API().Must(t, "PUT", "users/"+user, object{"password": user, "tags": ""})
	shared.API().Must(t, "PUT", "permissions/%2F/"+user, object{"configure": ".*", "write": ".*", "read": ".*"})
	shared.API().Must(t, "PUT", "topic-permissions/%2F/"+user, object{"exchange": "amq.topic", "write": "^" + user + "$", "read": ""})
	device := dialMQTT(t, shared, wire.V5)
	device.Subscribe(wire.Filter{Name: user})
	c := wiretest.Open(t, shared.MQTT, connectRequest(wire.V5, user))

	want(t, "PUBACK for another topic", c.Publish("$delayed/1/other", "x"), wire.NotAuthorized)
	want(t, "PUBACK for its own topic", c.Publish("$delayed/1/"+user, "allowed"), wire.Success)
	shared.API().Must(t, "DELETE", "users/"+user, nil)

	device.WantMessages(true, "allowed")
}

func TestRepeatedQoS2PublishIsHeldOnce(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	b := harness.Start(t)
	req := connectRequest(wire.V311, "guest")
	req.Clean = false
	publish := func(dup bool) {
		c := wiretest.Open(t, b.MQTT, req)
		sendFrame(c, wire.Frame{Topic: []byte("$delayed/3600/lamp"), QoS: 2, ID: 7, Dup: dup})
		c.Want(wire.Pubrec)
	}

	publish(false)
	publish(true)
	b.Kill()
	b.Run()
	publish(true)

	want(t, "waiting messages", waiting(t, b.Addresses)(), 1)
}

func TestDelayedMessageWithoutSubscribersIsNoProblem(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	b := harness.Start(t)

	dialMQTT(t, b.Addresses, wire.V5).Publish("$delayed/1/nobody", "x")

	wait.Equal(t, "discards for no subscribers", 1, discards(t, b.Addresses, "no_subscribers"))
	harness.Must(t, b.API().NoErrors())
}
