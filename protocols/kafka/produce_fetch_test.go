package kafka

import (
	"bytes"
	"compress/gzip"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trivium-mq/trivium/metasvc/rpc"
	"github.com/trivium-mq/trivium/storage/record"
)

// fixCRC recomputes the checksum of a modified batch.
func fixCRC(b []byte) []byte {
	binary.BigEndian.PutUint32(b[17:], crc32.Checksum(b[21:], crc32.MakeTable(crc32.Castagnoli)))
	return b
}

// bomb returns a small gzip batch that expands beyond the decompression limit.
func bomb(t *testing.T) []byte {
	var packed bytes.Buffer
	z, err := gzip.NewWriterLevel(&packed, gzip.BestSpeed)
	if err != nil {
		t.Fatal(err)
	}

	zeros := make([]byte, 1<<20)
	for range 70 {
		if _, err := z.Write(zeros); err != nil {
			t.Fatal(err)
		}
	}

	if err := z.Close(); err != nil {
		t.Fatal(err)
	}
	b := append(makeBatch("x")[:record.HeaderSize], packed.Bytes()...)
	binary.BigEndian.PutUint32(b[8:], uint32(len(b)-12))
	b[22] |= byte(record.Gzip)
	return fixCRC(b)
}

// Only the last valid batch for each data group starts a commit, also across topics.
func TestProduceStartsOneCommitPerDataGroup(t *testing.T) {
	n := newFake()
	addr, _ := start(t, n, nil)
	p := dial(t, addr)
	req := kmsg.NewPtrProduceRequest()
	req.Version, req.Acks = 9, -1
	for _, name := range []string{"a", "b"} {
		p.createTopic(name, 3)
		n.mu.Lock()
		n.topics[name].Spread = append(n.topics[name].Spread, 1, 2, 1)
		n.mu.Unlock()

		topic := kmsg.ProduceRequestTopic{Topic: name}
		for i := range int32(3) {
			topic.Partitions = append(topic.Partitions, kmsg.ProduceRequestTopicPartition{Partition: i, Records: makeBatch("x")})
		}
		req.Topics = append(req.Topics, topic)
	}
	req.Topics[1].Partitions[2].Records = []byte("invalid")

	p.receive(p.send(req), req.ResponseKind())

	n.mu.Lock()
	defer n.mu.Unlock()
	if want := []bool{true, true, true, false, false}; !slices.Equal(n.more, want) {
		t.Errorf("got More = %v for the valid batches, want %v", n.more, want)
	}
}

// Each kind of invalid batch gets its error code.
func TestProduceRefusals(t *testing.T) {
	addr, _ := start(t, newFake(), func(c *Config) { c.MaxBatchBytes = 1 << 20 })
	p := dial(t, addr)

	p.createTopic("t", 1)
	change := func(fn func(b []byte)) []byte {
		b := makeBatch("one", "two")
		fn(b)
		return fixCRC(b)
	}

	noise := make([]byte, 1<<20)
	for i := range noise {
		noise[i] = byte(rand.Uint32())
	}
	bomb := bomb(t)
	broken := makeBatch("one")
	broken[len(broken)-1] ^= 1
	for _, c := range []struct {
		name  string
		topic string
		acks  int16
		batch []byte
		want  *kerr.Error
	}{
		{"good", "t", -1, makeBatch("x"), nil},
		{"acks 1", "t", 1, makeBatch("x"), nil},
		{"acks 2", "t", 2, makeBatch("x"), kerr.InvalidRequiredAcks},
		{"no topic", "missing", -1, makeBatch("x"), kerr.UnknownTopicOrPartition},
		{"crc", "t", -1, broken, kerr.CorruptMessage},
		{"cut", "t", -1, makeBatch("one")[:50], kerr.CorruptMessage},
		{"empty", "t", -1, nil, kerr.CorruptMessage},
		{"magic 1", "t", -1, change(func(b []byte) { b[16] = 1 }), kerr.UnsupportedForMessageFormat},
		{"count", "t", -1, change(func(b []byte) { b[60] = 5 }), kerr.InvalidRecord},
		{"control bit", "t", -1, change(func(b []byte) { b[22] |= 32 }), kerr.InvalidRecord},
		{"codec 7", "t", -1, change(func(b []byte) { b[22] |= 7 }), kerr.InvalidRecord},
		{"gzip that is none", "t", -1, change(func(b []byte) { b[22] |= 1 }), kerr.InvalidRecord},
		{"transactional without an ID", "t", -1, change(func(b []byte) {
			b[22] |= 16
			b[50] = 1
			clear(b[43:57])
		}), kerr.TransactionalIDAuthorizationFailed},
		{"two batches", "t", -1, append(makeBatch("a"), makeBatch("b")...), kerr.InvalidRecord},
		{"bomb", "t", -1, bomb, kerr.MessageTooLarge},
		{"too large", "t", -1, makeBatch(string(noise)), kerr.MessageTooLarge},
	} {
		t.Run(c.name, func(t *testing.T) {
			resp := ask[*kmsg.ProduceResponse](p, produceRequest(9, c.topic, [16]byte{}, c.acks, c.batch))
			got := resp.Topics[0].Partitions[0]
			if err := kerr.ErrorForCode(got.ErrorCode); err == nil && c.want != nil || err != nil && err != c.want {
				t.Errorf("%v, want %v", err, c.want)
			}
			if c.want != nil && got.BaseOffset != -1 {
				t.Errorf("offset %d", got.BaseOffset)
			}
		})
	}
}

func TestProduceEveryVersion(t *testing.T) {
	addr, _ := start(t, newFake(), nil)
	p := dial(t, addr)

	id := p.createTopic("t", 1)
	for v := int16(3); v <= 13; v++ {
		resp := ask[*kmsg.ProduceResponse](p, produceRequest(v, "t", id, -1, makeBatch("a", "b")))
		got := resp.Topics[0].Partitions[0]
		if got.ErrorCode != 0 || got.BaseOffset != int64(v-3)*2 {
			t.Errorf("version %d: error %d, offset %d", v, got.ErrorCode, got.BaseOffset)
		}
	}

	resp := ask[*kmsg.ProduceResponse](p, produceRequest(13, "", [16]byte{1}, -1, makeBatch("a")))
	if code := resp.Topics[0].Partitions[0].ErrorCode; code != kerr.UnknownTopicID.Code {
		t.Errorf("unknown topic id: error %d", code)
	}
}

func TestAcksZero(t *testing.T) {
	addr, _ := start(t, newFake(), nil)
	p := dial(t, addr)

	p.createTopic("t", 1)
	p.send(produceRequest(9, "t", [16]byte{}, 0, makeBatch("a"))) // no answer to this one
	if got := p.produce("t", makeBatch("b")); got.BaseOffset != 1 {
		t.Errorf("offset %d, want 1: the unanswered one is before it", got.BaseOffset)
	}

	p.send(produceRequest(9, "missing", [16]byte{}, 0, makeBatch("a")))
	p.wantClosed()
}

func TestFetchEveryVersion(t *testing.T) {
	n := newFake()
	addr, _ := start(t, n, nil)
	p := dial(t, addr)

	id := p.createTopic("t", 1)
	want := append(makeBatch("a", "b"), makeBatch("c")...)
	p.produce("t", makeBatch("a", "b"))
	p.produce("t", makeBatch("c"))
	record.Stamp(want[len(makeBatch("a", "b")):], 2, 0)
	for v := int16(4); v <= 18; v++ {
		for _, offset := range []int64{0, 1} { // the batch that contains it comes whole
			resp := ask[*kmsg.FetchResponse](p, fetchRequest(v, "t", id, offset, time.Second))
			got := resp.Topics[0].Partitions[0]
			if got.ErrorCode != 0 || got.HighWatermark != 3 || got.LastStableOffset != 3 || resp.SessionID != 0 {
				t.Fatalf("version %d: %+v", v, got)
			}
			if !bytes.Equal(got.RecordBatches, want) {
				t.Fatalf("version %d, offset %d: %d bytes, want %d", v, offset, len(got.RecordBatches), len(want))
			}
		}
	}

	if n.counters.Out.Load() != 15*2*3 {
		t.Errorf("%d records counted", n.counters.Out.Load())
	}
}

func TestFetchErrors(t *testing.T) {
	addr, _ := start(t, newFake(), nil)
	p := dial(t, addr)

	id := p.createTopic("t", 1)
	code := func(req *kmsg.FetchRequest) int16 {
		return ask[*kmsg.FetchResponse](p, req).Topics[0].Partitions[0].ErrorCode
	}
	for name, c := range map[string]struct {
		req  *kmsg.FetchRequest
		want *kerr.Error
	}{
		"beyond the end": {fetchRequest(11, "t", id, 7, time.Minute), kerr.OffsetOutOfRange},
		"negative":       {fetchRequest(11, "t", id, -1, time.Minute), kerr.OffsetOutOfRange},
		"no topic":       {fetchRequest(11, "missing", id, 0, time.Minute), kerr.UnknownTopicOrPartition},
		"bad name":       {fetchRequest(11, "bad name", id, 0, time.Minute), kerr.UnknownTopicOrPartition},
		"no topic id":    {fetchRequest(13, "", [16]byte{7}, 0, time.Minute), kerr.UnknownTopicID},
	} {
		if got := code(c.req); got != c.want.Code {
			t.Errorf("%s: error %d, want %d", name, got, c.want.Code)
		}
	}

	epoch := fetchRequest(11, "t", id, 0, time.Minute)
	epoch.Topics[0].Partitions[0].CurrentLeaderEpoch = 9
	if got := code(epoch); got != kerr.UnknownLeaderEpoch.Code {
		t.Errorf("epoch 9: error %d", got)
	}
}

func TestFetchLongPoll(t *testing.T) {
	addr, _ := start(t, newFake(), nil)
	reader, writer := dial(t, addr), dial(t, addr)
	id := reader.createTopic("t", 1)

	began := time.Now()
	empty := ask[*kmsg.FetchResponse](reader, fetchRequest(12, "t", id, 0, 50*time.Millisecond))
	if got := empty.Topics[0].Partitions[0]; got.ErrorCode != 0 ||
		len(got.RecordBatches) != 0 || time.Since(began) < 50*time.Millisecond {
		t.Errorf("after %v: %+v", time.Since(began), got)
	}

	correlation := reader.send(fetchRequest(12, "t", id, 0, time.Minute))
	writer.produce("t", makeBatch("a"))
	resp := kmsg.NewPtrFetchResponse()
	resp.Version = 12
	reader.receive(correlation, resp)
	if got := resp.Topics[0].Partitions[0]; !bytes.Equal(got.RecordBatches, makeBatch("a")) {
		t.Errorf("woken with %d bytes", len(got.RecordBatches))
	}

	// The response waits until min_bytes are available.
	size := len(makeBatch("a"))
	more := fetchRequest(12, "t", id, 0, time.Minute)
	more.MinBytes = int32(3 * size)
	correlation = reader.send(more)
	writer.produce("t", makeBatch("b"))
	writer.produce("t", makeBatch("c"))
	reader.receive(correlation, resp)

	if got := resp.Topics[0].Partitions[0]; len(got.RecordBatches) < 3*size || got.HighWatermark != 3 {
		t.Errorf("%d bytes, high watermark %d", len(got.RecordBatches), got.HighWatermark)
	}
}

// A fetch of corrupt records at the end of the log waits without polling and returns
// the next append.
func TestFetchWaitsAfterCorruptRecords(t *testing.T) {
	n := newFake()
	addr, _ := start(t, n, nil)
	reader, writer := dial(t, addr), dial(t, addr)

	id := reader.createTopic("t", 1)
	writer.produce("t", makeBatch("a", "b"))
	log := n.logs[id][0]
	log.mu.Lock()
	log.lost = 2
	log.mu.Unlock()
	empty := ask[*kmsg.FetchResponse](reader, fetchRequest(12, "t", id, 0, 50*time.Millisecond))

	if got := empty.Topics[0].Partitions[0]; got.ErrorCode != 0 || len(got.RecordBatches) != 0 || got.HighWatermark != 2 {
		t.Errorf("got %+v, want ErrorCode 0 and len(RecordBatches) 0 and HighWatermark 2", got)
	}

	correlation := reader.send(fetchRequest(12, "t", id, 0, time.Minute))
	writer.produce("t", makeBatch("c"))
	resp := kmsg.NewPtrFetchResponse()
	resp.Version = 12
	reader.receive(correlation, resp)
	want := makeBatch("c")
	record.Stamp(want, 2, 0)

	if got := resp.Topics[0].Partitions[0]; !bytes.Equal(got.RecordBatches, want) {
		t.Errorf("%d bytes, error %d", len(got.RecordBatches), got.ErrorCode)
	}

	log.mu.Lock()
	defer log.mu.Unlock()
	if log.corruptReads != 2 {
		t.Errorf("%d reads of corrupt records, want one for each fetch", log.corruptReads)
	}
}

func TestFetchLimits(t *testing.T) {
	addr, _ := start(t, newFake(), nil)
	p := dial(t, addr)

	id := p.createTopic("t", 1)
	for i := range 10 {
		p.produce("t", makeBatch(fmt.Sprint(i)))
	}
	size := len(makeBatch("0"))
	for name, change := range map[string]func(*kmsg.FetchRequest){
		"max_bytes":           func(r *kmsg.FetchRequest) { r.MaxBytes = int32(3 * size) },
		"partition_max_bytes": func(r *kmsg.FetchRequest) { r.Topics[0].Partitions[0].PartitionMaxBytes = int32(3 * size) },
	} {
		req := fetchRequest(12, "t", id, 0, time.Minute)
		change(req)
		req.MinBytes = int32(5 * size) // cannot be reached: answered all the same
		if got := len(ask[*kmsg.FetchResponse](p, req).Topics[0].Partitions[0].RecordBatches); got != 3*size {
			t.Errorf("%s: %d bytes, want %d", name, got, 3*size)
		}
	}

	one := fetchRequest(12, "t", id, 0, time.Minute)
	one.MaxBytes = 1
	if got := len(ask[*kmsg.FetchResponse](p, one).Topics[0].Partitions[0].RecordBatches); got != size {
		t.Errorf("a batch above max_bytes: %d bytes, want %d", got, size)
	}
}

// With a max_bytes of 0, a fetch keeps its first batch while it waits for min_bytes.
func TestFetchWithoutRoomKeepsItsFirstBatch(t *testing.T) {
	addr, _ := start(t, newFake(), nil)
	reader, writer := dial(t, addr), dial(t, addr)

	id := reader.createTopic("t", 1)
	writer.produce("t", makeBatch("a"))
	req := fetchRequest(12, "t", id, 0, time.Minute)
	req.MaxBytes, req.MinBytes = 0, 1<<20
	correlation := reader.send(req)
	writer.produce("t", makeBatch("b"))
	resp := kmsg.NewPtrFetchResponse()
	resp.Version = 12
	reader.receive(correlation, resp)

	if got, want := resp.Topics[0].Partitions[0].RecordBatches, makeBatch("a"); !bytes.Equal(got, want) {
		t.Errorf("batches = %x, want %x", got, want)
	}
}

// Shutdown completes pending long polls.
func TestShutdownEndsLongPolls(t *testing.T) {
	n := newFake()
	addr, s := start(t, n, nil)
	p := dial(t, addr)

	id := p.createTopic("t", 1)
	correlation := p.send(fetchRequest(12, "t", id, 0, time.Minute))
	meta := kmsg.NewPtrMetadataRequest()
	other := dial(t, addr)
	ask[*kmsg.MetadataResponse](other, meta)
	<-n.watching
	if err := s.Shutdown(t.Context()); err != nil {
		t.Fatal(err)
	}
	resp := kmsg.NewPtrFetchResponse()
	resp.Version = 12
	p.receive(correlation, resp)

	p.wantClosed()
	other.wantClosed()
}

// Without a lease Produce blocks, and batches are then stored in the order sent.
func TestProduceWaitsForLease(t *testing.T) {
	n := newFake()
	addr, _ := start(t, n, nil)
	p := dial(t, addr)

	p.createTopic("t", 1)
	regained := make(chan struct{})
	n.loseLease(rpc.ErrNotLeader, regained)
	var sent []int32
	for _, v := range []string{"a", "b", "c"} {
		sent = append(sent, p.send(produceRequest(9, "t", [16]byte{}, -1, makeBatch(v))))
	}
	close(regained)
	for i, correlation := range sent {
		resp := kmsg.NewPtrProduceResponse()
		resp.Version = 9
		p.receive(correlation, resp)
		if got := resp.Topics[0].Partitions[0]; got.ErrorCode != 0 || got.BaseOffset != int64(i) {
			t.Errorf("%d: %+v", i, got)
		}
	}

	n.loseLease(rpc.ErrNotLeader, nil)
	for range 2 {
		if got := p.produce("t", makeBatch("d")); got.ErrorCode != kerr.NotLeaderForPartition.Code {
			t.Errorf("produce without a lease: got %+v, want NOT_LEADER_OR_FOLLOWER", got)
		}
	}
}

// On a node with a slow disk, each wait for the lease takes several syncs.
func TestProduceWaitsOnceForTheLeaseOfAllItsTopics(t *testing.T) {
	n := newFake()
	addr, _ := start(t, n, nil)
	p := dial(t, addr)
	leaseWaits := func() int {
		n.mu.Lock()
		defer n.mu.Unlock()
		return n.leaseWaits
	}

	const topicCount = 100
	var topics []kmsg.ProduceRequestTopic
	for i := range topicCount {
		name := fmt.Sprint("t", i)
		topics = append(topics, produceRequest(13, name, p.createTopic(name, 1), -1, makeBatch("a")).Topics...)
	}

	for _, version := range []int16{9, 13} { // by name and by ID
		req := &kmsg.ProduceRequest{Version: version, Acks: -1, Topics: topics}
		before := leaseWaits()
		for _, topic := range ask[*kmsg.ProduceResponse](p, req).Topics {
			if code := topic.Partitions[0].ErrorCode; code != 0 {
				t.Fatalf("version %d: got error code %d, want 0", version, code)
			}
		}
		if got := leaseWaits() - before; got != 1 {
			t.Errorf("version %d: got %d waits for the lease, want 1", version, got)
		}
	}
}

// A client holds back for the throttle time after the response (KIP-219), so it would wait twice.
func TestProduceReportsNoPastWaitAsThrottleTime(t *testing.T) {
	n := newFake()
	addr, _ := start(t, n, nil)
	p := dial(t, addr)
	p.createTopic("t", 1)
	regained := make(chan struct{})
	n.loseLease(rpc.ErrNotLeader, regained)
	time.AfterFunc(300*time.Millisecond, func() { close(regained) })

	resp := ask[*kmsg.ProduceResponse](p, produceRequest(9, "t", [16]byte{}, -1, makeBatch("a")))

	if code := resp.Topics[0].Partitions[0].ErrorCode; code != 0 || resp.ThrottleMillis != 0 {
		t.Errorf("got error code %d and a throttle time of %d ms, want 0 and 0", code, resp.ThrottleMillis)
	}
}

// After a batch with an unknown outcome, no later batch of the connection is stored
// and the connection is closed.
func TestUnknownOutcomeStopsLaterBatches(t *testing.T) {
	n := newFake()
	addr, _ := start(t, n, nil)
	p := dial(t, addr)

	id := p.createTopic("t", 2)
	n.unknown = true
	req := produceRequest(9, "t", id, -1, makeBatch("a"))
	next := kmsg.NewProduceRequestTopicPartition()
	next.Partition, next.Records = 1, makeBatch("b")
	req.Topics[0].Partitions = append(req.Topics[0].Partitions, next)
	got := ask[*kmsg.ProduceResponse](p, req).Topics[0].Partitions

	if got[0].ErrorCode != kerr.NotEnoughReplicasAfterAppend.Code || got[1].ErrorCode != kerr.NotLeaderForPartition.Code {
		t.Errorf("got %+v, want [0] ErrorCode NotEnoughReplicasAfterAppend and [1] ErrorCode NotLeaderForPartition", got)
	}
	p.wantClosed()

	for i, log := range n.logs[id] {
		if _, end := log.Bounds(); end != 0 {
			t.Errorf("partition %d has %d records", i, end)
		}
	}
}
