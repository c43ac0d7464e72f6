package wire

import (
	"encoding/binary"
	"fmt"
)

// Describer takes the parts of a packet as text.
type Describer interface {
	// Value takes a number or a word.
	Value(name string, value any)
	// Flag takes a flag, which is shown only if set is true.
	Flag(name string, set bool)
	// Bytes takes text or data from the peer. value aliases the packet.
	Bytes(name string, value []byte)
}

var packetNames = [16]string{
	"reserved", "CONNECT", "CONNACK", "PUBLISH", "PUBACK", "PUBREC", "PUBREL", "PUBCOMP",
	"SUBSCRIBE", "SUBACK", "UNSUBSCRIBE", "UNSUBACK", "PINGREQ", "PINGRESP", "DISCONNECT", "AUTH",
}

var propertyNames = [len(rules)]string{
	PropPayloadFormat: "payload_format", PropMessageExpiry: "message_expiry", PropContentType: "content_type",
	PropResponseTopic: "response_topic", PropCorrelationData: "correlation_data", PropSubscriptionIdentifier: "subscription_id",
	PropSessionExpiry: "session_expiry", PropAssignedClientID: "assigned_client_id", PropServerKeepAlive: "server_keep_alive",
	PropAuthMethod: "auth_method", PropAuthData: "auth_data", PropRequestProblemInfo: "request_problem_info", PropWillDelay: "will_delay",
	PropRequestResponseInfo: "request_response_info", PropResponseInfo: "response_info", PropServerReference: "server_reference",
	PropReasonString: "reason", PropReceiveMaximum: "receive_maximum", PropTopicAliasMaximum: "topic_alias_maximum",
	PropTopicAlias: "topic_alias", PropMaximumQoS: "maximum_qos", PropRetainAvailable: "retain_available", PropUser: "user_property",
	PropMaximumPacketSize: "maximum_packet_size", PropWildcardAvailable: "wildcards_available",
	PropSubIDAvailable: "subscription_ids_available", PropSharedAvailable: "shared_available",
}

// CutPacket splits the first packet off b. ok is false unless it is complete.
func CutPacket(b []byte) (first byte, body, rest []byte, ok bool) {
	if len(b) < 2 {
		return 0, nil, nil, false
	}
	size, n, err := varint(b[1:])
	if err != nil || n == 0 || size > len(b)-1-n {
		return 0, nil, nil, false
	}
	return b[0], b[1+n : 1+n+size], b[1+n+size:], true
}

// Describe returns the name of a packet in either direction. It passes the payload and the properties
// of a message to content, and everything else but credentials to fields. It stops at the first
// malformed part. version is ignored for CONNECT.
func Describe(version, first byte, body []byte, fields, content Describer) string {
	d := description{version: version, pt: first >> 4, rest: body, fields: fields, content: content}
	switch d.pt {
	case Connect:
		d.connect()
	case Connack:
		fields.Flag("session_present", d.byte()&1 != 0)
		d.result()
	case Publish:
		d.publish(first)
	case Puback, Pubrec, Pubrel, Pubcomp:
		fields.Value("id", d.two())
		d.result()
	case Subscribe, Unsubscribe:
		fields.Value("id", d.two())
		d.properties(d.pt)
		d.filters()
	case Suback, Unsuback:
		fields.Value("id", d.two())
		d.properties(d.pt)
		for len(d.rest) > 0 {
			d.code()
		}
	case Disconnect, Auth:
		d.result()
	}
	fields.Flag("(malformed)", d.malformed)
	return packetNames[d.pt]
}

// description reads a packet for Describe. After the end of the packet, reads return zero values.
type description struct {
	version, pt     byte
	rest            []byte
	malformed       bool
	fields, content Describer
}

func (d *description) fail() { d.rest, d.malformed = nil, true }

func (d *description) byte() byte {
	if len(d.rest) < 1 {
		d.fail()
		return 0
	}
	b := d.rest[0]
	d.rest = d.rest[1:]
	return b
}

func (d *description) two() uint16 { return binary.BigEndian.Uint16([]byte{d.byte(), d.byte()}) }

func (d *description) bytes() []byte {
	b, rest, ok := cutBytes(d.rest)
	d.rest = rest
	if !ok {
		d.fail()
	}
	return b
}

func (d *description) code() { d.fields.Value("code", fmt.Sprintf("0x%02X", d.byte())) }

// result reads a reason code and properties, both of which may be absent.
func (d *description) result() {
	if len(d.rest) > 0 {
		d.code()
	}
	if len(d.rest) > 0 {
		d.properties(d.pt)
	}
}

func (d *description) connect() {
	d.bytes() // the protocol name
	d.version = d.byte() &^ bridgeBit
	flags := d.byte()
	d.fields.Value("protocol_level", d.version)
	d.fields.Flag("clean", flags&flagClean != 0)
	d.fields.Value("keep_alive", d.two())
	d.properties(Connect)
	d.fields.Bytes("client_id", d.bytes())

	if flags&flagWill != 0 {
		d.properties(willProperties)
		d.fields.Bytes("will_topic", d.bytes())
		d.fields.Value("will_qos", flags>>3&3)
		d.fields.Flag("will_retain", flags&flagWillRetain != 0)
		d.content.Bytes("will_payload", d.bytes())
	}
	d.fields.Flag("with_user_name", flags&flagUser != 0)
	d.fields.Flag("with_password", flags&flagPassword != 0)
}

func (d *description) publish(first byte) {
	qos := first >> 1 & 3
	d.fields.Bytes("topic", d.bytes())
	d.fields.Value("qos", qos)
	if qos > 0 {
		d.fields.Value("id", d.two())
	}
	d.fields.Flag("dup", first&8 != 0)
	d.fields.Flag("retain", first&1 != 0)
	d.properties(Publish)
	d.fields.Value("payload_size", len(d.rest))
	d.content.Bytes("payload", d.rest)
}

func (d *description) filters() {
	for len(d.rest) > 0 {
		d.fields.Bytes("filter", d.bytes())
		if d.pt == Unsubscribe {
			continue
		}
		options := d.byte()
		d.fields.Value("qos", options&3)
		d.fields.Flag("no_local", options&4 != 0)
		d.fields.Flag("retain_as_published", options&8 != 0)
		if handling := options >> 4 & 3; handling != 0 {
			d.fields.Value("retain_handling", handling)
		}
	}
}

// properties reads a property section of MQTT 5.
func (d *description) properties(pt byte) {
	if d.version != V5 {
		return
	}

	p, rest, err := CutProperties(pt, d.rest)
	d.rest = rest
	if err != nil {
		d.fail()
		return
	}

	ofMessage := pt == Publish || pt == willProperties
	for p.Next() {
		name := propertyNames[p.ID]
		to := d.fields
		if ofMessage {
			to = d.content
		}

		switch kind := rules[p.ID].kind; {
		case p.ID == PropAuthData, kind == pair && !ofMessage: // some clients pass tokens as user properties
			d.fields.Value(name, "(hidden)")
		case kind == pair:
			to.Bytes(string(p.Data), p.Val)
		case kind == text || kind == blob:
			to.Bytes(name, p.Data)
		default:
			d.fields.Value(name, p.Num)
		}
	}

	if p.Err() != nil {
		d.fail()
	}
}
