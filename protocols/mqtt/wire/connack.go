package wire

import (
	"encoding/binary"

	"github.com/mochi-mqtt/server/v2/packets"

	"github.com/trivium-mq/trivium/kernel/rules/mqttstring"
)

// ConnectAnswer is a CONNACK packet.
type ConnectAnswer struct {
	Version        byte
	SessionPresent bool
	Code           Code // a return code (0..5) in version 3.1.1

	// The remaining fields are for version 5. AuthMethod, AuthData and Reason are sent with any code, the others only
	// with Success.
	MaximumQoS        byte // stated if below 2
	RetainAvailable   bool
	ReceiveMaximum    uint16 // 0: not stated
	MaximumPacketSize uint32 // 0: not stated
	TopicAliasMaximum uint16
	SessionExpiry     *uint32 // if it is not what the client asked for
	KeepAlive         *uint16 // if it is not what the client asked for
	AssignedClientID  string
	AuthMethod        string
	AuthData          []byte
	Reason            string
}

// Append appends the packet.
func (a *ConnectAnswer) Append(dst []byte) []byte {
	if a.Version != V5 {
		var present byte
		if a.SessionPresent {
			present = 1
		}
		return append(dst, Connack<<4, 2, present, byte(a.Code))
	}

	pk := &packets.Packet{
		FixedHeader:     packets.FixedHeader{Type: Connack},
		ProtocolVersion: V5,
		SessionPresent:  a.SessionPresent,
		ReasonCode:      byte(a.Code),
	}

	p := &pk.Properties
	p.ReasonString = mqttstring.ToValid(a.Reason)
	p.AuthenticationMethod = a.AuthMethod
	p.AuthenticationData = a.AuthData
	if a.Code == Success {
		a.capabilities(p)
	}
	return encode(dst, pk, (*packets.Packet).ConnackEncode)
}

func (a *ConnectAnswer) capabilities(p *packets.Properties) {
	p.MaximumQos, p.MaximumQosFlag = a.MaximumQoS, a.MaximumQoS < 2
	p.RetainAvailableFlag = true
	if a.RetainAvailable {
		p.RetainAvailable = 1
	}

	p.WildcardSubAvailable, p.WildcardSubAvailableFlag = 1, true
	p.SubIDAvailable, p.SubIDAvailableFlag = 1, true
	p.SharedSubAvailable, p.SharedSubAvailableFlag = 1, true
	p.ReceiveMaximum, p.MaximumPacketSize = a.ReceiveMaximum, a.MaximumPacketSize
	p.TopicAliasMaximum, p.AssignedClientID = a.TopicAliasMaximum, mqttstring.ToValid(a.AssignedClientID)
	if a.SessionExpiry != nil {
		p.SessionExpiryInterval, p.SessionExpiryIntervalFlag = *a.SessionExpiry, true
	}
	if a.KeepAlive != nil {
		p.ServerKeepAlive, p.ServerKeepAliveFlag = *a.KeepAlive, true
	}
}

// EndRequest is a DISCONNECT packet.
type EndRequest struct {
	Code          Code
	HasExpiry     bool
	SessionExpiry uint32
	Reason        string
}

// ParseDisconnect reads the body of a DISCONNECT.
func ParseDisconnect(version byte, body []byte) (EndRequest, error) {
	if version != V5 {
		if len(body) > 0 {
			return EndRequest{}, malformed("DISCONNECT with a body")
		}
		return EndRequest{}, nil
	}
	if len(body) < 2 {
		if len(body) == 1 {
			return EndRequest{Code: Code(body[0])}, nil
		}
		return EndRequest{}, nil
	}

	if _, rest, err := checkProperties(Disconnect, body[1:], 0); err != nil {
		return EndRequest{}, err
	} else if len(rest) > 0 {
		return EndRequest{}, malformed("bytes after the properties")
	}

	d := EndRequest{Code: Code(body[0])}
	p, _, _ := CutProperties(Disconnect, body[1:])
	for p.Next() {
		switch p.ID {
		case PropSessionExpiry:
			d.HasExpiry, d.SessionExpiry = true, p.Num
		case PropReasonString:
			d.Reason = string(p.Data)
		}
	}
	return d, nil
}

// AppendDisconnect appends a DISCONNECT. reason "" is left out; version 3.1.1
// has neither code nor reason.
func AppendDisconnect(dst []byte, version byte, code Code, reason string) []byte {
	switch {
	case version != V5 || (code == Success && reason == ""):
		return append(dst, Disconnect<<4, 0)
	case reason == "":
		return append(dst, Disconnect<<4, 1, byte(code))
	}
	pk := &packets.Packet{FixedHeader: packets.FixedHeader{Type: Disconnect}, ProtocolVersion: V5, ReasonCode: byte(code)}
	pk.Properties.ReasonString = mqttstring.ToValid(reason)
	return encode(dst, pk, (*packets.Packet).DisconnectEncode)
}

// packetID reads the packet identifier that begins a body.
func packetID(body []byte) (id uint16, rest []byte, err error) {
	if len(body) < 2 {
		return 0, nil, malformed("packet identifier missing")
	}
	id = binary.BigEndian.Uint16(body)
	if id == 0 {
		return 0, nil, violation("packet identifier 0")
	}
	return id, body[2:], nil
}
