package record

import (
	"encoding/binary"
	"fmt"
)

// wireFixedSize is the size of the fixed fields in the wire form of a view.
const wireFixedSize = 8 + 8 + 8 + 4 + 2

// AppendWire appends the view in the form used between nodes, which ReadWire decodes.
// This form is never stored on disk.
func (v *View) AppendWire(dst []byte) []byte {
	dst = binary.LittleEndian.AppendUint64(dst, uint64(v.Offset))
	dst = binary.LittleEndian.AppendUint64(dst, uint64(v.Timestamp))
	dst = binary.LittleEndian.AppendUint64(dst, uint64(v.ProducerID))
	dst = binary.LittleEndian.AppendUint32(dst, uint32(v.Size))
	dst = binary.LittleEndian.AppendUint16(dst, uint16(v.Attributes))
	dst = appendField(dst, v.Key)
	dst = appendField(dst, v.Value)
	dst = binary.AppendVarint(dst, int64(v.headerCount))
	dst = binary.AppendVarint(dst, int64(len(v.headers)))
	return append(dst, v.headers...)
}

// WireSize returns an upper bound on the size that AppendWire adds.
func (v *View) WireSize() int {
	return wireFixedSize + 4*binary.MaxVarintLen64 + len(v.Key) + len(v.Value) + len(v.headers)
}

// ReadWire decodes a view from the start of b and returns the remaining bytes. The view
// aliases b. The error matches ErrInvalid if the record or its headers are malformed.
func (v *View) ReadWire(b []byte) (rest []byte, err error) {
	if len(b) < wireFixedSize {
		return nil, fmt.Errorf("%w: truncated forwarded record", ErrInvalid)
	}

	*v = View{
		Offset:     int64(binary.LittleEndian.Uint64(b)),
		Timestamp:  int64(binary.LittleEndian.Uint64(b[8:])),
		ProducerID: int64(binary.LittleEndian.Uint64(b[16:])),
		Size:       int(int32(binary.LittleEndian.Uint32(b[24:]))),
		Attributes: int16(binary.LittleEndian.Uint16(b[28:])),
	}

	pos := wireFixedSize
	v.Key, pos = field(b, pos)
	if pos >= 0 {
		v.Value, pos = field(b, pos)
	}

	count := int64(-1)
	if pos >= 0 {
		count, pos = varint(b, pos)
	}
	if pos >= 0 {
		v.headers, pos = field(b, pos)
	}
	if pos < 0 || v.Size < 0 || v.headers == nil || count < 0 || count > int64(len(v.headers))/2 {
		return nil, fmt.Errorf("%w: malformed forwarded record", ErrInvalid)
	}
	v.headerCount = int32(count)
	return b[pos:], v.Headers().check()
}

// appendField appends a byte string with its length; null has length -1.
func appendField(dst, p []byte) []byte {
	if p == nil {
		return binary.AppendVarint(dst, -1)
	}
	return append(binary.AppendVarint(dst, int64(len(p))), p...)
}
