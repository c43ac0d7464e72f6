package differential

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/klauspost/compress/gzip"
	"github.com/klauspost/compress/zstd"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

// Attributes of a record batch.
const (
	attrCodec         = 0x07
	attrTransactional = 0x10
	attrControl       = 0x20
)

// producer is the state of a Kafka producer. Without idempotence its ID and epoch are -1.
type producer struct {
	label     string
	id        int64
	epoch     int16
	sequences [kafkaPartitions + 1]int32

	transactionalID *string
	older           bool // it uses the versions before KIP-890
}

// version returns first, the first version of an API with KIP-890, or the one before.
func (p *producer) version(first int16) int16 {
	if p.older {
		return first - 1
	}
	return first
}

// records returns a few random records, some of which are tombstones.
func (r *kafkaRun) records() []kmsg.Record {
	list := make([]kmsg.Record, 1+r.rand.IntN(3))
	for i := range list {
		list[i].Key = fmt.Append(nil, "k", r.rand.IntN(6))
		list[i].TimestampDelta64 = r.rand.Int64N(1000)
		if !r.rarely() {
			list[i].Value = fmt.Append(nil, "v", r.rand.IntN(1000))
		}
	}
	return list
}

func (r *kafkaRun) encodeBatch(p *producer, sequence int32, records []kmsg.Record) []byte {
	b := kmsg.RecordBatch{
		PartitionLeaderEpoch: -1,
		Magic:                2,
		LastOffsetDelta:      int32(len(records) - 1),
		FirstTimestamp:       r.start,
		ProducerID:           p.id,
		ProducerEpoch:        p.epoch,
		FirstSequence:        sequence,
		NumRecords:           int32(len(records)),
	}
	if p.transactionalID != nil {
		b.Attributes = attrTransactional
	}
	for i, record := range records {
		record.OffsetDelta = int32(i)
		record.Length = int32(len(record.AppendTo(nil)) - 1)
		b.Records = record.AppendTo(b.Records)
		b.MaxTimestamp = max(b.MaxTimestamp, r.start+record.TimestampDelta64)
	}
	return withChecksum(&b)
}

// withChecksum encodes a batch with its true length and checksum.
func withChecksum(b *kmsg.RecordBatch) []byte {
	raw := b.AppendTo(nil)
	binary.BigEndian.PutUint32(raw[8:], uint32(len(raw)-12))
	binary.BigEndian.PutUint32(raw[17:], crc32.Checksum(raw[21:], crc32.MakeTable(crc32.Castagnoli)))
	return raw
}

// sendBatch returns the error and offset of a Produce request.
func (r *kafkaRun) sendBatch(p *producer, partition int32, batch []byte) (code string, offset int64) {
	code = r.retry(func() int16 {
		got := r.request(&kmsg.ProduceRequest{
			Version:       p.version(12),
			TransactionID: p.transactionalID,
			Acks:          -1,
			TimeoutMillis: 30_000,
			Topics: []kmsg.ProduceRequestTopic{{
				Topic:      r.name,
				Partitions: []kmsg.ProduceRequestTopicPartition{{Partition: partition, Records: batch}},
			}},
		}).(*kmsg.ProduceResponse).Topics[0].Partitions[0]
		offset = got.BaseOffset
		return got.ErrorCode
	})
	return code, offset
}

// produce writes random records with the producer's next sequence number plus skip.
func (r *kafkaRun) produce(p *producer, partition, skip int32) (batch []byte) {
	records := r.records()
	sequence := int32(-1)
	if p.id >= 0 {
		sequence = p.sequences[partition] + skip
	}
	batch = r.encodeBatch(p, sequence, records)
	code, offset := r.sendBatch(p, partition, batch)
	r.note("produce %s partition=%d sequence=%d records=%d -> %s %d", p.label, partition, sequence, len(records), code, offset)
	if code == noError {
		p.sequences[partition] = sequence + int32(len(records))
		r.ends[partition] = max(r.ends[partition], offset+int64(len(records)))
	}
	return batch
}

func plainProducer() *producer { return &producer{label: "plain", id: -1, epoch: -1} }

func (r *kafkaRun) producePlain() { r.produce(plainProducer(), r.anyPartition(), 0) }

// fetched is a record as a consumer sees it.
type fetched struct {
	offset int64
	key    string
	text   string
}

// read fetches from an offset to the end, and drops what a consumer of that isolation level would.
func (r *kafkaRun) read(partition int32, offset int64, isolation int8) (first kmsg.FetchResponseTopicPartition, list []fetched) {
	for round := 0; ; round++ {
		part := kmsg.NewFetchRequestTopicPartition()
		part.Partition = partition
		part.FetchOffset = offset
		part.PartitionMaxBytes = 1 << 20
		got := r.request(&kmsg.FetchRequest{
			Version:        12,
			ReplicaID:      -1,
			ReplicaState:   kmsg.NewFetchRequestReplicaState(),
			MaxBytes:       1 << 20,
			IsolationLevel: isolation,
			SessionEpoch:   -1,
			Topics:         []kmsg.FetchRequestTopic{{Topic: r.name, Partitions: []kmsg.FetchRequestTopicPartition{part}}},
		}).(*kmsg.FetchResponse).Topics[0].Partitions[0]
		if round == 0 {
			first = got
		}
		from := offset
		for raw := got.RecordBatches; len(raw) > 0; {
			var b kmsg.RecordBatch
			harness.Must(r.t, b.ReadFrom(raw))
			raw = raw[12+b.Length:]
			offset = b.FirstOffset + int64(b.LastOffsetDelta) + 1
			aborted := slices.IndexFunc(got.AbortedTransactions, func(a kmsg.FetchResponseTopicPartitionAbortedTransaction) bool {
				return a.ProducerID == b.ProducerID && a.FirstOffset <= b.FirstOffset
			})
			if aborted < 0 {
				list = append(list, r.decodeRecords(&b, from)...)
			} else if b.Attributes&attrControl != 0 {
				got.AbortedTransactions = slices.Delete(got.AbortedTransactions, aborted, aborted+1)
			}
		}
		if offset == from {
			return first, list
		}
	}
}

func (r *kafkaRun) decodeRecords(b *kmsg.RecordBatch, from int64) (list []fetched) {
	for raw := r.decompress(b); len(raw) > 0 && b.Attributes&attrControl == 0; {
		var record kmsg.Record
		harness.Must(r.t, record.ReadFrom(raw))
		size, n := binary.Varint(raw)
		raw = raw[n+int(size):]
		if offset := b.FirstOffset + int64(record.OffsetDelta); offset >= from {
			text := fmt.Sprintf("%d:%s=%s@%d", offset, record.Key, record.Value, b.FirstTimestamp+record.TimestampDelta64-r.start)
			list = append(list, fetched{offset, string(record.Key), text})
		}
	}
	return list
}

// decompress reads what Kafka stores, which includes gzip with padding and zstd with large windows.
func (r *kafkaRun) decompress(b *kmsg.RecordBatch) (records []byte) {
	var err error
	switch codec := kgo.CompressionCodecType(b.Attributes & attrCodec); codec {
	case kgo.CodecGzip:
		reader, headerErr := gzip.NewReader(bytes.NewReader(b.Records))
		harness.Must(r.t, headerErr)
		records, _ = io.ReadAll(reader) // it fails at padding; missing records make the traces differ
	case kgo.CodecZstd:
		records, err = zstd.DecodeTo(nil, b.Records)
	default:
		records, err = kgo.DefaultDecompressor().Decompress(b.Records, codec)
	}
	harness.Must(r.t, err)
	return records
}

func joinFetched(list []fetched) string {
	var b strings.Builder
	for _, f := range list {
		b.WriteString(" " + f.text)
	}
	return b.String()
}

// someOffset returns an offset in or just beyond a partition.
func (r *kafkaRun) someOffset(partition int32) int64 {
	return r.rand.Int64N(r.ends[partition%kafkaPartitions] + 3)
}

func (r *kafkaRun) fetch() {
	partition := r.anyPartition()
	offset := r.someOffset(partition)
	isolation := oneOf[int8](r, 0, 1)
	got, list := r.read(partition, offset, isolation)
	result := codeName(got.ErrorCode)
	if got.ErrorCode == 0 {
		result = fmt.Sprintf("start=%d stable=%d end=%d%s",
			got.LogStartOffset, got.LastStableOffset, got.HighWatermark, joinFetched(list))
	}
	r.note("fetch partition=%d offset=%d isolation=%d -> %s", partition, offset, isolation, result)
}

func (r *kafkaRun) queryOffset(partition int32, timestamp int64, isolation int8) kmsg.ListOffsetsResponseTopicPartition {
	return r.request(&kmsg.ListOffsetsRequest{
		Version:        8,
		ReplicaID:      -1,
		IsolationLevel: isolation,
		Topics: []kmsg.ListOffsetsRequestTopic{{
			Topic: r.name,
			Partitions: []kmsg.ListOffsetsRequestTopicPartition{{
				Partition:          partition,
				CurrentLeaderEpoch: -1,
				Timestamp:          timestamp,
			}},
		}},
	}).(*kmsg.ListOffsetsResponse).Topics[0].Partitions[0]
}

// listOffsets asks for one of the given special timestamps, or for a time after r.start.
func (r *kafkaRun) listOffsets(choices ...int64) {
	partition := r.anyPartition()
	isolation := oneOf[int8](r, 0, 1)
	which := oneOf(r, choices...)
	timestamp := which
	if which >= 0 {
		timestamp += r.start
	}
	got := r.queryOffset(partition, timestamp, isolation)
	r.note("list offsets partition=%d time=%d isolation=%d -> %s %d@%d",
		partition, which, isolation, codeName(got.ErrorCode), got.Offset, max(got.Timestamp-r.start, -1))
}

func (r *kafkaRun) deleteRecords(partition int32, offset int64) {
	got := r.request(&kmsg.DeleteRecordsRequest{
		Version:       2,
		TimeoutMillis: 30_000,
		Topics: []kmsg.DeleteRecordsRequestTopic{{
			Topic:      r.name,
			Partitions: []kmsg.DeleteRecordsRequestTopicPartition{{Partition: partition, Offset: offset}},
		}},
	}).(*kmsg.DeleteRecordsResponse).Topics[0].Partitions[0]
	r.note("delete records partition=%d offset=%d -> %s %d", partition, offset, codeName(got.ErrorCode), got.LowWatermark)
}

// logSequence writes with and without idempotence, and reads.
func (r *kafkaRun) logSequence() {
	r.createOwnTopic()
	p := &producer{label: "idempotent"}
	r.initProducer(p, false)
	var sent [][]byte // to partition 0
	deleting := r.rand.IntN(2) == 0
	r.steps(
		r.producePlain, r.fetch, r.fetch,
		func() { r.produce(p, 1, oneOf[int32](r, 0, 0, 0, 2)) },
		func() { sent = append(sent, r.produce(p, 0, 0)) },
		func() {
			if len(sent) > 0 {
				i := r.rand.IntN(len(sent))
				code, offset := r.sendBatch(p, 0, sent[i])
				r.note("repeat batch %d of %d -> %s %d", i, len(sent), code, offset)
			}
		},
		func() {
			if r.rarely() {
				p.epoch++
				clear(p.sequences[:])
				r.note("next epoch")
			}
		},
		func() {
			batch := r.encodeBatch(plainProducer(), -1, r.records())
			batch[len(batch)-2] ^= 1
			code, _ := r.sendBatch(plainProducer(), 0, batch)
			r.note("produce with a wrong checksum -> %s", code)
		},
		func() {
			if deleting {
				partition := r.anyPartition()
				r.deleteRecords(partition, r.someOffset(partition)-2+int64(partition/kafkaPartitions)) // not two faults
				r.listOffsets(-1, -2, -4)
			} else {
				r.listOffsets(-1, -2, -3, r.rand.Int64N(1100), r.rand.Int64N(1100))
			}
		},
	)
}

// compactionSequence writes to a compacted topic, and compares what compaction leaves.
func (r *kafkaRun) compactionSequence() {
	r.createOwnTopic("cleanup.policy=compact", "segment.ms=100", "max.compaction.lag.ms=100", "min.cleanable.dirty.ratio=0")
	p := r.newTransactional("writer")
	for range kafkaSteps / 2 {
		oneOf(r,
			func() { r.produce(plainProducer(), 0, 0) },
			func() { r.produceInTransaction(p, 0) },
			func() { r.endTransaction(p, r.rand.IntN(2) == 0) },
		)()
	}
	r.produceInTransaction(p, 0)
	r.endTransaction(p, true)
	code, _ := r.sendBatch(plainProducer(), 0, r.encodeBatch(plainProducer(), -1, make([]kmsg.Record, 1)))
	r.note("produce without a key -> %s", code)
	r.deleteRecords(0, 1)

	var left []fetched
	r.await("each key has one record", func() bool {
		// Neither broker compacts its newest records.
		filler := []kmsg.Record{{Key: []byte("filler"), TimestampDelta64: time.Now().UnixMilli() - r.start}}
		r.sendBatch(plainProducer(), 0, r.encodeBatch(plainProducer(), -1, filler))
		time.Sleep(500 * time.Millisecond)
		_, left = r.read(0, 0, 0)
		left = slices.DeleteFunc(left, func(f fetched) bool { return f.key == "filler" })
		_, committed := r.read(0, 0, 1)
		keys := make(map[string]bool)
		for _, f := range committed {
			keys[f.key] = true
		}
		delete(keys, "filler")
		return len(left) == len(keys)
	})
	r.note("after compaction ->%s", joinFetched(left))
}
