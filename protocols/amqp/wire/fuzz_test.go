package wire

import (
	"bytes"
	"testing"

	"github.com/trivium-mq/trivium/integration/support/cost"
	"github.com/trivium-mq/trivium/kernel/rules/fieldtable"
)

// FuzzMethod: whatever decodes encodes to something that decodes to the same.
func FuzzMethod(f *testing.F) {
	for _, tc := range methodCases {
		b := unhex(f, tc.wire)
		f.Add(b[7 : len(b)-1])
	}
	declare := QueueDeclare{Arguments: fieldtable.Table{{Name: "voids", Value: make(fieldtable.Array, 4000)}}}
	f.Add(declare.append(nil))

	f.Fuzz(func(t *testing.T, payload []byte) {
		cost.Check(t, len(payload), 128, func() { _, _ = ReadMethod(payload) })
		m, err := ReadMethod(payload)
		if err != nil {
			return
		}
		first := m.append(nil)
		again, err := ReadMethod(first)
		if err != nil {
			t.Fatalf("decoding re-encoded %v: %v", m.ID(), err)
		}

		if second := again.append(nil); !bytes.Equal(first, second) {
			t.Fatalf("%v: %x, then %x", m.ID(), first, second)
		}
	})
}

// FuzzHeader: what parses is written back byte for byte.
func FuzzHeader(f *testing.F) {
	p := fullProperties()
	b := AppendContent(nil, 1, &p, nil, 4096)
	f.Add(b[7 : len(b)-1])
	f.Add([]byte{0, 60, 0, 0, 0, 0, 0, 0, 0, 0, 0, 5, 0, 0})
	f.Fuzz(func(t *testing.T, payload []byte) {
		var p Properties
		cost.Check(t, len(payload), 0, func() { _, _, _ = ParseHeader(payload, &p) })
		_, _, err := ParseHeader(payload, &p)
		if err != nil {
			return
		}

		if got := appendProperties(nil, &p); !bytes.Equal(got, payload[12:]) {
			t.Fatalf("%x, want %x", got, payload[12:])
		}
	})
}

// FuzzFrames: any stream ends in an error and in bounded memory.
func FuzzFrames(f *testing.F) {
	f.Add(AppendHeartbeat(AppendMethod(nil, 1, &ChannelOpen{})))
	f.Add([]byte(ProtocolHeader))
	f.Fuzz(func(t *testing.T, stream []byte) {
		r := NewFrameReader(bytes.NewReader(stream), 4096)
		for {
			if _, err := r.Next(); err != nil {
				break
			}
		}
		if len(r.buf) > maxIdleBuffer {
			t.Fatalf("buffer of %d bytes", len(r.buf))
		}
	})
}
