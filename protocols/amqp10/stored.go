package amqp10

import (
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/binaryheader"
	"github.com/trivium-mq/trivium/protocols/amqp10/wire"
)

// storedForm holds what a record needs beside its value to reproduce a message that was published over AMQP 1.0. The
// message consists of annotations, sections, bodyPrefix, the record's value and footer, in that order. A storedForm is
// encoded as an AMQP 1.0 list, which is the data of the header binaryheader.AMQP10.
type storedForm struct {
	annotations wire.Value // a map, or null
	sections    []byte     // the properties and application properties
	bodyPrefix  []byte     // the start of a plain body's section; empty if the value has whole sections
	valueSize   uint64     // the size that bodyPrefix announces
	footer      []byte

	encoded []byte // the buffer of read
}

func (f *storedForm) append(b []byte) []byte {
	b, list := wire.Begin(b)
	b = wire.AppendUlong(b, f.valueSize)
	b = wire.AppendBinary(b, f.bodyPrefix)
	b = wire.AppendBinary(b, f.sections)
	b = wire.AppendValue(b, f.annotations)
	b = wire.AppendBinary(b, f.footer)
	return wire.EndList(b, list, 5)
}

// read decodes the stored form of a record into f. It reports false if the record has none, or if the stored size
// differs from the size of the record's value. The fields of f are valid until the next call.
func (f *storedForm) read(v *kernel.View) bool {
	var ok bool
	f.encoded, ok = binaryheader.Read(f.encoded, v, binaryheader.AMQP10)
	if !ok {
		return false
	}

	fields := wire.Value(f.encoded).List()
	f.valueSize, ok = fields.Next().Uint()
	f.bodyPrefix, _ = fields.Next().Binary()
	f.sections, _ = fields.Next().Binary()
	f.annotations = fields.Next()
	f.footer, _ = fields.Next().Binary()
	return ok && fields.Err() == nil && f.valueSize == uint64(len(v.Value))
}
