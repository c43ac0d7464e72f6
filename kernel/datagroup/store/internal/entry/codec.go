package entry

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/storage/codec"
)

// ErrFormat wraps every error of decoding an entry or a checkpoint.
var ErrFormat = errors.New("store: bad format")

// Decoder is a codec.Reader that also reads the store's types.
type Decoder struct{ codec.Reader }

// NewDecoder returns a Decoder for b. The slices that it returns alias b.
func NewDecoder(b []byte) *Decoder { return &Decoder{codec.Reader{B: b}} }

// Err returns the first error, which matches ErrFormat.
func (d *Decoder) Err() error {
	if err := d.Reader.Err(); err != nil {
		return formatError{err}
	}
	return nil
}

// formatError makes an error of package codec match ErrFormat. Unlike a call of fmt.Errorf, it
// lets the compiler inline Err.
type formatError struct{ cause error }

func (e formatError) Error() string { return ErrFormat.Error() + ": " + e.cause.Error() }
func (e formatError) Unwrap() error { return ErrFormat }

// AppendBool appends one byte, 0 or 1.
func AppendBool(dst []byte, v bool) []byte { return codec.AppendFlags(dst, v) }

// Bool reads one byte, 0 or 1.
func (d *Decoder) Bool() bool {
	v := d.Byte()
	if v > 1 {
		d.Fail("invalid boolean")
	}
	return v == 1
}

// Uint64 reads eight big-endian bytes.
func (d *Decoder) Uint64() uint64 {
	if len(d.B) < 8 {
		d.Fail("unexpected end of data")
		return 0
	}
	v := binary.BigEndian.Uint64(d.B)
	d.B = d.B[8:]
	return v
}

// Offset reads a log offset.
func (d *Decoder) Offset() int64 { return d.ToOffset(d.Uint()) }

// ToOffset converts a decoded number to a log offset, and fails if it is too high.
func (d *Decoder) ToOffset(v uint64) int64 {
	if v > 1<<62 {
		d.Fail("offset too high")
		return 0
	}
	return int64(v)
}

// DedupID reads a deduplication ID.
func (d *Decoder) DedupID() (id kernel.DedupID) {
	copy(id[:], d.Bytes(len(id)))
	return id
}

// PacketID reads an MQTT packet ID.
func (d *Decoder) PacketID() uint16 { return uint16(d.UpTo(1<<16 - 1)) }

// idempotencyKey decodes the output of appendPacketID.
func (d *Decoder) idempotencyKey() kernel.IdempotencyKey {
	return kernel.IdempotencyKey{Session: d.String(), PacketID: d.PacketID(), Part: d.Byte(), Epoch: d.Uint()}
}

// QoS2ID reads the packet ID and sequence number of an outbound delivery.
func (d *Decoder) QoS2ID() kernel.QoS2ID {
	return kernel.QoS2ID{PacketID: d.PacketID(), Count: d.Uint()}
}

// Truncated converts an end-of-file error to ErrFormat, and returns other errors unchanged.
func Truncated(err error) error {
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return fmt.Errorf("%w: cut off", ErrFormat)
	}
	return err
}
