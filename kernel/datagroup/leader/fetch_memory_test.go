package leader

import (
	"strings"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup"
)

const fetchMemory = datagroup.MaxOwnBatch

// claimedRead returns a fetch of both partitions of a topic that takes its memory as a Kafka connection does.
func claimedRead(claim *datagroup.FetchClaim, id kernel.TopicID, offset int64, wait time.Duration) *datagroup.LogRead {
	r := &datagroup.LogRead{
		MaxBytes: 1 << 20,
		MinBytes: 1,
		Wait:     wait,
		Claim:    claim,
		Parts:    []datagroup.LogPart{{Topic: id, Offset: offset, MaxBytes: 1 << 20}, {Topic: id, Index: 1, MaxBytes: 1 << 20}},
	}
	r.Admit = func(bytes int) int {
		if bytes == 0 {
			r.Data = nil
			claim.Release()
		}
		return claim.Own.Grow(bytes, datagroup.SmallRead)
	}
	return r
}

func TestFetchesShareALargeBatchAndTakeTurns(t *testing.T) {
	onBothNodes(t, func(t *testing.T, f *fixture, fetch fetchFunc) {
		id, put := f.logTopic("log")
		large := strings.Repeat("x", fetchMemory+1)
		put(0, large)
		put(0, large)
		memory := datagroup.NewFetchMemory(fetchMemory)
		first, second, third := memory.Claim(nil), memory.Claim(nil), memory.Claim(nil)

		a, b, c := claimedRead(first, id, 0, 0), claimedRead(second, id, 0, 0), claimedRead(third, id, 1, 0)
		for _, r := range []*datagroup.LogRead{a, b, c} {
			fetch(soon(t), r)
		}

		if a.Parts[0].Records != 1 || b.Parts[0].Offset != 1 || &a.Data[0] != &b.Data[0] {
			t.Fatalf("two fetches of one batch: got %+v and %+v, want the batch in one buffer", a.Parts[0], b.Parts[0])
		}
		if p := c.Parts[0]; p.Err != nil || p.Bytes != 0 || p.Offset != 1 || p.End != 2 {
			t.Fatalf("a fetch of another batch: got %+v, want only the bounds while there is no memory", p)
		}

		put(1, "small")
		c = claimedRead(third, id, 1, time.Hour)
		fetch(soon(t), c)
		if c.Parts[0].Bytes != 0 || c.Parts[1].Records != 1 {
			t.Fatalf("got %+v, want the other partition's record while the large batch waits", c.Parts)
		}
		third.Release()

		c = claimedRead(third, id, 1, time.Hour)
		c.Parts[1].Offset = 1
		time.AfterFunc(10*time.Millisecond, func() {
			first.Close()
			second.Close()
		})
		fetch(soon(t), c)
		if p := c.Parts[0]; p.Records != 1 || p.Offset != 2 || len(c.Data) < len(large) {
			t.Errorf("after the others have ended: got %+v, want the second batch", p)
		}
		third.Close()
		if used := memory.Used(); used != 0 {
			t.Errorf("got %d bytes in use at the end, want 0", used)
		}
	})
}
