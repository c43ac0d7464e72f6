package fsm

import (
	"encoding/binary"
	"fmt"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/entry"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/kvstate"
	"github.com/trivium-mq/trivium/storage/log"
)

// Commands: the first byte of a command section's body. Their fields are in
// docs/internals/formats/entry.md.
const (
	cmdBarrier          = 1 // no effect; marks all earlier entries as applied
	cmdCreatePartitions = 2
	cmdDropTopic        = 3
	cmdSetRetention     = 4
	cmdCreateGroup      = 5
	cmdSetOwner         = 6
	cmdDropGroup        = 7
	cmdPut              = 8
	cmdFlush            = 9
	cmdCreateLimited    = 10
	cmdSetLimits        = 11
	cmdMark             = 12 // set a mark on a share group, optionally only if it is still empty
	cmdMerge            = 15
	cmdCompact          = 16 // one step of key compaction

	cmdUpdate      = 20 // change a session's packet IDs
	cmdQoS2        = 21 // change outbound QoS 2 deliveries
	cmdFence       = 22 // raise a session's epoch
	cmdPutIfStored = 23 // cmdPut, unless a QoS 2 batch of the entry was dropped
	cmdForget      = 24 // delete a session's QoS 2 state

	cmdCreateAt = 26 // create a group at given offsets
)

// BarrierCommand has no effect. Its result shows that all earlier entries are applied.
func BarrierCommand() []byte { return []byte{cmdBarrier} }

// FlushCommand starts a flush and a checkpoint at the end of its entry.
func FlushCommand() []byte { return []byte{cmdFlush} }

func appendRetention(dst []byte, r kernel.Retention) []byte {
	dst = entry.AppendBool(entry.AppendBool(dst, r.Delete), r.Evictable)
	dst = binary.AppendVarint(dst, int64(r.Age))
	dst = binary.AppendVarint(dst, r.Bytes)
	dst = binary.AppendVarint(dst, int64(r.Dedup))
	dst = entry.AppendBool(dst, r.LogAppendTime)
	c := &r.Compaction
	dst = entry.AppendBool(dst, c.Enabled)
	if c.Enabled {
		dst = binary.BigEndian.AppendUint64(dst, math.Float64bits(c.DirtyRatio))
		for _, n := range [...]int64{int64(c.MinLag), int64(c.MaxLag), int64(c.TombstoneAge), int64(c.FlushAge), c.FlushBytes} {
			dst = binary.AppendVarint(dst, n)
		}
	}
	return dst
}

func decodeRetention(d *entry.Decoder) kernel.Retention {
	duration := func() time.Duration { return time.Duration(d.Varint()) }
	r := kernel.Retention{Delete: d.Bool(), Evictable: d.Bool(), Age: duration(), Bytes: d.Varint(), Dedup: duration(), LogAppendTime: d.Bool()}
	if d.Bool() {
		r.Compaction = kernel.Compaction{
			Enabled: true, DirtyRatio: math.Float64frombits(d.Uint64()),
			MinLag: duration(), MaxLag: duration(), TombstoneAge: duration(), FlushAge: duration(), FlushBytes: d.Varint(),
		}
	}
	return r
}

// CreatePartitionsCommand creates a topic or adds partitions. Its result has their IDs.
func CreatePartitionsCommand(topic kernel.TopicID, specs []PartitionSpec, revision uint64) []byte {
	b := append([]byte{cmdCreatePartitions}, topic[:]...)
	b = binary.AppendUvarint(b, revision)
	b = binary.AppendUvarint(b, uint64(len(specs)))
	for _, s := range specs {
		b = binary.AppendUvarint(b, uint64(s.Index))
		b = entry.AppendBool(appendRetention(b, s.Retention), s.Ordered)
	}
	return b
}

func topicCommand(kind byte, topic kernel.TopicID, revision uint64) []byte {
	b := append([]byte{kind}, topic[:]...)
	return binary.AppendUvarint(b, revision)
}

// SetRetentionCommand sets a topic's retention, unless a later revision has.
func SetRetentionCommand(topic kernel.TopicID, r kernel.Retention, revision uint64) []byte {
	return appendRetention(topicCommand(cmdSetRetention, topic, revision), r)
}

// CreateGroupCommand creates a share group without limits. Its result has the ID.
func CreateGroupCommand(spec ShareGroupSpec, revision uint64) []byte {
	b := binary.AppendUvarint([]byte{cmdCreateGroup}, revision)
	return appendGroupSpec(b, spec)
}

func appendGroupSpec(b []byte, s ShareGroupSpec) []byte {
	b = append(b, s.Topic[:]...)
	b = append(b, byte(s.Address.Kind))
	b = entry.AppendString(b, s.Address.Tenant)
	b = entry.AppendString(b, s.Address.Group)
	b = entry.AppendString(b, s.Address.Topic)
	b = entry.AppendBool(b, s.Owner)
	return entry.AppendBool(b, s.FromStart)
}

func decodeGroupSpec(d *entry.Decoder) (s ShareGroupSpec) {
	s.Topic = d.TopicID()
	s.Address.Kind = kernel.TopicKind(d.Byte())
	s.Address.Tenant = d.String()
	s.Address.Group = d.String()
	s.Address.Topic = d.String()
	s.Owner, s.FromStart = d.Bool(), d.Bool()
	return s
}

// SetOwnerCommand sets ShareGroupSpec.Owner.
func SetOwnerCommand(id GroupID, owner bool) []byte {
	return entry.AppendBool(binary.AppendUvarint([]byte{cmdSetOwner}, uint64(id)), owner)
}

// DropGroupCommand deletes a share group.
func DropGroupCommand(id GroupID, revision uint64) []byte {
	return binary.AppendUvarint(binary.AppendUvarint([]byte{cmdDropGroup}, uint64(id)), revision)
}

// DropTopicCommand deletes a topic with its partitions and share groups.
func DropTopicCommand(id kernel.TopicID, revision uint64) []byte {
	return topicCommand(cmdDropTopic, id, revision)
}

// PutCommand writes KV state.
func PutCommand(entries []kernel.KV) []byte { return kvstate.AppendPuts([]byte{cmdPut}, entries) }

// CreateAtCommand encodes the creation of a group at per-partition offsets.
func CreateAtCommand(spec ShareGroupSpec, offsets map[int32]int64, revision uint64) []byte {
	b := binary.AppendUvarint([]byte{cmdCreateAt}, revision)
	b = entry.AppendBool(appendGroupSpec(b, spec), spec.Limits != nil)
	if spec.Limits != nil {
		b = appendLimits(b, spec.Limits)
	}
	b = binary.AppendUvarint(b, uint64(len(offsets)))
	for _, index := range slices.Sorted(maps.Keys(offsets)) {
		b = binary.AppendUvarint(binary.AppendUvarint(b, uint64(index)), uint64(offsets[index]))
	}
	return b
}

// PartitionEnd is a partition's end offset.
type PartitionEnd struct {
	Partition PartitionID
	Offset    int64
}

// MarkCommand sets flags on a share group, unless a partition has grown past its end.
func MarkCommand(id GroupID, mark Mark, ends []PartitionEnd) []byte {
	b := append(binary.AppendUvarint([]byte{cmdMark}, uint64(id)), byte(mark))
	b = binary.AppendUvarint(b, uint64(len(ends)))
	for _, e := range ends {
		b = binary.AppendUvarint(b, uint64(e.Partition))
		b = binary.AppendUvarint(b, uint64(e.Offset))
	}
	return b
}

// MergeCommand compacts up to snapshot.MaxMerge adjacent segments.
func MergeCommand(ids []uint64) []byte {
	b := binary.AppendUvarint([]byte{cmdMerge}, uint64(len(ids)))
	for _, id := range ids {
		b = binary.BigEndian.AppendUint64(b, id)
	}
	return b
}

// CompactCommand runs one step of key compaction.
func CompactCommand(step log.CompactionStep) []byte {
	b := binary.AppendUvarint([]byte{cmdCompact}, step.Partition)
	for _, n := range [...]int64{step.First, step.End, step.Limit, step.Now, step.Horizon} {
		b = binary.AppendVarint(b, n)
	}
	return b
}

// applyCommand applies one command. All commands are idempotent.
func (m *Machine) applyCommand(body []byte) error {
	d := &entry.Decoder{B: body}
	var res CommandResult
	switch kind := d.Byte(); kind {
	case cmdBarrier:
	case cmdCreatePartitions:
		res = m.createPartitions(d)
	case cmdDropTopic:
		id := d.TopicID()
		d.Uvarint()
		if d.Err == nil {
			m.dropTopic(id)
		}
	case cmdMark:
		res = m.mark(d)
	case cmdSetRetention:
		res = m.setRetention(d)
	case cmdCreateGroup:
		res = m.createGroup(d)
	case cmdSetOwner:
		res = m.setOwner(d)
	case cmdDropGroup:
		id := GroupID(d.Uvarint())
		d.Uvarint()
		if d.Err == nil {
			m.dropGroup(id)
		}
	case cmdCreateLimited:
		revision, spec := d.Uvarint(), decodeGroupSpec(d)
		spec.Limits = decodeLimits(d)
		res = m.makeGroup(d, spec, nil, revision)
	case cmdCreateAt:
		res = m.createAt(d)
	case cmdSetLimits:
		res = m.setLimits(d)
	case cmdFence, cmdUpdate, cmdForget:
		res = m.applySession(kind, d)
	case cmdQoS2:
		m.applyQoS2(d)
	case cmdPutIfStored:
		if _, dropped := slices.BinarySearch(m.dropped, d.Uvarint()); !dropped && d.Err == nil {
			m.writeKeyed(d.B)
		}
	case cmdPut:
		m.writeKeyed(d.B)
	case cmdCompact:
		m.compact(d)
	case cmdMerge:
		m.merge(d)
	case cmdFlush:
		m.flushDue = true
	default:
		d.Fail(fmt.Sprintf("command kind %d", kind))
	}
	if d.Err == nil {
		m.answer(res)
	}
	return d.Err
}
