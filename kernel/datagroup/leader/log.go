package leader

import (
	"context"
	"math"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup"
	"github.com/trivium-mq/trivium/kernel/datagroup/datagrouppb"
	"github.com/trivium-mq/trivium/kernel/datagroup/store"
)

// partitionLog is a partition that the leader reads for a client.
type partitionLog struct {
	*store.Partition
	topic *kernel.Topic
}

// openPartition opens a partition that existed at a catalog revision.
func (l *Leader) openPartition(ctx context.Context, id datagroup.Partition, revision uint64) (*partitionLog, error) {
	if err := l.Sync(ctx, id.Topic, revision); err != nil {
		return nil, err
	}

	topic, ok := l.host.cfg.View.State().TopicByID(id.Topic)
	if !ok {
		return nil, kernel.Errorf(kernel.CodeNotFound, "topic", id.Topic.String(), "no such topic")
	}
	if err := l.checkMoved(id); err != nil {
		return nil, err
	}

	p, err := l.store.PartitionOf(id.Topic, id.Index)
	if err != nil {
		return nil, kernel.Errorf(kernel.CodeNotFound, "topic", topic.Name, "partition %d does not exist", id.Index)
	}
	return &partitionLog{p, topic}, nil
}

// OpenLog implements datagroup.LogSource.
func (l *Leader) OpenLog(ctx context.Context, id datagroup.Partition, revision uint64) (datagroup.Log, int32, error) {
	p, err := l.openPartition(ctx, id, revision)
	if err != nil {
		return nil, 0, err
	}
	return p, int32(l.term), nil
}

// resolve returns the offset of a point and its record's timestamp, or -1 for each that does not
// exist. See datagroup.LogQuery.
func (p *partitionLog) resolve(q *datagrouppb.OffsetsRequest_Query) (offset, timestamp int64, err error) {
	start, end := p.Bounds()
	if q.Complete {
		start = p.CompleteStart()
	}
	if q.Committed {
		end, _ = p.Stable()
	}

	switch datagroup.LogPoint(q.Point) {
	case datagroup.LogStart:
		return start, -1, nil
	case datagroup.LogEnd:
		return end, -1, nil
	case datagroup.LogPeriodEnd:
		offset, err = p.PeriodEnd(q.Time, end)
		return offset, -1, err
	case datagroup.LogTime:
		offset, timestamp, err = p.TimeOffsetFrom(start, q.Time)
	case datagroup.LogNewest:
		offset, timestamp, err = newest(p.Partition, start)
	default:
		err = kernel.Errorf(kernel.CodeInvalid, "topic", p.topic.Name, "unknown offset query")
	}
	if err != nil || timestamp < 0 || (q.Committed && offset >= end) {
		return -1, -1, err
	}
	return offset, timestamp, nil
}

// newest finds the first record with the highest timestamp from start on, by binary search over time.
func newest(p *store.Partition, start int64) (offset, timestamp int64, err error) {
	offset, timestamp, err = p.TimeOffsetFrom(start, 0)
	if err != nil || timestamp < 0 {
		return -1, -1, err
	}

	for top := int64(math.MaxInt64); timestamp < top; {
		ts := top - (top-timestamp)/2
		switch o, t, err := p.TimeOffsetFrom(start, ts); {
		case err != nil:
			return -1, -1, err
		case t >= ts:
			offset, timestamp = o, t
		default:
			top = ts - 1
		}
	}
	return offset, timestamp, nil
}

// ReadReplica serves a lagging fetch from this node's replicas; see datagroup.ReadReplicas. Committed data is immutable,
// so a follower may serve it.
func ReadReplica(ctx context.Context, r *datagroup.LogRead, replica func(group uint32) (*store.Replica, bool)) bool {
	return datagroup.ReadReplicas(ctx, r, func(loc kernel.Location) datagroup.LogSource {
		if store, ok := replica(loc.Group); ok {
			return replicaSource{store}
		}
		return nil
	})
}

// ReplicaSource returns the partitions of a replica, whether or not it leads.
func ReplicaSource(replica *store.Replica) datagroup.LogSource { return replicaSource{replica} }

type replicaSource struct{ store *store.Replica }

// OpenLog implements datagroup.LogSource.
func (s replicaSource) OpenLog(_ context.Context, id datagroup.Partition, _ uint64) (datagroup.Log, int32, error) {
	p, err := s.store.PartitionOf(id.Topic, id.Index)
	if err != nil {
		return nil, 0, err
	}
	return p, int32(s.store.Raft().Term()), nil
}
