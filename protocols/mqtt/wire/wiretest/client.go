package wiretest

import (
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/protocols/mqtt/wire"
)

// Timeout is the default of Client.Timeout. It exceeds the 30 s for which a broker may hold a publish.
const Timeout = time.Minute

// maxPacket is the size of the largest packet that a Client reads.
const maxPacket = 32 << 20

// Client is an MQTT client that sends and receives single packets, and does nothing by itself.
//
// ReadPacket, ReadPacketWithin and Handshake return errors, for tests in which connections may break. The other methods
// end the test T, so only its goroutine may call them. One goroutine may read while another writes.
type Client struct {
	net.Conn
	T       testing.TB    // may be nil if no method that ends a test is called
	Version byte          // the protocol level
	Timeout time.Duration // for reading or sending one packet

	reader *wire.Reader
}

// NewClient returns a client on an open connection, which the caller closes.
func NewClient(t testing.TB, conn net.Conn, version byte) *Client {
	return &Client{Conn: conn, T: t, Version: version, Timeout: Timeout, reader: wire.NewReader(conn, maxPacket)}
}

// Dial opens a TCP connection that is closed when the test ends. It sends nothing.
func Dial(t testing.TB, address string, version byte) *Client {
	t.Helper()
	conn, err := net.DialTimeout("tcp", address, Timeout)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close() })
	return NewClient(t, conn, version)
}

// Open is Dial followed by a CONNECT that must succeed.
func Open(t testing.TB, address string, req ConnectRequest) *Client {
	t.Helper()
	c := Dial(t, address, req.Version)
	answer, err := c.Handshake(req)
	c.must(err)
	if answer.Code != wire.Success {
		t.Fatalf("CONNACK 0x%02x %s, want success", answer.Code, answer.Reason)
	}
	return c
}

// ReadPacket returns the first byte and the body of the next packet. The caller owns body.
func (c *Client) ReadPacket() (first byte, body []byte, err error) {
	return c.ReadPacketWithin(c.Timeout)
}

// ReadPacketWithin is ReadPacket with another timeout. After os.ErrDeadlineExceeded the client can go
// on reading.
func (c *Client) ReadPacketWithin(timeout time.Duration) (first byte, body []byte, err error) {
	for {
		first, body, ok, err := c.reader.Take()
		if err != nil || ok {
			return first, slices.Clone(body), err
		}

		_ = c.SetReadDeadline(time.Now().Add(timeout))
		if _, err := c.reader.Fill(); err != nil {
			return 0, nil, err
		}
	}
}

// Handshake sends a CONNECT and returns the CONNACK, which may be a refusal.
func (c *Client) Handshake(req ConnectRequest) (*wire.ConnectAnswer, error) {
	c.Version = req.Version
	if _, err := c.Write(req.Append(nil)); err != nil {
		return nil, err
	}

	first, body, err := c.ReadPacket()
	if err != nil {
		return nil, err
	}
	if first>>4 != wire.Connack {
		return nil, fmt.Errorf("got packet %d (% x), want CONNACK", first>>4, body)
	}
	return ParseConnack(req.Version, body)
}

func (c *Client) must(err error) {
	c.T.Helper()
	if err != nil {
		c.T.Fatal(err)
	}
}

// Send writes encoded packets.
func (c *Client) Send(packets []byte) {
	c.T.Helper()
	_ = c.SetWriteDeadline(time.Now().Add(c.Timeout))
	_, err := c.Write(packets)
	c.must(err)
}

// Next returns the next packet. first is 0 at the end of the connection.
func (c *Client) Next() (first byte, body []byte) {
	c.T.Helper()
	first, body, err := c.ReadPacket()
	if _, malformed := errors.AsType[*wire.Error](err); malformed || errors.Is(err, os.ErrDeadlineExceeded) {
		c.T.Fatalf("failed to read a packet: %v", err)
	}
	return first, body
}

// Want returns the body of the next packet, which must have the given type.
func (c *Client) Want(packetType byte) []byte {
	c.T.Helper()
	first, body := c.Next()
	if first>>4 != packetType {
		c.T.Fatalf("got packet %d (% x), want %d", first>>4, body, packetType)
	}
	return body
}

// WantEnd expects the connection to close. In MQTT 5 a DISCONNECT must come first, unless code is 0.
func (c *Client) WantEnd(code wire.Code) {
	c.T.Helper()
	if c.Version == wire.V5 && code != 0 {
		d, err := wire.ParseDisconnect(wire.V5, c.Want(wire.Disconnect))
		if err != nil || d.Code != code {
			c.T.Fatalf("DISCONNECT 0x%02x (%s) %v, want 0x%02x", d.Code, d.Reason, err, code)
		}
	}

	if first, body := c.Next(); first != 0 {
		c.T.Fatalf("got packet %d (% x), want the end of the connection", first>>4, body)
	}
}

// Ping checks that no packet precedes the answer to a PINGREQ.
func (c *Client) Ping() {
	c.T.Helper()
	c.Send(AppendPingreq(nil))
	c.Want(wire.Pingresp)
}

// Subscribe returns the codes of the SUBACK.
func (c *Client) Subscribe(filters ...wire.Filter) []byte {
	c.T.Helper()
	return c.SubscribeID(0, filters...)
}

// SubscribeID is Subscribe with a subscription identifier.
func (c *Client) SubscribeID(id uint32, filters ...wire.Filter) []byte {
	c.T.Helper()
	c.Send((&SubscribeRequest{ID: 7, Identifier: id, Filters: filters}).Append(nil, c.Version))
	_, codes, err := ParseSuback(wire.Suback, c.Version, c.Want(wire.Suback))
	c.must(err)
	return codes
}

// Unsubscribe returns the codes of the UNSUBACK.
func (c *Client) Unsubscribe(filters ...string) []byte {
	c.T.Helper()
	c.Send((&UnsubscribeRequest{ID: 8, Filters: filters}).Append(nil, c.Version))
	_, codes, err := ParseSuback(wire.Unsuback, c.Version, c.Want(wire.Unsuback))
	c.must(err)
	return codes
}

// Publish publishes with QoS 1 and returns the code of the PUBACK. The properties are encoded.
func (c *Client) Publish(topic, payload string, properties ...byte) wire.Code {
	c.T.Helper()
	const packetID = 99
	frame := wire.Frame{
		Version:    c.Version,
		QoS:        1,
		ID:         packetID,
		Topic:      []byte(topic),
		Payload:    []byte(payload),
		Properties: properties,
	}
	packet, _, _ := frame.Append(nil)
	c.Send(packet)

	id, code, err := wire.ParseAck(wire.Puback, c.Version, c.Want(wire.Puback))
	c.must(err)
	if id != packetID {
		c.T.Fatalf("packet ID of the PUBACK = %d, want %d", id, packetID)
	}
	return code
}

// Message returns the next packet, which must be a PUBLISH.
func (c *Client) Message() (m wire.Message) {
	c.T.Helper()
	first, body := c.Next()
	if first>>4 != wire.Publish {
		c.T.Fatalf("got packet %d (% x), want PUBLISH", first>>4, body)
	}
	c.must(m.Parse(c.Version, first, body))
	return m
}

// WantMessages expects messages with these payloads in this order, and returns them. With ack it
// sends a PUBACK for each one that needs an answer.
func (c *Client) WantMessages(ack bool, payloads ...string) (messages []wire.Message) {
	c.T.Helper()
	for _, want := range payloads {
		m := c.Message()
		if string(m.Payload) != want {
			c.T.Fatalf("payload = %q, want %q", m.Payload, want)
		}
		if ack && m.QoS > 0 {
			c.Puback(m, wire.Success)
		}
		messages = append(messages, m)
	}
	return messages
}

// Puback answers a message.
func (c *Client) Puback(m wire.Message, code wire.Code) {
	c.T.Helper()
	c.Send(wire.AppendAck(nil, wire.Puback, c.Version, m.ID, code))
}

// Disconnect ends the connection normally, and waits until the broker has closed it.
func (c *Client) Disconnect() {
	c.T.Helper()
	c.Send(wire.AppendDisconnect(nil, c.Version, wire.Success, ""))
	c.WantEnd(0)
}

// SendRaw writes packets that Packet has encoded.
func (c *Client) SendRaw(packets string) {
	c.T.Helper()
	c.Send([]byte(packets))
}

// NextRaw returns the bytes of the next packet.
func (c *Client) NextRaw() string {
	c.T.Helper()
	first, body, err := c.ReadPacket()
	c.must(err)
	return Packet(first, string(body))
}

// WantRaw expects exactly these packets next.
func (c *Client) WantRaw(packets string) {
	c.T.Helper()
	var got []byte
	for len(got) < len(packets) {
		first, body, err := c.ReadPacket()
		if err != nil {
			c.T.Fatalf("from %v: % x and %v, want % x", c.RemoteAddr(), got, err, packets)
		}
		got = append(got, Packet(first, string(body))...)
	}

	if string(got) != packets {
		c.T.Fatalf("from %v: % x, want % x", c.RemoteAddr(), got, packets)
	}
}

// Packet encodes a packet from its first byte and its body, for tests that spell out the bytes.
func Packet(first byte, body string) string {
	return string(wire.AppendVarint([]byte{first}, len(body))) + body
}

// Text encodes a string with its length (MQTT 5.0, 1.5.4).
func Text(s string) string { return string(appendField(nil, s)) }
