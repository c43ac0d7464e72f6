package kafka

import (
	"math"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

func TestOnlyTheOldestUnconfirmedBatchIsFirst(t *testing.T) {
	var u unconfirmedBatches
	key, otherPartition := sequenceKey{isSet: true}, sequenceKey{partition: 1, isSet: true}
	stale := refusalMemory.Milliseconds() + 1

	for _, step := range []struct {
		name     string
		key      sequenceKey
		sequence int32
		now      int64
		want     bool
	}{
		{"first batch", key, math.MaxInt32 - 1, 0, true},
		{"next batch", key, math.MaxInt32, 0, false},
		{"batch after the wrap", key, 3, 0, false},
		{"another partition", otherPartition, 3, 0, true},
		{"retry of the first batch", key, math.MaxInt32 - 1, 0, true},
		{"retry of the next batch", key, math.MaxInt32, 0, false},
		{"much later batch", key, 500, stale, true},
	} {
		if got := u.arrive(step.key, step.sequence, step.now); got != step.want {
			t.Errorf("%s: got first = %t, want %t", step.name, got, step.want)
		}
	}
}

func TestConnectionWithTooManyRefusedBatchesIsAnsweredAndClosed(t *testing.T) {
	addr, _ := start(t, newFake(), nil)
	p := dial(t, addr)
	batch := makeBatch("x")
	clear(batch[43:57]) // producer 0, epoch 0, sequence 0
	req := produceRequest(9, "missing", [16]byte{}, -1, fixCRC(batch))
	for i := range int32(maxRefusals) {
		partition := kmsg.ProduceRequestTopicPartition{Partition: i + 1, Records: batch}
		req.Topics[0].Partitions = append(req.Topics[0].Partitions, partition)
	}

	resp := ask[*kmsg.ProduceResponse](p, req)

	if got := resp.Topics[0].Partitions[maxRefusals].ErrorCode; got != kerr.UnknownTopicOrPartition.Code {
		t.Errorf("last partition: got %v, want UNKNOWN_TOPIC_OR_PARTITION", kerr.ErrorForCode(got))
	}
	p.wantClosed()
}
