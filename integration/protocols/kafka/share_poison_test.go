package kafka

import (
	"fmt"
	"slices"
	"testing"
	"time"
)

// Members die on one record, which must be the only one to reach the delivery limit (KAFKA-17541).
func TestSharePoisonRecordDoesNotTakeItsBatchAlong(t *testing.T) {
	t.Parallel()
	const records, poison, attempts = 60, 30, 5
	f := newShareFixture(t, shared, 1, "share.auto.offset.reset", "earliest")
	f.produce(0, records)
	accepted := 0
	var poisonBatches []int
	for m := f.newMember(); accepted < records-1; {
		got := m.send(m.fetchRequest(500, 100*time.Millisecond, 0))
		if slices.Contains(got, fmt.Sprintf("0/%d#%d", poison, len(poisonBatches)+1)) {
			poisonBatches = append(poisonBatches, len(got))
			m.client.Close()
			m = f.newMember()
			continue
		}

		if len(got) == 0 && f.position(0)[0] == records {
			break
		}
		for _, record := range got {
			var offset int64
			_, err := fmt.Sscanf(record, "0/%d#", &offset)
			must(t, err)
			f.want("ack", m.ack(offset, offset, accept), nil)
			accepted++
		}
	}

	if accepted != records-1 {
		t.Errorf("%d records were processed, want %d", accepted, records-1)
	}
	if len(poisonBatches) != attempts || poisonBatches[attempts-2] > 2 || poisonBatches[attempts-1] != 1 {
		t.Errorf("the poison record came in batches of %v, want %d batches that shrink to 2 and 1", poisonBatches, attempts)
	}
}
