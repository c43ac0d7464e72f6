package kafka

import (
	"fmt"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/kernel/datagroup"
	"github.com/trivium-mq/trivium/storage/record"
)

func TestReadingAheadChangesNoResponseAndFreesItsMemory(t *testing.T) {
	addr, s := start(t, newFake(), nil)
	p := dial(t, addr)
	id := p.createTopic("t", 1)
	for i := range 10 {
		p.produce("t", makeBatch(fmt.Sprint(i)))
	}
	size := len(makeBatch("0"))

	type request struct{ offset, batches int }
	for name, second := range map[string]request{"the predicted fetch": {2, 2}, "a seek": {5, 2}, "a lower limit": {2, 1}} {
		consumer := dial(t, addr)
		for _, r := range []request{{0, 2}, second} {
			req := fetchRequest(12, "t", id, int64(r.offset), time.Minute)
			req.MaxBytes = int32(r.batches * size)
			got := ask[*kmsg.FetchResponse](consumer, req).Topics[0].Partitions[0].RecordBatches
			if len(got) != r.batches*size || record.BaseOffset(got) != int64(r.offset) {
				t.Fatalf("%s: got %x, want %d batches from offset %d", name, got, r.batches, r.offset)
			}
		}
	}

	wait.For(t, "all fetch memory is free", func() bool { return s.fetches.Used() == 0 })
}

func TestReadingAheadTakesOnlySpareMemory(t *testing.T) {
	const memory = 4 << 20
	s := &Server{fetches: datagroup.NewFetchMemory(memory)}
	s.cfg.FetchMemory = memory
	first, second := newReadAheadMemory(s, nil), newReadAheadMemory(s, nil)

	if !first.resize(memory/4) || second.resize(1) {
		t.Errorf("got %d bytes read ahead, want exactly a quarter of %d", s.readAheadBytes.Load(), memory)
	}

	first.resize(0)
	s.fetches.Charge(nil).Add(memory)
	if second.resize(memory/8) || s.fetches.Used() != memory {
		t.Errorf("got %d bytes read ahead while responses take all memory, want 0", s.readAheadBytes.Load())
	}
}

func TestFetchThatClosesASessionDoesNotWait(t *testing.T) {
	addr, _ := start(t, newFake(), nil)
	req := fetchRequest(12, "t", [16]byte{}, 0, maxWait)
	req.Topics = nil
	req.SessionID = 77
	req.SessionEpoch = -1

	if code := ask[*kmsg.FetchResponse](dial(t, addr), req).ErrorCode; code != 0 {
		t.Errorf("error code = %d, want 0", code)
	}
}
