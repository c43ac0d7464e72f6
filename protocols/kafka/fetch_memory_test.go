package kafka

import (
	"bytes"
	"testing"
)

func TestWaitingFetchHoldsOnlyWhatItHasFilled(t *testing.T) {
	const memory = 8 << 20
	_, s := start(t, newFake(), func(cfg *Config) { cfg.FetchMemory = memory })
	f := &fetch{conn: &conn{srv: s}}
	f.partBytes = memory
	f.read.Claim = s.fetches.Claim(nil)
	f.admit(memory)
	batch := makeBatch("a")
	f.read.Data = append(make([]byte, 0, memory), batch...) // as from the pool

	f.shrink()

	if !bytes.Equal(f.read.Data, batch) || cap(f.read.Data) > 2*len(batch) {
		t.Errorf("the buffer has %d bytes and room for %d, want the batch of %d and little more",
			len(f.read.Data), cap(f.read.Data), len(batch))
	}
	if used := s.fetches.Used(); used > 2*int64(len(batch)) {
		t.Errorf("the fetch has kept %d bytes, want those of its buffer", used)
	}
}
