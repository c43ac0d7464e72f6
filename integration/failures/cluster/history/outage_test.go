package history

import (
	"testing"
	"time"
)

func TestOutagesExtendTheGraceOfAcks(t *testing.T) {
	at := func(s int64) time.Time { return time.Unix(s, 0) }
	r := Rules{Grace: 10 * time.Second, Outages: []Period{{at(100), at(120)}}}
	for sent, want := range map[int64]int64{80: 90, 95: 125, 110: 130, 125: 135} {
		if got := r.committed(at(sent)).Unix(); got != want {
			t.Errorf("an ack sent at %d must be durable by %d, want %d", sent, got, want)
		}
	}
}
