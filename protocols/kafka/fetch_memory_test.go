package kafka

import (
	"bytes"
	"testing"
)

func TestWaitingFetchHoldsOnlyWhatItHasFilled(t *testing.T) {
	const memory = 8 << 20
	_, s := start(t, newFake(), func(cfg *Config) { cfg.FetchMemory = memory })
	f := &fetch{conn: &conn{srv: s}}
	f.reservation.Of = s.fetches
	f.admit(memory)
	batch := makeBatch("a")
	f.read.Data = append(make([]byte, 0, memory), batch...) // as from the pool

	f.shrink()

	if !bytes.Equal(f.read.Data, batch) || cap(f.read.Data) > 2*len(batch) {
		t.Errorf("the buffer has %d bytes and room for %d, want the batch of %d and little more",
			len(f.read.Data), cap(f.read.Data), len(batch))
	}
	if !s.fetches.TryAcquire(memory - 2*int64(len(batch))) {
		t.Error("the fetch has kept its reservation, want the rest to be free")
	}
}
