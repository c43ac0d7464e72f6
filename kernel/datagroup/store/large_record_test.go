package store

import (
	"bytes"
	"math/rand/v2"
	"testing"

	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/entry"
	"github.com/trivium-mq/trivium/storage/record"
)

// An entry has the same bytes whether or not it is encoded in the buffer of its large record.
func TestLargeRecordIsNotCopiedIntoItsEntry(t *testing.T) {
	r := &record.Record{Key: []byte("k"), Value: make([]byte, largeRecord)}
	_, _ = rand.NewChaCha8([32]byte{}).Read(r.Value) // never fails

	for name, test := range map[string]struct {
		partitions, commandBytes int
		inPlace                  bool
	}{
		"alone":                {1, 0, true},
		"with a small command": {3, 100, true},
		"with a large command": {1, 2 * entryMargin, false},
		"with many targets":    {2 * entryMargin, 0, false},
	} {
		set := new(TargetSet)
		for id := range test.partitions {
			set.parts = append(set.parts, PartitionID(id+1))
		}
		encode := func(reserve bool) (data, buffer []byte) {
			var e pendingEntry
			b := e.open(set, new(batch))

			if reserve {
				b.reserveEntry(record.EncodedSize(r))
			}
			b.builder.Append(r)
			if test.commandBytes > 0 {
				e.commands = append(e.commands, r.Value[:test.commandBytes])
			}
			return e.encode(entry.Header{}), b.buffer
		}

		want, _ := encode(false)
		got, buffer := encode(true)
		if !bytes.Equal(got, want) {
			t.Errorf("%s: the entry differs from the copied one", name)
		}
		if inPlace := &got[:cap(got)][cap(got)-1] == &buffer[len(buffer)-1]; inPlace != test.inPlace {
			t.Errorf("%s: encoded in place: got %v, want %v", name, inPlace, test.inPlace)
		}
	}
}
