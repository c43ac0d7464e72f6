package formats

import (
	"fmt"
	"net"
	"slices"
	"time"

	"github.com/eclipse/paho.mqtt.golang/packets"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/metasvc/version"
)

// device is an MQTT 3.1.1 connection on Paho's codec, so that it can stop within a flow.
type device struct {
	c    *clients
	conn net.Conn
}

// connect opens a persistent session, and checks whether it was present.
func (c *clients) connect(base string, present bool, set ...func(*packets.ConnectPacket)) device {
	c.Helper()
	conn, err := net.Dial("tcp", c.MQTT)
	c.must(err)
	c.Cleanup(func() { _ = conn.Close() })

	p := packets.NewControlPacket(packets.Connect).(*packets.ConnectPacket)
	p.ProtocolName, p.ProtocolVersion = "MQTT", 4
	p.ClientIdentifier = c.name(base)
	for _, fn := range set {
		fn(p)
	}
	d := device{c, conn}
	c.must(p.Write(conn))

	if ack := expect[*packets.ConnackPacket](d); ack.ReturnCode != 0 || ack.SessionPresent != present {
		c.Fatalf("CONNACK of %s: got %v, want session present %t", base, ack, present)
	}
	return d
}

func expect[P packets.ControlPacket](d device) P {
	d.c.Helper()
	d.c.must(d.conn.SetReadDeadline(time.Now().Add(6 * harness.Timeout)))
	got, err := packets.ReadPacket(d.conn)
	p, ok := got.(P)
	if err != nil || !ok {
		d.c.Fatalf("got %v, %v, want a %T", got, err, p)
	}
	return p
}

func (d device) subscribe(filter string, qos byte) {
	p := packets.NewControlPacket(packets.Subscribe).(*packets.SubscribePacket)
	p.MessageID = 1
	p.Topics, p.Qoss = []string{filter}, []byte{qos}
	d.c.must(p.Write(d.conn))
	expect[*packets.SubackPacket](d)
}

// publish sends a message with packet ID 7, and waits for PUBACK or PUBREC.
func (d device) publish(topic, payload string, header packets.FixedHeader) {
	header.MessageType = packets.Publish
	d.c.must((&packets.PublishPacket{
		FixedHeader: header,
		TopicName:   topic,
		MessageID:   7,
		Payload:     []byte(payload),
	}).Write(d.conn))
	expect[packets.ControlPacket](d)
}

func (d device) receive(payload string) *packets.PublishPacket {
	d.c.Helper()
	p := expect[*packets.PublishPacket](d)
	d.c.want("payload of "+p.TopicName, []string{string(p.Payload)}, payload)
	return p
}

func (d device) disconnect() {
	d.c.must(packets.NewControlPacket(packets.Disconnect).Write(d.conn))
	_, _ = packets.ReadPacket(d.conn) // waits for the broker to close the connection
}

// backlog leaves an offline session with two messages. prefix precedes its topic in the filter.
func backlog(base, prefix string) state {
	return state{base + " subscription", version.V1, func(c *clients) {
		d := c.connect(base, false)
		d.subscribe(prefix+c.name(base)+"/+", 1)
		d.disconnect()
		c.await("mqtt/sessions/%2F/"+c.name(base), `"connected":false`)
		sender := c.connect(base+"-sender", false)
		for i := range 2 {
			sender.publish(c.name(base)+"/x", fmt.Sprint(i), packets.FixedHeader{Qos: 1})
		}
	}, func(c *clients) {
		d := c.connect(base, true)
		d.receive("0")
		d.receive("1")
	}}
}

var mqttStates = []state{
	backlog("private", ""),
	backlog("shared", "$share/group/"),
	{"inbound QoS 2", version.V1, func(c *clients) {
		q := c.declare("inbound", nil)
		c.must(q.ch.QueueBind(q.name, q.name+".x", "amq.topic", false, nil))
		c.connect("inbound", false).publish(q.name+"/x", "once", packets.FixedHeader{Qos: 2})
	}, func(c *clients) {
		c.connect("inbound", true).publish(c.name("inbound")+"/x", "once", packets.FixedHeader{Qos: 2, Dup: true})
		c.queue("inbound").has("once")
	}},
	{"digest of an inbound QoS 2 message", version.V3, func(c *clients) {
		q := c.declare("digest", nil)
		c.must(q.ch.QueueBind(q.name, q.name+".x", "amq.topic", false, nil))
		c.connect("digest", false).publish(q.name+"/x", "old", packets.FixedHeader{Qos: 2})
	}, func(c *clients) {
		c.connect("digest", true).publish(c.name("digest")+"/x", "new", packets.FixedHeader{Qos: 2})
		c.queue("digest").has("old", "new")
	}},
	{"outbound QoS 2", version.V1, func(c *clients) {
		d, sender := c.connect("outbound", false), c.connect("outbound-sender", false)
		topic := c.name("outbound") + "/x"
		d.subscribe(topic, 2)
		sender.publish(topic, "received", packets.FixedHeader{Qos: 2})
		c.must((&packets.PubrecPacket{
			FixedHeader: packets.FixedHeader{MessageType: packets.Pubrec},
			MessageID:   d.receive("received").MessageID,
		}).Write(d.conn))

		expect[*packets.PubrelPacket](d)
		c.connect("outbound-other", false).publish(topic, "sent", packets.FixedHeader{Qos: 2})
		d.receive("sent")
	}, func(c *clients) {
		d := c.connect("outbound", true)
		var resent []string
		for range 2 {
			switch p := expect[packets.ControlPacket](d).(type) {
			case *packets.PublishPacket:
				resent = append(resent, fmt.Sprintf("PUBLISH %s with QoS %d and DUP %t", p.Payload, p.Qos, p.Dup))
			case *packets.PubrelPacket:
				resent = append(resent, "PUBREL")
			}
		}

		slices.Sort(resent)
		c.want("resent packets", resent, "PUBLISH sent with QoS 2 and DUP true", "PUBREL")
	}},
	{"retained message", version.V1, func(c *clients) {
		c.connect("retainer", false).publish(c.name("retained")+"/x", "kept", packets.FixedHeader{Qos: 1, Retain: true})
	}, func(c *clients) {
		d := c.connect("newcomer", false)
		d.subscribe(c.name("retained")+"/#", 0)
		d.receive("kept")
	}},
	{"will", version.V1, func(c *clients) {
		q := c.declare("wills", nil)
		c.must(q.ch.QueueBind(q.name, q.name+".x", "amq.topic", false, nil))
		c.connect("mortal", false, func(p *packets.ConnectPacket) {
			p.WillFlag, p.WillQos = true, 1
			p.WillTopic, p.WillMessage = q.name+"/x", []byte("gone")
		})
	}, func(c *clients) { c.queue("wills").get("gone") }},
}
