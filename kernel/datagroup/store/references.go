package store

import (
	"context"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/storage/log"
)

// A leader may deliver to a consumer on another node by naming the records, which that node then reads from its own replica.
// This file has what both of them need of a durable replica; see datagroup.Replica.

// AnnounceCommit makes a leader tell its followers now what is committed, unless it has just done so, and returns that log
// index. It does not block.
func (rep *Replica) AnnounceCommit() uint64 {
	index := rep.CommitIndex()
	if rg := rep.Raft(); rg != nil && rep.announced.Swap(index) != index {
		rg.AnnounceCommit()
	}
	return index
}

// CommitIndex returns the index up to which this replica has synced the log, and knows that it is committed.
func (rep *Replica) CommitIndex() uint64 {
	if rg := rep.Raft(); rg != nil {
		return rg.CommitIndex()
	}
	return 0
}

// CommitTime returns how long this leader's latest entries have taken on average, from their proposal until they were applied.
func (rep *Replica) CommitTime() time.Duration { return time.Duration(rep.prop.meanCommit.Load()) }

// AwaitRecords waits until this replica has appended some records of a topic. It fails if ctx ends first, or if the replica
// lacks one of their partitions.
func (rep *Replica) AwaitRecords(ctx context.Context, topic kernel.TopicID, records []kernel.RecordID) error {
	for i, id := range records {
		if next := i + 1; next < len(records) && records[next].Partition == id.Partition && records[next].Offset >= id.Offset {
			continue
		}

		p, err := rep.PartitionOf(topic, id.Partition)
		if err != nil {
			return err
		}
		if err := p.awaitOffset(ctx, id.Offset); err != nil {
			return err
		}
	}
	return nil
}

// awaitOffset waits until the partition's end exceeds an offset.
func (p *Partition) awaitOffset(ctx context.Context, offset int64) error {
	records := p.p.Log
	for records.End() <= offset {
		if records.Dropped() {
			return p.translate(log.ErrDropped)
		}
		if err := ctx.Err(); err != nil {
			return err
		}

		changed := make(chan struct{}, 1)
		records.Watch(offset, changed)
		select {
		case <-changed:
		case <-ctx.Done():
		}
		records.Unwatch(changed)
	}
	return nil
}

// ReadRecords sets views[i] to the record of a topic that records[i] names. The bytes of the views never change. It fails if
// this replica no longer has one of the records, or would have to fetch it from a peer or from the object store.
func (rep *Replica) ReadRecords(topic kernel.TopicID, records []kernel.RecordID, views []kernel.View) error {
	var pinned PinnedBatches
	for len(records) > 0 {
		n := 1
		for n < len(records) && records[n].Partition == records[0].Partition {
			n++
		}

		p, err := rep.PartitionOf(topic, records[0].Partition)
		if err != nil {
			return err
		}
		if err := p.readRecords(records[:n], views[:n], &pinned); err != nil {
			return err
		}
		records, views = records[n:], views[n:]
	}
	return nil
}

func (p *Partition) readRecords(records []kernel.RecordID, views []kernel.View, pinned *PinnedBatches) error {
	cursor := p.Cursor(records[0].Offset)
	defer cursor.Release()

	remoteEnd := p.RemoteEnd()
	for i, id := range records {
		if id.Offset < remoteEnd { // the leader has downloaded it already, and a second download would cost more than the link
			return kernel.NewError(kernel.CodeUnavailable, "offset %d may be only in the object store", id.Offset)
		}

		entered := cursor.EnteredBytes()
		cursor.SeekTo(id.Offset)
		v, err := cursor.Next()
		if err != nil {
			return err
		}
		if v == nil || v.Offset != id.Offset {
			return kernel.NewError(kernel.CodeOutOfRange, "the replica has no record at offset %d", id.Offset)
		}
		views[i] = *pinned.Keep(v, cursor.Cursor, entered)
	}
	return nil
}
