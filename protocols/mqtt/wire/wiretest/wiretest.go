// Package wiretest is the client side of the MQTT codec, for tests that need exact
// control over the packets they send.
package wiretest

import (
	"bytes"
	"encoding/binary"

	"github.com/mochi-mqtt/server/v2/packets"

	"github.com/trivium-mq/trivium/protocols/mqtt/wire"
)

// Packets that a client can encode.
type (
	ConnectRequest     wire.ConnectRequest
	SubscribeRequest   wire.SubscribeRequest
	UnsubscribeRequest wire.UnsubscribeRequest
)

// Connect flags (MQTT 5.0, 3.1.2.3).
const (
	flagClean      = 1 << 1
	flagWill       = 1 << 2
	flagWillRetain = 1 << 5
	flagPassword   = 1 << 6
	flagUser       = 1 << 7
)

// ParseConnack reads the body of a CONNACK. Absent properties
// have the value that their absence means.
func ParseConnack(version byte, body []byte) (*wire.ConnectAnswer, error) {
	if len(body) < 2 || (version != wire.V5 && len(body) != 2) {
		return nil, malformed("CONNACK of wrong length")
	}

	a := &wire.ConnectAnswer{
		Version:         version,
		SessionPresent:  body[0]&1 != 0,
		Code:            wire.Code(body[1]),
		MaximumQoS:      2,
		RetainAvailable: true,
		ReceiveMaximum:  65535,
	}
	if version != wire.V5 {
		return a, nil
	}

	p, rest, err := wire.CutProperties(wire.Connack, body[2:])
	if err != nil || len(rest) > 0 {
		return nil, malformed("CONNACK properties")
	}

	for p.Next() {
		switch p.ID {
		case wire.PropMaximumQoS:
			a.MaximumQoS = byte(p.Num)
		case wire.PropRetainAvailable:
			a.RetainAvailable = p.Num == 1
		case wire.PropReceiveMaximum:
			a.ReceiveMaximum = uint16(p.Num)
		case wire.PropMaximumPacketSize:
			a.MaximumPacketSize = p.Num
		case wire.PropTopicAliasMaximum:
			a.TopicAliasMaximum = uint16(p.Num)
		case wire.PropSessionExpiry:
			v := p.Num
			a.SessionExpiry = &v
		case wire.PropServerKeepAlive:
			v := uint16(p.Num)
			a.KeepAlive = &v
		case wire.PropAssignedClientID:
			a.AssignedClientID = string(p.Data)
		case wire.PropAuthMethod:
			a.AuthMethod = string(p.Data)
		case wire.PropAuthData:
			a.AuthData = bytes.Clone(p.Data)
		case wire.PropReasonString:
			a.Reason = string(p.Data)
		}
	}

	return a, p.Err()
}

// Append appends the packet.
func (c *ConnectRequest) Append(dst []byte) []byte {
	var flags byte
	set := func(on bool, f byte) {
		if on {
			flags |= f
		}
	}
	set(c.Clean, flagClean)
	set(c.HasUser, flagUser)
	set(c.HasPassword, flagPassword)
	if w := c.Will; w != nil {
		flags |= flagWill | w.QoS<<3
		set(w.Retain, flagWillRetain)
	}

	b := append(appendField(nil, "MQTT"), c.Version)
	if c.Legacy {
		b = append(appendField(nil, "MQIsdp"), 3)
	}
	b = binary.BigEndian.AppendUint16(append(b, flags), c.KeepAlive)
	if c.Version == wire.V5 {
		p := c.appendProperties(nil)
		b = append(wire.AppendVarint(b, len(p)), p...)
	}

	b = appendField(b, c.ClientID)
	if w := c.Will; w != nil {
		if c.Version == wire.V5 {
			p := append([]byte(nil), w.RawProperties...)
			if w.Delay != 0 {
				p = wire.AppendFour(p, wire.PropWillDelay, w.Delay)
			}
			b = append(wire.AppendVarint(b, len(p)), p...)
		}
		b = appendField(appendField(b, w.Topic), w.Payload)
	}

	if c.HasUser {
		b = appendField(b, c.User)
	}
	if c.HasPassword {
		b = appendField(b, c.Password)
	}
	return append(wire.AppendVarint(append(dst, wire.Connect<<4), len(b)), b...)
}

func (c *ConnectRequest) appendProperties(p []byte) []byte {
	if c.SessionExpiry != 0 {
		p = wire.AppendFour(p, wire.PropSessionExpiry, c.SessionExpiry)
	}
	if c.ReceiveMaximum != 0 {
		p = AppendTwo(p, wire.PropReceiveMaximum, c.ReceiveMaximum)
	}
	if c.MaximumPacketSize != 0 {
		p = wire.AppendFour(p, wire.PropMaximumPacketSize, c.MaximumPacketSize)
	}
	if c.TopicAliasMaximum != 0 {
		p = AppendTwo(p, wire.PropTopicAliasMaximum, c.TopicAliasMaximum)
	}

	if c.AuthMethod != "" {
		p = wire.AppendText(p, wire.PropAuthMethod, c.AuthMethod)
	}
	if c.AuthData != nil {
		p = wire.AppendText(p, wire.PropAuthData, c.AuthData)
	}
	return p
}

// Append appends the packet.
func (s *SubscribeRequest) Append(dst []byte, version byte) []byte {
	pk := &packets.Packet{
		FixedHeader:     packets.FixedHeader{Type: wire.Subscribe, Qos: 1},
		ProtocolVersion: version,
		PacketID:        s.ID,
	}
	if s.Identifier != 0 {
		pk.Properties.SubscriptionIdentifier = []int{int(s.Identifier)}
	}

	for _, f := range s.Filters {
		pk.Filters = append(pk.Filters, packets.Subscription{
			Filter:            f.Name,
			Qos:               f.QoS,
			NoLocal:           f.Options&wire.OptionNoLocal != 0,
			RetainAsPublished: f.Options&wire.OptionRetainAsPublished != 0,
			RetainHandling:    f.Options & wire.OptionRetainHandling >> 4,
		})
	}
	return encode(dst, pk, (*packets.Packet).SubscribeEncode)
}

// Append appends the packet.
func (u *UnsubscribeRequest) Append(dst []byte, version byte) []byte {
	pk := &packets.Packet{
		FixedHeader:     packets.FixedHeader{Type: wire.Unsubscribe, Qos: 1},
		ProtocolVersion: version,
		PacketID:        u.ID,
	}
	for _, f := range u.Filters {
		pk.Filters = append(pk.Filters, packets.Subscription{Filter: f})
	}
	return encode(dst, pk, (*packets.Packet).UnsubscribeEncode)
}

// ParseSuback reads the body of a SUBACK or (version 5) UNSUBACK.
// The codes alias the body.
func ParseSuback(pt, version byte, body []byte) (id uint16, codes []byte, err error) {
	if len(body) < 2 || binary.BigEndian.Uint16(body) == 0 {
		return 0, nil, malformed("packet identifier missing")
	}

	id, codes = binary.BigEndian.Uint16(body), body[2:]
	if version != wire.V5 {
		return id, codes, nil
	}

	p, codes, err := wire.CutProperties(pt, codes)
	if err != nil {
		return 0, nil, err
	}

	for p.Next() {
	}
	return id, codes, p.Err()
}

// AppendPingreq appends a PINGREQ.
func AppendPingreq(dst []byte) []byte { return append(dst, wire.Pingreq<<4, 0) }

// AppendTwo appends a property of two bytes.
func AppendTwo(dst []byte, id byte, v uint16) []byte {
	return binary.BigEndian.AppendUint16(append(dst, id), v)
}

func appendField[T ~string | ~[]byte](dst []byte, v T) []byte {
	return append(binary.BigEndian.AppendUint16(dst, uint16(len(v))), v...)
}

func encode(dst []byte, pk *packets.Packet, with func(*packets.Packet, *bytes.Buffer) error) []byte {
	var buf bytes.Buffer
	if err := with(pk, &buf); err != nil {
		panic(err) // only for packet identifier 0
	}
	return append(dst, buf.Bytes()...)
}

func malformed(text string) error { return &wire.Error{Code: wire.MalformedPacket, Text: text} }
