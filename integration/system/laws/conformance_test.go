package laws

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync"
	"testing"

	packets5 "github.com/eclipse/paho.golang/packets"
	packets3 "github.com/eclipse/paho.mqtt.golang/packets"

	"github.com/trivium-mq/trivium/protocols/mqtt/wire"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire/wiretest"
)

// An mqttChecker checks the packets that one connection receives. It decodes them with Eclipse Paho, because the broker's
// own codec would share its mistakes. It is safe for concurrent use.
type mqttChecker struct {
	request wiretest.ConnectRequest
	window  int

	mu       sync.Mutex
	inFlight map[uint16]bool
	aliases  map[uint16]bool
}

func newMQTTChecker(request wiretest.ConnectRequest, l limits) *mqttChecker {
	window := l[windowV3Flag]
	if request.Version == wire.V5 {
		window = min(l[windowFlag], cmp.Or(int(request.ReceiveMaximum), 65535))
	}
	return &mqttChecker{request: request, window: window, inFlight: map[uint16]bool{}, aliases: map[uint16]bool{}}
}

// check returns an error if the client cannot decode a packet, or if the packet exceeds one of its limits.
func (c *mqttChecker) check(first byte, body []byte) error {
	c.mu.Lock()
	defer c.mu.Unlock()

	encoded := wiretest.Packet(first, string(body))
	if c.request.Version == wire.V5 {
		return c.checkVersion5(encoded)
	}
	return c.checkVersion3(encoded)
}

func (c *mqttChecker) checkVersion3(encoded string) error {
	packet, err := packets3.ReadPacket(strings.NewReader(encoded))
	if err != nil {
		return err
	}

	// Paho ignores the reason codes and properties that MQTT 5 appends, so the packet is encoded again.
	var again strings.Builder
	if err := packet.Write(&again); err != nil || again.String() != encoded {
		return errors.New("it has bytes that MQTT 3 does not define")
	}

	switch p := packet.(type) {
	case *packets3.DisconnectPacket:
		return errors.New("a server sends no DISCONNECT in MQTT 3")
	case *packets3.PublishPacket:
		if p.TopicName == "" {
			return errors.New("it has no topic")
		}
		return c.checkWindow(p.Qos, p.MessageID)
	}
	return nil
}

func (c *mqttChecker) checkVersion5(encoded string) error {
	if limit := int(c.request.MaximumPacketSize); limit > 0 && len(encoded) > limit {
		return fmt.Errorf("it has %d bytes, want at most the Maximum Packet Size of %d", len(encoded), limit)
	}

	packet, err := packets5.ReadPacket(strings.NewReader(encoded))
	if err != nil {
		return err
	}
	p, isPublish := packet.Content.(*packets5.Publish)
	if !isPublish {
		return nil
	}

	switch alias := p.Properties.TopicAlias; {
	case p.Topic == "" && (alias == nil || !c.aliases[*alias]):
		return errors.New("it has neither a topic nor a known alias")
	case alias == nil:
	case *alias == 0 || *alias > c.request.TopicAliasMaximum:
		return fmt.Errorf("it has the alias %d, want 1 to %d", *alias, c.request.TopicAliasMaximum)
	default:
		c.aliases[*alias] = true
	}
	return c.checkWindow(p.QoS, p.PacketID)
}

func (c *mqttChecker) checkWindow(qos byte, id uint16) error {
	switch {
	case qos == 0:
		return nil
	case id == 0 || c.inFlight[id]:
		return fmt.Errorf("the packet ID %d is not free", id)
	case len(c.inFlight) == c.window:
		return fmt.Errorf("the window of %d messages is full", c.window)
	}

	c.inFlight[id] = true
	return nil
}

// acknowledge notes an acknowledgement that the client is about to send (MQTT 5.0, 4.9).
func (c *mqttChecker) acknowledge(packetType byte, id uint16, code wire.Code) {
	c.mu.Lock()
	defer c.mu.Unlock()

	isRefusal := packetType == wire.Pubrec && code >= wire.UnspecifiedError
	if packetType == wire.Puback || packetType == wire.Pubcomp || isRefusal {
		delete(c.inFlight, id)
	}
}

// A frameChecker checks the sizes of the AMQP frames that a connection receives. The client's library decodes them.
type frameChecker struct {
	net.Conn
	network  *network
	protocol protocol
	limit    int

	head []byte // the beginning of the current frame
	rest int    // bytes of the current frame after a complete head
}

// frameHead is the size of the smallest frame in both versions, and of a protocol header.
const frameHead = 8

func (c *frameChecker) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)

	for unread := p[:n]; len(unread) > 0; {
		if skipped := min(c.rest, len(unread)); skipped > 0 {
			c.rest -= skipped
			unread = unread[skipped:]
			continue
		}

		c.head = append(c.head, unread[0])
		unread = unread[1:]
		if len(c.head) < frameHead {
			continue
		}

		size := c.frameSize()
		if size > c.limit {
			return 0, c.network.report(broken(conformance, "a frame is too large",
				"over %s, got %d bytes, want at most %d", c.protocol, size, c.limit))
		}
		c.head = c.head[:0]
		c.rest = size - frameHead
	}
	return n, err
}

func (c *frameChecker) frameSize() int {
	switch {
	case string(c.head[:4]) == "AMQP":
		return frameHead
	case c.protocol == amqp10:
		return int(binary.BigEndian.Uint32(c.head))
	}
	return frameHead + int(binary.BigEndian.Uint32(c.head[3:]))
}

func TestCheckerRefusesPacketsOfAnotherVersionOrBeyondALimit(t *testing.T) {
	const publishQoS0, publishQoS1 = wire.Publish << 4, wire.Publish<<4 | 2
	cases := []struct {
		name    string
		version byte
		first   byte
		bodies  []string // only the last is wrong
	}{
		{"a reason code in MQTT 3", wire.V311, wire.Puback << 4, []string{"\x00\x01", "\x00\x01\x10"}},
		{"a full window", wire.V311, publishQoS1, []string{"\x00\x01t\x00\x01", "\x00\x01t\x00\x02"}},
		{"a large packet", wire.V5, publishQoS0, []string{"\x00\x01t\x00", "\x00\x01t\x00" + strings.Repeat("x", 20)}},
		{"a large alias", wire.V5, publishQoS0, []string{"\x00\x01t\x03\x23\x00\x01", "\x00\x01t\x03\x23\x00\x02"}},
		{"an unknown alias", wire.V5, publishQoS0, []string{"\x00\x00\x03\x23\x00\x01"}},
	}

	for _, c := range cases {
		request := wiretest.ConnectRequest{Version: c.version, MaximumPacketSize: 20, TopicAliasMaximum: 1}
		checker := newMQTTChecker(request, limits{windowFlag: 1, windowV3Flag: 1})

		for i, body := range c.bodies {
			if err := checker.check(c.first, []byte(body)); (err != nil) != (i == len(c.bodies)-1) {
				t.Errorf("%s: packet %d: got the error %v, want one only for the last packet", c.name, i, err)
			}
		}
	}
}
