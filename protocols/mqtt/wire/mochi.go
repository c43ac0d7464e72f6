package wire

import (
	"bytes"
	"fmt"

	"github.com/mochi-mqtt/server/v2/packets"
)

// decode runs a mochi decoder on a validated body. The body is cloned because the decoded
// strings alias it. A panic in the decoder is reported as a malformed packet.
func decode(pt, version byte, body []byte, with func(*packets.Packet, []byte) error) (pk *packets.Packet, err error) {
	defer func() {
		if r := recover(); r != nil {
			pk, err = nil, malformed(fmt.Sprintf("packet of type %d cannot be decoded", pt))
		}
	}()
	pk = &packets.Packet{
		FixedHeader:     packets.FixedHeader{Type: pt, Remaining: len(body)},
		ProtocolVersion: version,
	}
	if err := with(pk, bytes.Clone(body)); err != nil {
		return nil, malformed(err.Error())
	}
	return pk, nil
}

// encode appends the output of a mochi encoder for pk.
func encode(dst []byte, pk *packets.Packet, with func(*packets.Packet, *bytes.Buffer) error) []byte {
	pk.Mods.AllowResponseInfo = true // else Response Topic and Correlation Data are dropped
	var buf bytes.Buffer
	if err := with(pk, &buf); err != nil {
		// Encoders fail on packet identifier 0 only, which callers never use.
		panic(fmt.Sprintf("wire: encode packet of type %d: %v", pk.FixedHeader.Type, err))
	}
	return append(dst, buf.Bytes()...)
}
