package bench

import (
	"fmt"
	"slices"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/system/bench/results"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire/wiretest"
)

var mqttFeatures = []feature{
	{"mqtt-messages", 500, results.Mosquitto, mqttMessages},
	{"mqtt-retained", 1000, results.Mosquitto, mqttRetained},
	{"mqtt-filters", 20, results.Mosquitto, mqttFilters},
	{"mqtt-shared", 20, results.Mosquitto, mqttShared},
	{"mqtt-devices", 50, results.Mosquitto, mqttDevices},
	{"mqtt-idle-consumers", 20, "", mqttIdleConsumers},
}

// mqttClient is an MQTT 5 connection of a featureRun to the follower. Mosquitto has no tenants, so client IDs and topics
// begin with the tenant's name.
type mqttClient struct {
	*wiretest.Client
	r *featureRun
}

// mqttLogin returns the CONNECT of a persistent session.
func (r *featureRun) mqttLogin(id string) wiretest.ConnectRequest {
	return wiretest.ConnectRequest{
		Version:        wire.V5,
		ClientID:       r.tenant + id,
		HasUser:        true,
		User:           r.tenant + ":" + harness.ClusterUser,
		HasPassword:    true,
		Password:       []byte(harness.ClusterPassword),
		SessionExpiry:  3600,
		ReceiveMaximum: backlogPrefetch,
	}
}

func (r *featureRun) dialMQTT(id string) mqttClient {
	return mqttClient{wiretest.Open(r, r.follower.MQTT, r.mqttLogin(id)), r}
}

// topics returns n topics or filters.
func (r *featureRun) topics(format string, n int) []string { return numbered(r.tenant+"/"+format, n) }

// publish sends a frame to each topic, with up to 500 of them unconfirmed.
func (c mqttClient) publish(frame wire.Frame, topics []string) {
	frame.Version = wire.V5
	for batch := range slices.Chunk(topics, 500) {
		var packets []byte
		for i, topic := range batch {
			frame.ID, frame.Topic = uint16(i+1), []byte(topic)
			packets, _, _ = frame.Append(packets)
		}
		c.Send(packets)

		for left := len(batch); left > 0; {
			first, body := c.Next()
			id, code, err := wire.ParseAck(first>>4, wire.V5, body)
			switch {
			case err != nil || code >= wire.UnspecifiedError:
				c.r.Fatalf("got the packet %#x with the code %#x and %v, want a confirm", first, code, err)
			case first>>4 == wire.Pubrec:
				c.Send(wire.AppendAck(nil, wire.Pubrel, wire.V5, id, wire.Success))
			default:
				left--
			}
		}
	}
}

// receive acknowledges n messages. It skips a SUBACK.
func (c mqttClient) receive(n int) {
	for n > 0 {
		first, body := c.Next()
		var m wire.Message
		switch first >> 4 {
		case wire.Suback:
		case wire.Pubrel:
			id, _, err := wire.ParseAck(wire.Pubrel, wire.V5, body)
			c.r.must(err)
			c.Send(wire.AppendAck(nil, wire.Pubcomp, wire.V5, id, wire.Success))
			n--
		case wire.Publish:
			c.r.must(m.Parse(wire.V5, first, body))
			if m.QoS == 2 {
				c.Send(wire.AppendAck(nil, wire.Pubrec, wire.V5, m.ID, wire.Success))
			} else {
				c.Puback(m, wire.Success)
				n--
			}
		default:
			c.r.Fatalf("got the packet %#x, want %d more messages", first, n)
		}
	}
}

func subscribePacket(id int, qos byte, names ...string) []byte {
	request := wiretest.SubscribeRequest{ID: uint16(id)}
	for _, name := range names {
		request.Filters = append(request.Filters, wire.Filter{Name: name, QoS: qos})
	}
	return request.Append(nil, wire.V5)
}

// subscribe subscribes to all filters in one packet.
func (c mqttClient) subscribe(qos byte, filters ...string) {
	c.Send(subscribePacket(1, qos, filters...))
	c.awaitSuback()
}

func (c mqttClient) awaitSuback() {
	_, codes, err := wiretest.ParseSuback(wire.Suback, wire.V5, c.Want(wire.Suback))
	if err != nil || slices.Max(codes) > 2 {
		c.r.Fatalf("got the codes %v and %v, want granted subscriptions", codes, err)
	}
}

func mqttMessages(r *featureRun, n int) {
	publisher := r.dialMQTT("publisher")
	for _, qos := range []byte{1, 2} {
		id := fmt.Sprint("qos", qos)
		device := r.dialMQTT(id)
		device.subscribe(qos, r.tenant+"/"+id+"/#")
		device.Disconnect()

		r.measure(fmt.Sprintf("Publish N with QoS %d for an offline session", qos), func() {
			publisher.publish(wire.Frame{QoS: qos, Payload: job(100).Body}, r.topics(id+"/%d", n))
		})
		r.measure(fmt.Sprintf("Resume, and receive N with QoS %d", qos), func() { r.dialMQTT(id).receive(n) })
	}
}

func (c mqttClient) retain(n int) {
	c.publish(wire.Frame{QoS: 1, Retain: true, Payload: []byte("on")}, c.r.topics("lamp/%d", n))
}

func mqttRetained(r *featureRun, n int) {
	publisher, reader := r.dialMQTT("publisher"), r.dialMQTT("reader")
	r.measure("Retain N", func() { publisher.retain(n) })
	r.measure("Subscribe, and receive N retained messages", func() {
		reader.Send(subscribePacket(1, 1, r.tenant+"/lamp/+"))
		reader.receive(n)
	})
	reader.Unsubscribe(r.tenant + "/lamp/+")
	r.measure("Clear N", func() { publisher.publish(wire.Frame{QoS: 1, Retain: true}, r.topics("lamp/%d", n)) })
}

func mqttFilters(r *featureRun, n int) {
	c, filters := r.dialMQTT("gateway"), r.topics("a/%d/#", n)
	r.measure("Subscribe to N filters in one packet", func() { c.subscribe(1, filters...) })
	r.measure("Unsubscribe from N filters in one packet", func() { c.Unsubscribe(filters...) })
	r.measure("Send N SUBSCRIBE packets without waiting", func() {
		for i, filter := range filters {
			c.Send(subscribePacket(i+1, 1, filter))
		}
		for range n {
			c.awaitSuback()
		}
	})

	c.Disconnect()
	r.measure("Resume a session with N filters", func() { r.dialMQTT("gateway").Ping() })
}

func mqttShared(r *featureRun, n int) {
	c, filters := r.dialMQTT("worker"), numbered("$share/workers/"+r.tenant+"/%d", n)
	r.measure("Subscribe to N shared filters in one packet", func() { c.subscribe(1, filters...) })
	r.measure("Disconnect with N shared filters", c.Disconnect)
	r.measure("Resume a session with N shared filters", func() {
		c = r.dialMQTT("worker")
		c.Ping()
	})
	r.measure("Unsubscribe from N shared filters in one packet", func() { c.Unsubscribe(filters...) })
}

// connectDevices connects n devices, which all send their CONNECT before any waits for its answer. will may be nil.
func (r *featureRun) connectDevices(n int, will *wire.Will) []mqttClient {
	devices := make([]mqttClient, n)
	for i := range devices {
		devices[i] = mqttClient{wiretest.Dial(r, r.follower.MQTT, wire.V5), r}
		login := r.mqttLogin(fmt.Sprint("-", i))
		login.Will = will
		devices[i].Send(login.Append(nil))
	}

	for _, device := range devices {
		if answer := device.Want(wire.Connack); answer[1] != 0 {
			r.Fatalf("got the CONNACK % x, want success", answer)
		}
	}
	return devices
}

func mqttDevices(r *featureRun, n int) {
	backend, commands := r.dialMQTT("backend"), r.topics("cmd/%d", n)
	backend.subscribe(1, r.tenant+"/status")

	var devices []mqttClient
	r.measure("Create N sessions with a subscription", func() {
		devices = r.connectDevices(n, &wire.Will{Topic: r.tenant + "/status", Payload: []byte("offline"), QoS: 1})
		for i, device := range devices {
			device.Send(subscribePacket(1, 1, commands[i]))
		}
		for _, device := range devices {
			device.awaitSuback()
		}
	})
	r.measure("Deliver the wills of N devices", func() {
		for _, device := range devices {
			r.must(device.Close())
		}
		backend.receive(n)
	})

	backend.publish(wire.Frame{QoS: 1, Payload: []byte("reboot")}, commands)
	r.measure("Resume N sessions, each with a message", func() {
		for _, device := range r.connectDevices(n, nil) {
			device.receive(1)
		}
	})
}

func mqttIdleConsumers(r *featureRun, n int) {
	r.compareIdle(n, func(queue string, idle int) func() {
		c := r.dialMQTT(queue)
		if idle > 0 {
			c.subscribe(1, numbered("$share/workers/idle/%d", idle)...)
		}
		return func() {
			c.Send(subscribePacket(2, 1, "$queue/"+queue))
			c.receive(backlogMessages)
		}
	})
}
