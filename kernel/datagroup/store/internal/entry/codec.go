package entry

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"

	"github.com/trivium-mq/trivium/kernel"
)

// errFormat wraps every error of decoding an entry or a checkpoint.
var ErrFormat = errors.New("store: bad format")

// Decoder reads values from the front of B. After the first error all reads return zero.
// Returned slices alias B.
type Decoder struct {
	B   []byte
	Err error
}

func (d *Decoder) Fail(what string) {
	if d.Err == nil {
		d.Err = fmt.Errorf("%w: %s", ErrFormat, what)
		d.B = nil
	}
}

func (d *Decoder) Byte() byte {
	if len(d.B) == 0 {
		d.Fail("truncated")
		return 0
	}
	v := d.B[0]
	d.B = d.B[1:]
	return v
}

func (d *Decoder) Bool() bool {
	v := d.Byte()
	if v > 1 {
		d.Fail("boolean")
	}
	return v == 1
}

func (d *Decoder) Uint64() uint64 {
	if len(d.B) < 8 {
		d.Fail("truncated")
		return 0
	}
	v := binary.BigEndian.Uint64(d.B)
	d.B = d.B[8:]
	return v
}

func (d *Decoder) Uvarint() uint64 {
	v, n := binary.Uvarint(d.B)
	if n <= 0 {
		d.Fail("truncated or oversized varint")
		return 0
	}
	d.B = d.B[n:]
	return v
}

// offset reads a log offset.
func (d *Decoder) Offset() int64 {
	v := d.Uvarint()
	if v > 1<<62 {
		d.Fail("offset too high")
		return 0
	}
	return int64(v)
}

// int reads a number between 0 and limit.
func (d *Decoder) Int(limit int) int {
	v := d.Uvarint()
	if v > uint64(limit) {
		d.Fail(fmt.Sprintf("%d exceeds %d", v, limit))
		return 0
	}
	return int(v)
}

func (d *Decoder) Varint() int64 {
	v, n := binary.Varint(d.B)
	if n <= 0 {
		d.Fail("truncated or oversized varint")
		return 0
	}
	d.B = d.B[n:]
	return v
}

// bytes reads a length and that many bytes.
func (d *Decoder) Bytes() []byte {
	n := d.Uvarint()
	if n > uint64(len(d.B)) {
		d.Fail("truncated")
		return nil
	}
	v := d.B[:n:n]
	d.B = d.B[n:]
	return v
}

func (d *Decoder) String() string { return string(d.Bytes()) }

// Count reads the number of following items, each of at least size bytes, and fails if
// the input is too short for them.
func (d *Decoder) Count(size int) int { return d.Int(len(d.B) / size) }

func AppendBytes(dst, p []byte) []byte {
	dst = binary.AppendUvarint(dst, uint64(len(p)))
	return append(dst, p...)
}

func AppendString(dst []byte, s string) []byte {
	dst = binary.AppendUvarint(dst, uint64(len(s)))
	return append(dst, s...)
}

func AppendBool(dst []byte, v bool) []byte {
	if v {
		return append(dst, 1)
	}
	return append(dst, 0)
}

func (d *Decoder) TopicID() (id kernel.TopicID) {
	if len(d.B) < len(id) {
		d.Fail("truncated")
		return id
	}
	copy(id[:], d.B)
	d.B = d.B[len(id):]
	return id
}

func (d *Decoder) DedupID() (id kernel.DedupID) {
	if len(d.B) < len(id) {
		d.Fail("truncated")
		return id
	}
	copy(id[:], d.B)
	d.B = d.B[len(id):]
	return id
}

// PacketID reads an MQTT packet ID.
func (d *Decoder) PacketID() uint16 { return uint16(d.Int(1<<16 - 1)) }

// once decodes the output of appendOnceSection after the kind byte.
func (d *Decoder) once() kernel.IdempotencyKey {
	return kernel.IdempotencyKey{Session: d.String(), PacketID: d.PacketID(), Part: d.Byte(), Epoch: d.Uvarint()}
}

func (d *Decoder) PinID() kernel.QoS2ID {
	return kernel.QoS2ID{PacketID: d.PacketID(), Count: d.Uvarint()}
}

// cutOff makes the end of the bytes a matter of the format.
func Truncated(err error) error {
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return fmt.Errorf("%w: cut off", ErrFormat)
	}
	return err
}
