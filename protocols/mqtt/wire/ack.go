package wire

import "encoding/binary"

// AppendAck appends a PUBACK, PUBREC, PUBREL or PUBCOMP. A version 3.1.1 peer
// gets no code.
func AppendAck(dst []byte, pt, version byte, id uint16, code Code) []byte {
	first := pt << 4
	if pt == Pubrel {
		first |= 2
	}
	if version != V5 || code == Success {
		return append(dst, first, 2, byte(id>>8), byte(id))
	}
	return append(dst, first, 3, byte(id>>8), byte(id), byte(code))
}

// AppendAckWithReason appends a PUBACK or PUBREC of version 5 that has a Reason String (3.4.2.2.2).
func AppendAckWithReason(dst []byte, pt byte, id uint16, code Code, reason string) []byte {
	properties := appendReason(nil, reason)
	dst = AppendVarint(append(dst, pt<<4), 3+varintLen(len(properties))+len(properties))
	dst = append(binary.BigEndian.AppendUint16(dst, id), byte(code))
	return append(AppendVarint(dst, len(properties)), properties...)
}

// ParseAck reads the body of a PUBACK, PUBREC, PUBREL or PUBCOMP.
func ParseAck(pt, version byte, body []byte) (id uint16, code Code, err error) {
	if len(body) < 2 || (version != V5 && len(body) != 2) {
		return 0, 0, malformed("acknowledgement of wrong length")
	}

	id = binary.BigEndian.Uint16(body)
	if id == 0 {
		return 0, 0, violation("packet identifier 0")
	}
	if len(body) == 2 {
		return id, Success, nil
	}

	if len(body) > 3 {
		_, rest, err := checkProperties(pt, body[3:], 0)
		if err != nil {
			return 0, 0, err
		}
		if len(rest) > 0 {
			return 0, 0, malformed("bytes after the properties")
		}
	}
	return id, Code(body[2]), nil
}

// AppendPingresp appends a PINGRESP.
func AppendPingresp(dst []byte) []byte { return append(dst, Pingresp<<4, 0) }

// CheckFlags checks the reserved bits of a packet's first byte (2.1.3).
func CheckFlags(first byte) error {
	switch first >> 4 {
	case 0:
		return malformed("packet type 0")
	case Publish:
		return nil
	case Pubrel, Subscribe, Unsubscribe:
		if first&0x0F != 2 {
			return malformed("reserved flags of the fixed header")
		}
	default:
		if first&0x0F != 0 {
			return malformed("reserved flags of the fixed header")
		}
	}
	return nil
}
