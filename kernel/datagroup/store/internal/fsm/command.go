package fsm

import (
	"fmt"
	"maps"
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/entry"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/kvstate"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/storepb"
	"github.com/trivium-mq/trivium/storage/log"
)

// These are the kinds of commands. The kind is the first byte of a command section's body. The rest is a message of
// package storepb, except for the frequent commands: puts, cmdUpdate and cmdQoS2. See docs/internals/formats/entry.md.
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
	cmdSetLimits        = 11
	cmdMark             = 12 // set a share group's flags, last consumer or holders
	cmdCancelMerge      = 14 // cancel a merge or a compaction step, and flush
	cmdMerge            = 15
	cmdCompact          = 16 // one step of compaction by key or by offset

	cmdSplit         = 17 // divide the state between this group and a new one
	cmdWithdrawSplit = 18 // refuse a split from now on
	cmdUpdate        = 20 // change a session's packet IDs
	cmdQoS2          = 21 // change outbound QoS 2 deliveries
	cmdFence         = 22 // raise a session's epoch
	cmdPutIfStored   = 23 // cmdPut, unless a QoS 2 batch of the entry was dropped
	cmdForget        = 24 // delete a session's QoS 2 state

	cmdWriteMarkers = 30 // end a transaction
	cmdForwarded    = 31 // release the records that were kept for MQTT subscribers

	cmdForgetProducers = 35 // remove idle producers

	cmdCopy = 40 // append batches at the offsets that they have at another broker

	cmdAddRemote    = 50 // a segment is in the object store
	cmdForgetRemote = 51 // the objects of dead segments may be deleted
)

// BarrierCommand has no effect. Its result shows that all earlier entries are applied.
func BarrierCommand() []byte { return []byte{cmdBarrier} }

// FlushCommand starts a flush and a checkpoint at the end of its entry.
func FlushCommand() []byte { return []byte{cmdFlush} }

// CreatePartitionsCommand creates a topic or adds partitions. Its result has their IDs.
func CreatePartitionsCommand(topic kernel.TopicID, specs []PartitionSpec, revision uint64) []byte {
	c := &storepb.CreatePartitions{TopicId: topic[:], Revision: revision}
	for _, s := range specs {
		c.Partitions = append(c.Partitions, setPartitionSpec(new(storepb.PartitionSpec), s))
	}
	return encodeCommand(cmdCreatePartitions, c)
}

// SetRetentionCommand sets a topic's retention, unless a later revision has already set it.
func SetRetentionCommand(topic kernel.TopicID, r kernel.Retention, revision uint64) []byte {
	return encodeCommand(cmdSetRetention, &storepb.SetRetention{
		TopicId:   topic[:],
		Revision:  revision,
		Retention: new(storepb.Retention).Set(r),
	})
}

// CreateShareGroupCommand creates a share group. Its result has the ID.
func CreateShareGroupCommand(spec ShareGroupSpec, revision uint64) []byte {
	return CreateAtCommand(spec, nil, revision)
}

// SetOwnerCommand sets ShareGroupSpec.Owner.
func SetOwnerCommand(id ShareGroupID, owner bool) []byte {
	return encodeCommand(cmdSetOwner, &storepb.SetOwner{ShareGroup: uint64(id), Owner: owner})
}

// DropShareGroupCommand deletes a share group.
func DropShareGroupCommand(id ShareGroupID, revision uint64) []byte {
	return encodeCommand(cmdDropGroup, &storepb.DropShareGroup{ShareGroup: uint64(id), Revision: revision})
}

// DropTopicCommand deletes a topic with its partitions and share groups.
func DropTopicCommand(id kernel.TopicID, revision uint64) []byte {
	return encodeCommand(cmdDropTopic, &storepb.DropTopic{TopicId: id[:], Revision: revision})
}

// PutCommand writes KV state.
func PutCommand(entries []kernel.KV) []byte { return kvstate.AppendPuts([]byte{cmdPut}, entries) }

// CreateAtCommand creates a share group that starts at the given offsets, which are keyed by partition index. In the
// other partitions it starts as spec says.
func CreateAtCommand(spec ShareGroupSpec, offsets map[int32]int64, revision uint64) []byte {
	c := &storepb.CreateShareGroup{
		TopicId:  spec.Topic[:],
		Revision: revision,
		Spec:     setShareGroupSpec(new(storepb.ShareGroupSpec), spec),
	}
	for _, index := range slices.Sorted(maps.Keys(offsets)) {
		c.Starts = append(c.Starts, &storepb.CreateShareGroup_Start{
			PartitionIndex: uint32(index),
			Offset:         uint64(offsets[index]),
		})
	}
	return encodeCommand(cmdCreateGroup, c)
}

// PartitionEnd is a partition's end offset.
type PartitionEnd struct {
	Partition PartitionID
	Offset    int64
}

// MarkCommand sets flags on a share group, unless the partitions have together grown by more than maxGrowth offsets past
// those in ends. A maxGrowth above 0 needs cluster version 3.
func MarkCommand(id ShareGroupID, mark Mark, ends []PartitionEnd, maxGrowth int64) []byte {
	c := &storepb.Mark{ShareGroup: uint64(id), Marks: uint32(mark), MaxGrowth: uint64(maxGrowth)}
	for _, e := range ends {
		c.Ends = append(c.Ends, &storepb.Mark_End{Partition: uint64(e.Partition), Offset: uint64(e.Offset)})
	}
	return encodeCommand(cmdMark, c)
}

// HoldersCommand replaces a share group's Holders.
func HoldersCommand(id ShareGroupID, holders []kernel.ProcessID) []byte {
	return encodeCommand(cmdMark, &storepb.Mark{
		ShareGroup: uint64(id),
		Holders:    &storepb.Mark_Holders{Processes: convertIDs[uint32](holders)},
	})
}

// convertIDs converts process IDs to or from their stored form.
func convertIDs[To, From ~uint32](ids []From) (converted []To) {
	for _, id := range ids {
		converted = append(converted, To(id))
	}
	return converted
}

// LastConsumerCommand replaces a share group's LastConsumer. consumer must not be 0.
func LastConsumerCommand(id ShareGroupID, consumer uint64) []byte {
	return encodeCommand(cmdMark, &storepb.Mark{ShareGroup: uint64(id), LastConsumer: consumer})
}

// MergeCommand compacts up to snapshot.MaxMerge adjacent segments, or rewrites one segment without the unreadable
// records in losses.
func MergeCommand(ids []uint64, losses ...log.Loss) []byte {
	c := &storepb.Merge{Segments: ids}
	for _, loss := range losses {
		encoded := &storepb.Merge_Loss{Partition: loss.Partition, Ranges: fromRanges(loss.Ranges)}
		for _, page := range loss.Pages {
			encoded.Pages = append(encoded.Pages, uint32(page))
		}
		c.Losses = append(c.Losses, encoded)
	}
	return encodeCommand(cmdMerge, c)
}

// DropSegmentCommand gives up a segment with all its records.
func DropSegmentCommand(id uint64) []byte {
	return encodeCommand(cmdMerge, &storepb.Merge{Segments: []uint64{id}, OmitAll: true})
}

// CancelMergeCommand cancels the merge or compaction step at a log index, which every voter has abandoned.
func CancelMergeCommand(index uint64) []byte {
	return encodeCommand(cmdCancelMerge, &storepb.CancelMerge{Index: index})
}

// fromRanges is the inverse of toRanges.
func fromRanges(ranges []log.OffsetRange) (distances []uint64) {
	var last int64
	for _, r := range ranges {
		distances = append(distances, uint64(r.First-last), uint64(r.Last-r.First))
		last = r.Last
	}
	return distances
}

// CompactCommand runs one step of compaction by key or by offset.
func CompactCommand(step log.CompactionStep) []byte {
	return encodeCommand(cmdCompact, &storepb.Compact{
		Partition: step.Partition,
		First:     step.First,
		End:       step.End,
		Limit:     step.Limit,
		Now:       step.Now,
		Horizon:   step.Horizon,
		ByOffset:  step.ByOffset,
		Live:      fromRanges(step.Live),
		Retention: step.Retention,
	})
}

// applyCommand applies one command. All commands are idempotent.
func (m *Machine) applyCommand(body []byte) error {
	d := entry.NewDecoder(body)
	var res CommandResult
	switch kind := d.Byte(); kind {
	case cmdBarrier:
	case cmdCreatePartitions:
		res = m.createPartitions(d)
	case cmdDropTopic:
		var c storepb.DropTopic
		decodeCommand(d, &c)
		id := toTopicID(d, c.TopicId)
		if d.Err() == nil {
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
		var c storepb.DropShareGroup
		decodeCommand(d, &c)
		if d.Err() == nil {
			m.dropGroup(ShareGroupID(c.ShareGroup))
		}
	case cmdSetLimits:
		res = m.setLimits(d)
	case cmdFence:
		res = m.fenceSession(d)
	case cmdForget:
		m.forgetSession(d)
	case cmdUpdate:
		res = m.updateSession(d)
	case cmdQoS2:
		m.applyQoS2(d)
	case cmdPutIfStored:
		// An entry's earlier batch may have been dropped as a duplicate or as fenced. The writes that belong
		// to that batch are then dropped too.
		if _, dropped := slices.BinarySearch(m.dropped, d.Uint()); !dropped && d.Err() == nil {
			m.writeKV(d.B)
		}
	case cmdPut:
		m.writeKV(d.B)
	case cmdWriteMarkers:
		m.writeMarkers(d)
	case cmdForwarded:
		m.forwarded(d)
	case cmdForgetProducers:
		m.forgetProducers(d)
	case cmdCopy:
		m.applyCopy(d)
	case cmdCompact:
		m.compact(d)
	case cmdMerge:
		m.merge(d)
	case cmdCancelMerge:
		m.cancelMerge(d)
	case cmdSplit:
		res = m.requestSplit(d)
	case cmdWithdrawSplit:
		res = m.withdrawSplit(d)
	case cmdAddRemote:
		m.addRemote(d)
	case cmdForgetRemote:
		m.forgetRemote(d)
	case cmdFlush:
		m.flushDue = true
	default:
		d.Fail(fmt.Sprintf("unknown command %d, probably from a later release", kind))
	}

	if d.Err() == nil {
		m.answer(res)
	}
	return d.Err()
}
