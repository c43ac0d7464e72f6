package laws

import (
	"fmt"
	"math/rand/v2"
	"strings"

	"github.com/trivium-mq/trivium/protocols/mqtt/wire"
)

// A reading is a message of a device.
type reading struct {
	device  string
	number  int
	topic   string
	qos     byte
	retain  bool
	padding int // bytes of the body
	label   int // bytes of a user property
}

func (m reading) id() string   { return fmt.Sprint(m.device, "-", m.number) }
func (m reading) body() string { return m.id() + strings.Repeat(padding, m.padding) }

// packetOverhead exceeds what the packet of a reading has besides its padding and its label.
const packetOverhead = 100

// A device is a publisher of a fleet.
type device struct {
	name      string
	node      int
	protocol  protocol
	profile   profile
	window    int  // the number of its packet IDs
	reusesIDs bool // after PUBREL, without waiting for PUBCOMP, as rumqttc does
	readings  []reading
}

func (d device) String() string {
	return fmt.Sprintf("%s sends %d messages over %s at node %d, with a window of %d; reusesIDs:%t %+v",
		d.name, len(d.readings), d.protocol, d.node, d.window, d.reusesIDs, d.profile)
}

// drawRetainer returns a device that sets the retained message of each state topic.
func drawRetainer(random *rand.Rand, states int) device {
	d := device{name: "retainer", protocol: oneOf(random, mqtt3, mqtt5), window: states}
	for i := range states {
		d.readings = append(d.readings, reading{
			device: d.name,
			number: i,
			topic:  fmt.Sprint(stateTopics, i),
			qos:    oneOf[byte](random, 1, 1, 1, 2),
			retain: true,
		})
	}
	return d
}

func drawDevice(random *rand.Rand, name string, states int, l limits) device {
	d := device{
		name:      name,
		node:      random.IntN(3),
		protocol:  oneOf(random, mqtt3, mqtt5),
		profile:   drawProfile(random),
		window:    drawBetween(random, 1, 100),
		reusesIDs: random.IntN(2) == 0,
	}
	levels := oneOf(random, []byte{0, 1}, []byte{0, 1, 2}, []byte{0, 0, 0, 1, 2}, []byte{1, 2})
	room := (l[maxPacketFlag] - packetOverhead) / 2

	for i := range 60 {
		m := reading{device: name, number: i, topic: readingTopics + name, qos: oneOf(random, levels...)}
		if m.qos == 0 && random.IntN(3) == 0 { // it must wait for the retained message of that topic
			m.topic = fmt.Sprint(stateTopics, random.IntN(states))
		}
		if random.IntN(8) == 0 {
			m.padding = drawBetween(random, 0, min(room, 150_000))
			m.label = drawBetween(random, 0, min(room, 10_000))
		}
		d.readings = append(d.readings, m)
	}
	return d
}

// publish sends all readings, and returns once the broker has acknowledged them.
func (d device) publish(r *fleetRun) error {
	s := r.newSockets(d.profile)
	defer s.drop()
	l := login{at: r.at(d.node), user: admin, protocol: d.protocol}
	client, err := dialMQTT(s, l, hello(l, ""))
	if err != nil {
		return err
	}

	c := &deviceConnection{mqttClient: client, reusesIDs: d.reusesIDs}
	for id := range min(d.window, int(client.answer.ReceiveMaximum), r.limits[awaitingPubrelFlag]) {
		c.freeIDs = append(c.freeIDs, uint16(id+1))
	}

	for _, m := range d.readings {
		if err := c.publish(m); err != nil {
			return err
		}
		r.handled.Add(1)
	}
	for c.unfinished > 0 {
		if err := c.handleAck(); err != nil {
			return err
		}
	}
	return c.disconnect(wire.Success)
}

type deviceConnection struct {
	*mqttClient
	reusesIDs  bool
	freeIDs    []uint16
	unfinished int // publishes without their PUBACK or PUBCOMP
}

// publish sends a reading as soon as a packet ID is free.
func (c *deviceConnection) publish(m reading) error {
	for len(c.freeIDs) == 0 {
		if err := c.handleAck(); err != nil {
			return err
		}
	}

	frame := wire.Frame{Version: c.Version, QoS: m.qos, Retain: m.retain, Topic: []byte(m.topic), Payload: []byte(m.body())}
	if m.label > 0 {
		frame.Properties = wire.AppendUser(nil, labelHeader, strings.Repeat("x", m.label))
	}
	if m.qos > 0 {
		frame.ID = c.freeIDs[0]
		c.freeIDs = c.freeIDs[1:]
		c.unfinished++
	}

	packet, _, _ := frame.Append(nil)
	return c.send(packet)
}

func (c *deviceConnection) handleAck() error {
	packetType, id, code, err := c.readAck()
	if err != nil {
		return err
	}
	if code >= wire.UnspecifiedError {
		return fmt.Errorf("got the packet %d with the reason code %#x, want success", packetType, code)
	}

	freesID := byte(wire.Pubcomp)
	if c.reusesIDs {
		freesID = wire.Pubrec
	}
	if packetType == wire.Puback || packetType == freesID {
		c.freeIDs = append(c.freeIDs, id)
	}

	if packetType == wire.Pubrec {
		return c.acknowledge(wire.Pubrel, id, wire.Success)
	}
	c.unfinished--
	return nil
}
