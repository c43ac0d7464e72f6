package store

import (
	"bytes"
	"encoding/binary"
	"testing"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/storage/vfs/vfstest"
)

// TestAppendWithKV publishes the records 0 to 99, each with a write of its number to the same key. It checks that
// the writes need no Raft entries of their own, and that the last write in log order wins, also after a restart.
func TestAppendWithKV(t *testing.T) {
	const count = 100
	key := []byte("k")
	valueOf := func(number uint64) []byte { return binary.BigEndian.AppendUint64(nil, number) }
	lastValue := valueOf(count - 1)

	node := newNode(t, vfstest.NewMem(), "data")
	replica := node.open()
	partitions, shareGroup := queue(t, replica, 1, 1, kernel.Retention{})
	targets := replica.Targets(partitions[0])
	var watched []string
	replica.cfg.Watch = func(_ uint64, written []kernel.KV) {
		for _, write := range written {
			watched = append(watched, string(write.Value))
		}
	}
	entriesBefore := replica.metrics.Entries.Load()

	// The token of a publish is the number of its record. One more call, with the token 100, has no record.
	answers := newAnswers()
	for number := range uint64(count) {
		writes := []kernel.KV{{Key: key, Value: valueOf(number)}}
		must(t, replica.AppendWithKV(targets, numbered(number), writes, kernel.IdempotencyKey{}, answers, number))
	}
	withoutRecord := []kernel.KV{{Key: []byte("alone"), Value: []byte("x")}}
	must(t, replica.AppendWithKV(nil, nil, withoutRecord, kernel.IdempotencyKey{}, answers, count))

	for token, result := range answers.wait(t, count+1) {
		wantOffset := int64(token)
		if token == count {
			wantOffset = -1
		}
		if result.Err != nil || result.Offset != wantOffset {
			t.Errorf("publish %d = %+v, want success at offset %d", token, result, wantOffset)
		}
	}

	if entries := replica.metrics.Entries.Load() - entriesBefore; entries > count/2 {
		t.Errorf("got %d entries for %d publishes, want at most half as many", entries, count)
	}
	if len(watched) != count+1 || watched[count-1] != string(lastValue) {
		t.Errorf("Watch saw %d writes, want %d in publish order", len(watched), count+1)
	}

	// An empty key, a record that is too large, and a replica in memory are each refused.
	const refusedToken = 1000
	emptyKey := []kernel.KV{{}}
	deletion := []kernel.KV{{Key: key}}
	tooLarge := &kernel.Record{Value: make([]byte, 18<<20)}
	err := replica.AppendWithKV(targets, numbered(1), emptyKey, kernel.IdempotencyKey{}, answers, refusedToken)
	code(t, err, kernel.CodeInvalid)
	err = replica.AppendWithKV(targets, tooLarge, deletion, kernel.IdempotencyKey{}, answers, refusedToken)
	code(t, err, kernel.CodeTooLarge)
	err = volatileGroup(t, Limits{}).AppendWithKV(nil, nil, deletion, kernel.IdempotencyKey{}, answers, refusedToken)
	code(t, err, kernel.CodeNotAllowed)

	// The key-value store is emptied before the restart, so the replica must restore the value itself.
	node.close(replica)
	must(t, node.kv.Clear(nil))
	replica = node.open()
	defer node.close(replica)

	value, err := replica.Get(key)
	if err != nil || !bytes.Equal(value, lastValue) {
		t.Errorf("Get(k) after restart = %x, %v, want %x", value, err, lastValue)
	}

	sink := newSink()
	consumer := join(t, replica, shareGroup, kernel.ConsumerOptions{}, sink)
	consumer.Credit(2 * count)
	if got := sink.wait(t, count); got[count-1].packetID != count-1 {
		t.Errorf("last record = %d, want %d", got[count-1].packetID, count-1)
	}
}

// TestDeleteUpTo checks the conditional delete. A write without a value and with UpTo deletes the key only if the
// key was last written at or before that Raft index.
func TestDeleteUpTo(t *testing.T) {
	key := []byte("k")
	node := newNode(t, vfstest.NewMem(), "data")
	replica := node.open()
	var lastIndex uint64
	replica.cfg.Watch = func(index uint64, _ []kernel.KV) { lastIndex = index }

	put := func(value string) (index uint64) {
		t.Helper()
		must(t, replica.Put(soon(t), []kernel.KV{{Key: key, Value: []byte(value)}}))
		return lastIndex
	}

	deleteUpTo := func(index uint64) {
		t.Helper()
		must(t, replica.Put(soon(t), []kernel.KV{{Key: key, UpTo: index}}))
	}

	checkValue := func(want string) {
		t.Helper()
		if got, err := replica.Get(key); err != nil || string(got) != want {
			t.Errorf("Get(k) = %q, %v, want %q", got, err, want)
		}
	}

	oldIndex := put("old")
	newIndex := put("new")

	// A delete that is meant for the old value leaves the new value.
	deleteUpTo(oldIndex)
	checkValue("new")

	deleteUpTo(newIndex)
	checkValue("")

	// A repeated delete leaves a value that was written in between.
	put("again")
	deleteUpTo(newIndex)
	checkValue("again")

	// A restart with an emptied key-value store gives the same result.
	node.close(replica)
	must(t, node.kv.Clear(nil))
	replica = node.open()
	defer node.close(replica)

	checkValue("again")
}
