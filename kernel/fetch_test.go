package kernel

import (
	"slices"
	"testing"

	"github.com/trivium-mq/trivium/storage/record"
)

// BatchWriter keeps offsets, timestamps and timestamp types, and refuses a record that
// is out of order.
func TestBatchWriter(t *testing.T) {
	type stored struct {
		offset, timestamp int64
		attributes        int16
	}

	want := []stored{
		{5, 100, 0},
		{7, 90, 0},
		{8, 200, record.AttrLogAppendTime},
		{9, 300, record.AttrLogAppendTime},
		{10, 50, 0},
		{1 << 40, 60, 0},
	}

	var w BatchWriter
	for range 2 { // the second round reuses the buffers
		for _, s := range want {
			if !w.Append(&View{Offset: s.offset, Timestamp: s.timestamp, Attributes: s.attributes | record.AttrBrokerEncoded}) {
				t.Fatalf("offset %d was refused", s.offset)
			}
		}

		if w.Append(&View{Offset: 6}) {
			t.Error("a lower offset was appended")
		}

		var got []stored
		for rest := w.Bytes(3); len(rest) > 0; {
			batch, next, err := record.Split(rest)
			if err != nil || record.CheckCRC(batch) != nil || record.LeaderEpoch(batch) != 3 {
				t.Fatalf("batch % x is invalid or not of epoch 3: %v", batch, err)
			}

			var it record.Iter
			for it.ResetRecords(batch, batch[record.HeaderSize:]); it.Next(); {
				got = append(got, stored{it.View().Offset, it.View().Timestamp, it.View().Attributes})
			}
			rest = next
		}

		if !slices.Equal(got, want) {
			t.Errorf("got records %v, want %v", got, want)
		}
		w.Reset()
	}
}
