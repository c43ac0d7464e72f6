package broker

import (
	"context"
	"iter"
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/datagroup"
	"github.com/trivium-mq/trivium/kernel/datagroup/leader"
)

// locateLog returns the location of a partition, if the user may perform an operation on its topic.
func (c *Conn) locateLog(op kernel.Operation, id kernel.TopicID, partition int32) (kernel.Location, error) {
	t, err := c.FindTopicByID(id)
	if err != nil {
		return kernel.Location{}, err
	}
	if err := c.AllowOperation(op, topology.KindTopic, t.Name); err != nil {
		return kernel.Location{}, err
	}
	if partition < 0 || partition >= t.Partitions {
		return kernel.Location{}, kernel.Errorf(kernel.CodeNotFound, "topic", t.Name, "partition %d does not exist", partition)
	}
	return t.LocationOf(partition), nil
}

// ReadLogs is datagroup.Client.Fetch with permission checks. It sets the Location of each part, and r.Revision,
// r.Followers and r.Allow. Records far behind the end come from this node's replicas if another node leads.
func (c *Conn) ReadLogs(ctx context.Context, r *datagroup.LogRead) {
	r.Allow = func(p *datagroup.LogPart) error {
		loc, err := c.locateLog(kernel.OpRead, p.Topic, p.Index)
		if err == nil && p.FromFollower && (loc != p.Location || !c.b.FollowerServes(loc.Group)) {
			return datagroup.ErrUseLeader
		}
		return err
	}
	r.Followers = c.b.follower

	remote := false
	for i := range r.Parts {
		p := &r.Parts[i]
		p.Location, p.Err = c.locateLog(kernel.OpRead, p.Topic, p.Index)
		_, leads := c.b.Host.Leader(p.Location)
		remote = remote || (!leads && !p.FromFollower)
	}

	// The error is ignored so that a fetch works while the catalog has no leader. The next fetch tries again.
	_ = c.markFetched(func(yield func(kernel.TopicID) bool) {
		for i := range r.Parts {
			if p := &r.Parts[i]; p.Err == nil && !yield(p.Topic) {
				return
			}
		}
	})

	r.Revision = c.b.View.State().Revision()
	if !remote || !leader.ReadReplica(ctx, r, c.b.Node.Replica) {
		c.b.Groups.Fetch(ctx, r)
	}
}

// markFetched sets kernel.Topic.Fetched on those of the topics that need it. Usually none does, and the catalog is not
// changed.
func (c *Conn) markFetched(topics iter.Seq[kernel.TopicID]) error {
	var unmarked []kernel.TopicID
	for id := range topics {
		if t, ok := c.TopicByID(id); ok && topology.NeedsFetchMark(t) {
			unmarked = append(unmarked, id)
		}
	}
	if unmarked == nil {
		return nil
	}
	return c.MarkFetched(unmarked)
}

// LogOffsets is datagroup.Client.Offsets with permission checks. It sets the locations. Its callers position readers
// of ReadLogs, so it sees only the complete history.
func (c *Conn) LogOffsets(ctx context.Context, queries []datagroup.LogQuery) []datagroup.LogAnswer {
	answers := make([]datagroup.LogAnswer, len(queries))
	var allowed []datagroup.LogQuery
	var indexes []int
	for i, q := range queries {
		answers[i] = datagroup.LogAnswer{Offset: -1, Timestamp: -1}
		q.Complete = true
		q.Location, answers[i].Err = c.locateLog(kernel.OpDescribe, q.Topic, q.Index)
		if answers[i].Err == nil {
			allowed, indexes = append(allowed, q), append(indexes, i)
		}
	}
	for n, a := range c.b.Groups.Offsets(ctx, c.b.View.State().Revision(), allowed) {
		answers[indexes[n]] = a
	}
	return answers
}

// offsetsAt resolves a position in every partition of a topic, within the bounds of the log.
func (c *Conn) offsetsAt(ctx context.Context, t *kernel.Topic, at kernel.Position) ([]int64, error) {
	points := []datagroup.LogPoint{datagroup.LogStart, datagroup.LogEnd}
	if at.Kind == kernel.AtTime {
		points = append(points, datagroup.LogTime)
	}
	var queries []datagroup.LogQuery
	for index := range t.Partitions {
		for _, point := range points {
			queries = append(queries, datagroup.LogQuery{Topic: t.ID, Index: index, Point: point, Time: at.Value})
		}
	}

	answers := c.LogOffsets(ctx, queries)
	if i := slices.IndexFunc(answers, func(a datagroup.LogAnswer) bool { return a.Err != nil }); i >= 0 {
		return nil, answers[i].Err
	}

	var offsets []int64
	for a := range slices.Chunk(answers, len(points)) {
		start, end := a[0].Offset, a[1].Offset
		offset := end
		switch {
		case at.Kind == kernel.AtStart:
			offset = start
		case at.Kind == kernel.AtOffset:
			offset = at.Value
		case at.Kind == kernel.AtLast:
			offset = end - 1
		case at.Kind == kernel.AtTime && a[2].Offset >= 0:
			offset = a[2].Offset
		}
		offsets = append(offsets, max(min(offset, end), start))
	}
	return offsets, nil
}

// PartitionDiskBytes returns the size of a partition on this node's disk, after compression. ok is as
// for PartitionUsage.
func (b *Broker) PartitionDiskBytes(t *kernel.Topic, index int32) (bytes int64, ok bool) {
	store, ok := b.Node.Replica(t.LocationOf(index).Group)
	if !ok {
		return 0, false
	}
	return store.DiskBytes(t.ID, index), true
}

// PartitionUsage returns the start of a partition's complete history and its size in bytes in this node's replica,
// which may lag the leader. ok is false if the node has no replica of the partition's data group.
// A partition that the replica has not created yet is empty.
func (b *Broker) PartitionUsage(t *kernel.Topic, index int32) (start, bytes int64, ok bool) {
	store, ok := b.Node.Replica(t.LocationOf(index).Group)
	if ok {
		start, bytes, _ = store.PartitionUsage(t.ID, index)
	}
	return start, bytes, ok
}
