package closing

import (
	"fmt"
	"io"

	"github.com/trivium-mq/trivium/protocols/mqtt/wire"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire/wiretest"
)

// smallMemory is the memory.limit of the nodes that have alarms.
const smallMemory = "120MiB"

// mqtt implements protocol for a subscription to a declared queue.
type mqtt struct {
	way
	version byte
	filter  string
}

func newMQTT3(w way) protocol { return &mqtt{way: w, version: wire.V311} }
func newMQTT5(w way) protocol { return &mqtt{way: w, version: wire.V5} }

func (p *mqtt) subscribe(user, password, queue string) []byte {
	p.filter = "$queue/" + queue
	filter := wire.Filter{Name: p.filter}
	if p.hasAcks() {
		filter.QoS = 1
	}

	connect := wiretest.ConnectRequest{
		Version:     p.version,
		Clean:       true,
		ClientID:    queue,
		HasUser:     true,
		User:        user,
		HasPassword: true,
		Password:    []byte(password),
	}
	subscribe := wiretest.SubscribeRequest{ID: 1, Filters: []wire.Filter{filter}}
	return subscribe.Append(connect.Append(nil), p.version)
}

func (p *mqtt) read(from io.Reader, to *client) error {
	packets := wire.NewReader(from, 1<<20)
	for {
		first, body, ok, err := packets.Take()
		switch {
		case err != nil:
		case ok:
			err = p.onPacket(first, body, to)
		default:
			_, err = packets.Fill()
		}

		if err != nil {
			return err
		}
	}
}

func (p *mqtt) onPacket(first byte, body []byte, to *client) error {
	switch first >> 4 {
	case wire.Suback:
		to.onSubscribed()
	case wire.Publish:
		var m wire.Message
		if err := m.Parse(p.version, first, body); err != nil {
			return err
		}
		to.onDelivery(delivery{id: uint64(m.ID)}, m.Payload)
	case wire.Unsuback: // buffered messages may follow (MQTT 5.0, 3.10.4)
		to.onStop("UNSUBACK", nil)
	case wire.Disconnect:
		d, err := wire.ParseDisconnect(p.version, body)
		to.onEnd(fmt.Sprintf("DISCONNECT %#x %s", byte(d.Code), d.Reason), nil)
		return err
	}
	return nil
}

func (p *mqtt) ack(deliveries []delivery) (packets []byte) {
	for _, d := range deliveries {
		packets = wire.AppendAck(packets, wire.Puback, p.version, uint16(d.id), wire.Success)
	}
	return packets
}

func (p *mqtt) cancel() []byte {
	return (&wiretest.UnsubscribeRequest{ID: 2, Filters: []string{p.filter}}).Append(nil, p.version)
}

// mistake returns a packet that only a server may send.
func (p *mqtt) mistake() []byte { return []byte{wire.Pingresp << 4, 0} }

func (p *mqtt) result(size int) []byte {
	frame := wire.Frame{Version: p.version, QoS: 1, ID: 3, Topic: []byte(resultQueue), Payload: make([]byte, size)}
	packet, _, _ := frame.Append(nil)
	return packet
}

func (p *mqtt) publish() []byte { return p.result(resultBytes) }

// overflow returns a message that does not fit after useUpMemoryOfWaitingPublishers. A larger one would wait in another budget.
func (p *mqtt) overflow() []byte { return p.result(120 << 10) }

// useUpMemoryOfWaitingPublishers lets further clients publish during an alarm, until the node closes one. That memory is an
// eighth of smallMemory.
func (c *cell) useUpMemoryOfWaitingPublishers() {
	login := wiretest.ConnectRequest{
		Version:     wire.V5,
		Clean:       true,
		HasUser:     true,
		User:        c.user,
		HasPassword: true,
		Password:    []byte(password),
	}
	frame := wire.Frame{Version: wire.V5, QoS: 1, ID: 1, Topic: []byte("nobody/subscribes"), Payload: make([]byte, 120<<10)}
	publish, _, _ := frame.Append(nil)

	for {
		publisher := wiretest.Open(c.t, c.way.listener(c.in.node), login)
		publisher.Send(wiretest.AppendPingreq(publish))
		if first, _ := publisher.Next(); first>>4 != wire.Pingresp {
			return
		}
	}
}

func (p *mqtt) disconnect() []byte { return wire.AppendDisconnect(nil, p.version, wire.Success, "") }
