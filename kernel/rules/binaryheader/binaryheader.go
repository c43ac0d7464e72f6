// Package binaryheader encodes the record headers in which the broker keeps binary data: kernel.HeaderTable and
// AMQP10.
//
// Kafka consumers see every header of a record, and many decode each as UTF-8 and skip a record in which that fails. The
// broker therefore adds only headers that are text and not null. It stores binary data in base64 (RFC 4648, section 4), and
// all code reads and writes those values through this package.
package binaryheader

import (
	"encoding/base64"

	"github.com/trivium-mq/trivium/kernel"
)

// AMQP10 is the header that holds the sections of an AMQP 1.0 message, apart from its body.
const AMQP10 = kernel.HeaderReserved + "amqp10"

// Is reports whether the header of that name holds encoded data, if the broker has encoded its record.
func Is(name string) bool {
	return name == kernel.HeaderTable || name == AMQP10
}

// Encode returns the value of a header that holds data. It overwrites buffer, which may be nil and must not overlap data.
// The result is never nil.
func Encode(buffer, data []byte) []byte {
	if buffer == nil {
		buffer = []byte{}
	}
	return base64.StdEncoding.AppendEncode(buffer[:0], data)
}

// Decode returns the data in the value of a header. It overwrites buffer, which may be nil and must not overlap value. The
// result is never nil, and is empty if the value is not base64.
func Decode(buffer, value []byte) []byte {
	if buffer == nil {
		buffer = []byte{}
	}

	data, err := base64.StdEncoding.AppendDecode(buffer[:0], value)
	if err != nil {
		return data[:0]
	}
	return data
}

// Edit returns a new value for a header, whose data is the result of change. change may modify its argument.
func Edit(value []byte, change func(data []byte) []byte) []byte {
	return Encode(nil, change(Decode(nil, value)))
}

// Read returns the data of a record's header, in buffer as for Decode. ok is false if the record has no such header. It is
// also false if a Kafka producer has encoded the record, because that producer could have forged the header.
func Read(buffer []byte, v *kernel.View, name string) (data []byte, ok bool) {
	if !v.IsBrokerEncoded() {
		return buffer[:0], false
	}

	value, ok := v.Header(name)
	if !ok {
		return buffer[:0], false
	}
	return Decode(buffer, value), true
}
