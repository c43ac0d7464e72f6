package mqtt

import (
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire/wiretest"
)

// abandonedPayload marks a QoS 2 message that its publisher never releases. Only Trivium delivers such a message.
const abandonedPayload = "abandoned"

// outcome is what the clients have seen in one step.
type outcome struct {
	answers    []string
	deliveries map[string][]string // by client
}

// String sorts the deliveries, because neither retained messages nor the copies for several filters have an order.
func (o *outcome) String() string {
	lines := slices.Clone(o.answers)
	for _, client := range slices.Sorted(maps.Keys(o.deliveries)) {
		for _, delivery := range slices.Sorted(slices.Values(o.deliveries[client])) {
			lines = append(lines, client+" gets "+delivery)
		}
	}
	return strings.Join(lines, "\n")
}

// fleet is the clients of one sequence at one broker.
type fleet struct {
	t       *testing.T
	address string
	root    string // begins all topics and client IDs
	online  map[string]*device
	seen    *outcome // in the current step
}

// device is a connection that answers its deliveries while it waits for another packet.
type device struct {
	*wiretest.Client
	fleet      *fleet
	id         string
	unreleased int // QoS 2 deliveries that wait for PUBREL
}

func newFleet(t *testing.T, address, root string) *fleet {
	return &fleet{t: t, address: address, root: root, online: map[string]*device{}}
}

// run carries out a step. Mosquitto has sent all deliveries when it answers a ping. Trivium may send them later, so run
// also waits for as many as want has, if that is not nil. A surplus delivery that comes late shows in a later step.
func (f *fleet) run(s step, want *outcome) *outcome {
	f.seen = &outcome{deliveries: map[string][]string{}}
	s.do(f)

	for id, d := range f.online {
		for want != nil && len(f.seen.deliveries[id]) < len(want.deliveries[id]) {
			if first, _ := d.handleNext(); first == 0 {
				return f.seen
			}
		}
		d.drain()
	}
	return f.seen
}

func (f *fleet) note(format string, args ...any) {
	f.seen.answers = append(f.seen.answers, fmt.Sprintf(format, args...))
}

func (f *fleet) connect(id string, req wiretest.ConnectRequest) *device {
	d := &device{Client: wiretest.Dial(f.t, f.address, req.Version), fleet: f, id: id}
	d.Timeout = harness.Timeout
	req.ClientID = f.root + id
	answer, err := d.Handshake(req)
	must(f.t, err)

	f.note("CONNACK 0x%02x, session present %t", answer.Code, answer.SessionPresent && !req.Legacy)
	f.online[id] = d
	return d
}

// end sends last, which may be nil, and waits until the broker has closed the connection.
func (d *device) end(last []byte) {
	d.Send(last)
	must(d.T, d.Conn.(*net.TCPConn).CloseWrite())
	if _, err := io.Copy(io.Discard, d.Conn); errors.Is(err, os.ErrDeadlineExceeded) {
		d.T.Fatalf("the broker has not closed the connection of %s", d.id)
	}
	delete(d.fleet.online, d.id)
}

// drain handles deliveries until none precedes the answer to a ping, and all that it has accepted are released.
func (d *device) drain() {
	for isQuiet := false; !isQuiet; {
		before := len(d.fleet.seen.deliveries[d.id])
		hadUnreleased := d.unreleased > 0
		d.Send(wiretest.AppendPingreq(nil))
		if _, ok := d.await(wire.Pingresp); !ok {
			return
		}
		isQuiet = len(d.fleet.seen.deliveries[d.id]) == before && !hadUnreleased && d.unreleased == 0
	}
}

// await handles deliveries up to a packet of the given type, and returns its body. ok is false if none comes.
func (d *device) await(packetType byte) (body []byte, ok bool) {
	for {
		switch first, body := d.handleNext(); first >> 4 {
		case packetType:
			return body, true
		case 0:
			return nil, false
		case wire.Publish, wire.Pubrel:
		default:
			d.fleet.note("%s gets the packet %d (% x)", d.id, first>>4, body)
		}
	}
}

// handleNext reads a packet, and answers it if it is a part of a delivery. first is 0 if there is none.
func (d *device) handleNext() (first byte, body []byte) {
	first, body, err := d.ReadPacket()
	if err != nil {
		d.fleet.note("%s fails to read: %v", d.id, err)
		return 0, nil
	}

	switch first >> 4 {
	case wire.Publish:
		var m wire.Message
		must(d.T, m.Parse(d.Version, first, body))
		d.accept(m)
	case wire.Pubrel:
		id, _, err := wire.ParseAck(wire.Pubrel, d.Version, body)
		must(d.T, err)
		d.unreleased--
		d.Send(wire.AppendAck(nil, wire.Pubcomp, d.Version, id, wire.Success))
	}
	return first, body
}

func (d *device) accept(m wire.Message) {
	if string(m.Payload) != abandonedPayload {
		d.fleet.seen.deliveries[d.id] = append(d.fleet.seen.deliveries[d.id], describeDelivery(d.T, m))
	}

	// Some messages are acknowledged only when the next connection gets them again.
	isLeftOpen := !m.Dup && !m.Retain && strings.HasSuffix(string(m.Payload), "7")
	switch {
	case m.QoS == 0 || isLeftOpen:
	case m.QoS == 1:
		d.Puback(m, wire.Success)
	default:
		d.unreleased++
		d.Send(wire.AppendAck(nil, wire.Pubrec, d.Version, m.ID, wire.Success))
	}
}

// exchange sends a packet, and notes whether its acknowledgement reports success.
func (d *device) exchange(packet []byte, ackType byte) {
	d.Send(packet)
	if body, ok := d.await(ackType); ok {
		id, code, err := wire.ParseAck(ackType, d.Version, body)
		must(d.T, err)
		if code == wire.NoMatchingSubscribers { // optional in the specification
			code = wire.Success
		}
		d.fleet.note("packet %d with the ID %d and the code 0x%02x", ackType, id, code)
	}
}

// publish goes through all the packets of a publish.
func (d *device) publish(f wire.Frame) {
	packet, _, _ := f.Append(nil)
	switch f.QoS {
	case 0: // the acknowledgement of a later publish shows that the broker has handled this one
		d.Send(packet)
		d.publish(wire.Frame{Version: f.Version, QoS: 1, ID: 1, Topic: []byte("unread")})
	case 1:
		d.exchange(packet, wire.Puback)
	default:
		d.exchange(packet, wire.Pubrec)
		d.exchange(wire.AppendAck(nil, wire.Pubrel, f.Version, f.ID, wire.Success), wire.Pubcomp)
	}
}

// describeDelivery leaves out what may differ without changing the meaning: the packet ID, the order of properties of
// different kinds, a payload format of 0, and the seconds that an expiry has lost.
func describeDelivery(t testing.TB, m wire.Message) string {
	var properties, users []string
	for p := &m.Properties; p.Next(); {
		switch p.ID {
		case wire.PropUser:
			users = append(users, fmt.Sprintf("%q=%q", p.Data, p.Val))
		case wire.PropContentType, wire.PropResponseTopic, wire.PropCorrelationData:
			properties = append(properties, fmt.Sprintf("%d:%q", p.ID, p.Data))
		case wire.PropMessageExpiry:
			properties = append(properties, fmt.Sprintf("%d:%d hours", p.ID, (uint64(p.Num)+1800)/3600))
		default:
			if p.Num != 0 {
				properties = append(properties, fmt.Sprintf("%d:%d", p.ID, p.Num))
			}
		}
	}
	must(t, m.Properties.Err())

	slices.Sort(properties)
	return fmt.Sprintf("%s %q QoS %d retain %t DUP %t %s %s", m.Topic, m.Payload, m.QoS, m.Retain, m.Dup, properties, users)
}
