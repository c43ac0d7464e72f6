package pressure

import (
	"fmt"
	"slices"
	"testing"

	mqtt "github.com/eclipse/paho.mqtt.golang"
	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire/wiretest"
)

// startOnSmallDisk starts a node, and returns a function that raises its disk alarm.
func startOnSmallDisk(t *testing.T) (b *harness.Broker, raiseAlarm func() (end func())) {
	slow.Skip(t)
	t.Parallel()
	dir := smallVolume(t, "400m")
	b = harness.Start(t, "--data", dir, "--disk-low", "192MiB")

	return b, func() func() {
		empty := fill(t, dir, 180<<20)
		wait.For(t, "the alarm", func() bool { return b.HasAlarm(t) })
		return func() {
			empty()
			wait.For(t, "the end of the alarm", func() bool { return !b.HasAlarm(t) })
		}
	}
}

// publishPacket returns a PUBLISH of MQTT 3.1.1 with QoS 1.
func publishPacket(id byte, topic, payload string) string {
	return wiretest.Packet(wire.Publish<<4|2, wiretest.Text(topic)+string([]byte{0, id})+payload)
}

func TestStatusNamesBacklogsAndAGreetingSubscriberDrainsItsOwn(t *testing.T) {
	const count, size = 600, 32 << 10
	b, raiseAlarm := startOnSmallDisk(t)
	login := wiretest.ConnectRequest{Version: wire.V311, ClientID: "archiver"}
	archiver := wiretest.Open(t, b.MQTT, login)
	archiver.Subscribe(wire.Filter{Name: "camera/#", QoS: 1})
	archiver.Disconnect()
	p := newProducer(t, b.Addresses)
	harness.Declare(t, p.ch, "abandoned", "camera.#")
	harness.Declare(t, p.ch, "short")
	confirmed(t, p.publish(t, "short", nil))
	camera := b.DialMQTT(t, "camera")
	var last mqtt.Token
	for range count {
		last = camera.Publish("camera/1", 1, false, harness.Incompressible(size))
	}
	harness.WaitToken(t, last)
	named := func() string {
		list, err := b.API().Problems()
		harness.Must(t, err)
		var names []string
		for _, problem := range list {
			if problem.Kind == "backlog" {
				names = append(names, problem.Object)
			}
		}
		slices.Sort(names)
		return fmt.Sprint(names)
	}

	endAlarm := raiseAlarm()
	wait.Equal(t, "the named backlogs", "[abandoned archiver]", named)

	archiver = wiretest.Open(t, b.MQTT, login)
	archiver.SendRaw(publishPacket(1, "status/archiver", "online"))
	for range count {
		archiver.Puback(archiver.Message(), wire.Success)
	}
	wait.Equal(t, "the named backlogs", "[abandoned]", named)

	endAlarm()
	archiver.Want(wire.Puback)
	wait.Equal(t, "the named backlogs", "[]", named)
}

func TestBridgeThatKeepsPublishingDrainsItsBacklog(t *testing.T) {
	const count = 1000
	b, raiseAlarm := startOnSmallDisk(t)
	login := wiretest.ConnectRequest{Version: wire.V5, ClientID: "site", SessionExpiry: 1000, ReceiveMaximum: 20}
	bridge := wiretest.Open(t, b.MQTT, login)
	bridge.Subscribe(wire.Filter{Name: "down/#", QoS: 1, Options: wire.OptionNoLocal})
	bridge.Disconnect()
	sender := b.DialMQTT(t, "sender")
	var last mqtt.Token
	for range count {
		last = sender.Publish("down/1", 1, false, "command")
	}
	harness.WaitToken(t, last)
	endAlarm := raiseAlarm()

	bridge = wiretest.Open(t, b.MQTT, login)
	for id := range uint16(3) {
		packet, _, _ := (&wire.Frame{Version: wire.V5, Topic: []byte("down/2"), QoS: 1, ID: id + 1}).Append(nil)
		bridge.Send(packet)
	}

	for range count {
		bridge.Puback(bridge.Message(), wire.Success)
	}
	endAlarm()
	for range 3 {
		bridge.Want(wire.Puback)
	}
}

func TestPostponedWillIsDiscardedOnlyIfItsClientIsBackWithTheSameWill(t *testing.T) {
	b, raiseAlarm := startOnSmallDisk(t)
	_, ch := b.DialAMQP(t)
	harness.Declare(t, ch, "presence", "status.#")
	events, err := ch.Consume("presence", "", true, false, false, false, nil)
	harness.Must(t, err)
	b.API().Must(t, "PUT", "users/other", map[string]string{"password": "p", "tags": ""})
	b.API().Must(t, "PUT", "permissions/%2F/other", map[string]string{"configure": ".*", "write": ".*", "read": ".*"})
	connect := func(id, willTopic, user string) (lose func()) {
		_, socket, err := b.OpenMQTT(id, func(o *mqtt.ClientOptions) {
			o.SetAutoReconnect(false)
			if willTopic != "" {
				o.SetWill(willTopic, id+" offline", 1, id == "retained")
			}
			if user != "" {
				o.SetUsername(user).SetPassword("p")
			}
		})
		harness.Must(t, err)
		t.Cleanup(func() { _ = socket.Close() })
		return func() { _ = socket.Close() }
	}

	endAlarm := raiseAlarm()
	for _, next := range []struct{ id, willTopic, firstUser string }{
		{"same", "status/same", ""},
		{"retained", "status/retained", ""},
		{"moved", "status/elsewhere", ""},
		{"none", "", ""},
		{"user", "status/user", "other"},
	} {
		connect(next.id, "status/"+next.id, next.firstUser)()
		connect(next.id, next.willTopic, "")
	}
	connect("gone", "status/gone", "")()
	endAlarm()

	wait.Equal(t, "discarded wills", 2, func() int { return b.Discards(t)["will_failed"] })
	var got []string
	for range 4 {
		got = append(got, string(harness.Receive(t, events).Body))
	}
	slices.Sort(got)
	if want := []string{"gone offline", "moved offline", "none offline", "user offline"}; !slices.Equal(got, want) {
		t.Errorf("wills: got %q, want %q", got, want)
	}
}

// Like Paho for Go, the worker runs a job at its PUBLISH, publishes a result, and then sends PUBREC.
func TestQoS2JobRunsOnceIfItsWorkerIsReplacedInAnAlarm(t *testing.T) {
	const jobs, queue = 10, "$share/workers/jobs/#"
	b, raiseAlarm := startOnSmallDisk(t)
	_, ch := b.DialAMQP(t)
	harness.Declare(t, ch, queue)
	source := b.DialMQTT(t, "source")
	for i := range jobs {
		harness.WaitToken(t, source.Publish("jobs/resize", 2, false, fmt.Sprint(i)))
	}
	raiseAlarm()

	worker := wiretest.Open(t, b.MQTT, wiretest.ConnectRequest{Version: wire.V311, Clean: true})
	worker.Subscribe(wire.Filter{Name: queue, QoS: 2})
	var ids []uint16
	for range jobs {
		ids = append(ids, worker.Message().ID)
	}
	for i, id := range ids {
		worker.SendRaw(publishPacket(byte(i+1), "results", "done"))
		worker.Send(wire.AppendAck(nil, wire.Pubrec, wire.V311, id, wire.Success))
		worker.Want(wire.Pubrel)
	}
	worker.Send(wire.AppendDisconnect(nil, wire.V311, wire.Success, ""))
	harness.Must(t, worker.Close())

	var q amqp.Queue
	wait.For(t, "the end of the worker", func() bool {
		var err error
		q, err = ch.QueueDeclarePassive(queue, true, false, false, false, nil)
		return err == nil && q.Consumers == 0
	})
	if q.Messages != 0 {
		t.Errorf("jobs for the next worker: got %d, want 0", q.Messages)
	}
}
