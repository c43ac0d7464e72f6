package datagroup

import (
	"cmp"
	"context"
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/datagrouppb"
)

// ShareGroup runs the operations of datagrouppb.Group on a share group in all data groups of its topic, in parallel. An
// operation that fails may have taken effect in some of them. CodeNotFound may also mean that partitions have moved, so
// the caller should look the share group up again.
//
// Every consumer joins the first data group, kernel.Topic.Location. Its leader therefore decides
// when the share group is unused, and closes it.
type ShareGroup struct {
	client            *Client
	topic             *kernel.Topic
	name              string
	created, revision uint64
}

// ShareGroup returns the share group of topic that existed at a catalog revision. created is the
// revision that created it, or 0 for any.
func (c *Client) ShareGroup(topic *kernel.Topic, name string, created, revision uint64) ShareGroup {
	return ShareGroup{c, topic, name, created, revision}
}

// At returns the reference to the share group for a request to the data group at loc.
func (g ShareGroup) At(loc kernel.Location) *datagrouppb.ShareGroup {
	return &datagrouppb.ShareGroup{
		Topic:      g.topic.ID[:],
		Group:      []byte(g.name),
		Revision:   g.revision,
		Created:    g.created,
		Partitions: g.topic.PartitionsAt(loc),
	}
}

// ask makes one call to each of the data groups, and returns the responses in their order. The response of a failed call
// is nil.
func ask[R any](
	g ShareGroup,
	locations []kernel.Location,
	call func(datagrouppb.GroupClient, *datagrouppb.ShareGroup) (*R, error),
) ([]*R, error) {
	responses := make([]*R, len(locations))
	return responses, each(locations, func(i int, loc kernel.Location) error {
		res, err := call(g.client.Ops(loc), g.At(loc))
		if err == nil {
			responses[i] = res
		}
		return err
	})
}

func addCounts(sum, n *datagrouppb.Counts) {
	sum.Ready += n.GetReady()
	sum.Held += n.GetHeld()
	sum.Consumers = max(sum.Consumers, n.GetConsumers())
	sum.NeedsOneLeader = sum.NeedsOneLeader || n.GetNeedsOneLeader()
}

// Count returns the counts of all partitions. touch restarts x-expires.
func (g ShareGroup) Count(ctx context.Context, touch bool) (*datagrouppb.Counts, error) {
	return g.count(ctx, g.topic.Locations(), touch)
}

func (g ShareGroup) count(ctx context.Context, locations []kernel.Location, touch bool) (*datagrouppb.Counts, error) {
	list, err := ask(g, locations, func(ops datagrouppb.GroupClient, ref *datagrouppb.ShareGroup) (*datagrouppb.Counts, error) {
		return ops.Count(ctx, &datagrouppb.CountRequest{Group: ref, Touch: touch})
	})
	sum := &datagrouppb.Counts{}
	for _, n := range list {
		addCounts(sum, n)
	}
	return sum, err
}

// AddScheduled tells the leader that closes the share group of n messages that were just scheduled for it. It returns a
// mark for CloseIf.ScheduledMark, or CodeNotFound if the share group is closed or deleted.
func (g ShareGroup) AddScheduled(ctx context.Context, n int) (mark uint64, err error) {
	ref := g.At(g.topic.Location)
	ref.Partitions = nil // so that CodeNotFound does not mean that partitions have moved
	res, err := g.client.Ops(g.topic.Location).Count(ctx, &datagrouppb.CountRequest{Group: ref, Scheduled: new(uint32(n))})
	return res.GetScheduledMark(), err
}

// CloseIf holds the conditions of Close. The zero value has none.
type CloseIf struct {
	Unused bool // it has no consumers
	Empty  bool // all its records are settled
	// IgnoreUnacked makes Empty disregard the records that consumers hold at the topic's first location.
	IgnoreUnacked bool
	// MaxMessages, unless it is nil, is the most unsettled records that it may have.
	MaxMessages *int64
	// ScheduledMark, unless it is nil, makes the messages count that AddScheduled has reported since it returned this mark.
	ScheduledMark *uint64
}

// Close prepares the deletion of the share group. Under a condition, a concurrent publish to the topic's first location is
// either counted, or gets the outcome kernel.Result.Unmatched. The other locations are counted before that.
func (g ShareGroup) Close(ctx context.Context, when CloseIf) (*datagrouppb.CloseResponse, error) {
	locations := g.topic.Locations()
	if when.Unused || when.Empty || when.MaxMessages != nil {
		n, err := g.count(ctx, locations[1:], false)
		if err != nil {
			return nil, err
		}

		res := &datagrouppb.CloseResponse{
			Counts:   n,
			InUse:    when.Unused && n.Consumers > 0,
			NotEmpty: when.Empty && n.Ready+n.Held > 0,
		}
		if when.MaxMessages != nil {
			when.MaxMessages = new(*when.MaxMessages - n.Ready - n.Held)
			res.NotEmpty = res.NotEmpty || *when.MaxMessages < 0
		}
		if res.InUse || res.NotEmpty {
			return res, nil
		}
	}

	res, err := g.client.Ops(locations[0]).Close(ctx, &datagrouppb.CloseRequest{
		Group:         g.At(locations[0]),
		IfUnused:      when.Unused,
		IfEmpty:       when.Empty,
		IgnoreUnacked: when.IgnoreUnacked,
		MaxMessages:   when.MaxMessages,
		ScheduledMark: when.ScheduledMark,
	})
	if err != nil || res.InUse || res.NotEmpty {
		return res, err
	}

	others, err := g.CloseOthers(ctx)
	addCounts(res.Counts, others)
	return res, err
}

// CloseOthers closes the share group unconditionally in all data groups but the first. It returns their counts.
func (g ShareGroup) CloseOthers(ctx context.Context) (*datagrouppb.Counts, error) {
	list, err := ask(g, g.topic.Locations()[1:],
		func(ops datagrouppb.GroupClient, ref *datagrouppb.ShareGroup) (*datagrouppb.CloseResponse, error) {
			return ops.Close(ctx, &datagrouppb.CloseRequest{Group: ref})
		})
	sum := &datagrouppb.Counts{}
	for _, res := range list {
		addCounts(sum, res.GetCounts())
	}
	return sum, err
}

// DeleteIdle deletes an automatic share group that has neither holders nor consumers.
func (g ShareGroup) DeleteIdle(ctx context.Context) error {
	_, err := g.client.Ops(g.topic.Location).DeleteIdle(ctx, g.At(g.topic.Location))
	return err
}

// Progress returns the position in each partition, in ascending order.
func (g ShareGroup) Progress(ctx context.Context) (partitions []*datagrouppb.Progress, err error) {
	list, err := ask(g, g.topic.Locations(),
		func(ops datagrouppb.GroupClient, ref *datagrouppb.ShareGroup) (*datagrouppb.ProgressResponse, error) {
			return ops.Progress(ctx, ref)
		})
	if err != nil {
		return nil, err
	}
	for _, res := range list {
		partitions = append(partitions, res.Partitions...)
	}
	slices.SortFunc(partitions, func(a, b *datagrouppb.Progress) int { return cmp.Compare(a.Partition, b.Partition) })
	return partitions, nil
}

// Purge discards the ready records below an offset in each partition. It returns their number, also
// with an error.
func (g ShareGroup) Purge(ctx context.Context, below map[int32]int64) (purged int64, err error) {
	list, err := ask(g, g.topic.Locations(),
		func(ops datagrouppb.GroupClient, ref *datagrouppb.ShareGroup) (*datagrouppb.PurgeResponse, error) {
			return ops.Purge(ctx, &datagrouppb.PurgeRequest{Group: ref, Below: below})
		})
	for _, res := range list {
		purged += res.GetPurged()
	}
	return purged, err
}

// PurgeAtMost is Purge, but discards no more than most records. It purges one data group after another, and stops with
// isOverLimit at one that has too many, without changing it.
func (g ShareGroup) PurgeAtMost(
	ctx context.Context,
	below map[int32]int64,
	most int64,
) (purged int64, isOverLimit bool, _ error) {
	for _, loc := range g.topic.Locations() {
		req := &datagrouppb.PurgeRequest{Group: g.At(loc), Below: below, MaxMessages: new(most - purged)}
		res, err := g.client.Ops(loc).Purge(ctx, req)
		if err != nil || res.OverLimit {
			return purged, res.GetOverLimit(), err
		}
		purged += res.Purged
	}
	return purged, false, nil
}

// SetOffsets moves the share group in the given partitions, and ignores those that do not exist. It
// returns CodePrecondition if the share group has consumers.
func (g ShareGroup) SetOffsets(ctx context.Context, offsets map[int32]int64) error {
	_, err := ask(g, g.topic.Locations(),
		func(ops datagrouppb.GroupClient, ref *datagrouppb.ShareGroup) (*datagrouppb.RewindResponse, error) {
			for _, p := range ref.Partitions {
				if _, ok := offsets[p]; ok {
					return ops.Rewind(ctx, &datagrouppb.RewindRequest{Group: ref, Offsets: offsets, IfUnused: true})
				}
			}
			return nil, nil
		})
	return err
}

// Available reports for each offset of a partition whether its record waits for a consumer. With onlyKept, which
// needs cluster version 2, the record must also have exceeded the default delivery limit.
func (g ShareGroup) Available(ctx context.Context, partition int32, offsets []int64, onlyKept bool) ([]bool, error) {
	loc := g.topic.LocationOf(partition)
	res, err := g.client.Ops(loc).Available(ctx, &datagrouppb.RecordsRequest{
		Group:     g.At(loc),
		Partition: partition,
		Offsets:   offsets,
		OnlyKept:  onlyKept,
	})
	return res.GetAvailable(), err
}

// EndDelays makes the records due that wait for a retry. It returns their number, also with an error. It needs cluster
// version 2.
func (g ShareGroup) EndDelays(ctx context.Context) (ended int64, err error) {
	list, err := ask(g, g.topic.Locations(),
		func(ops datagrouppb.GroupClient, ref *datagrouppb.ShareGroup) (*datagrouppb.EndDelaysResponse, error) {
			return ops.EndDelays(ctx, ref)
		})
	for _, res := range list {
		ended += res.GetEnded()
	}
	return ended, err
}

// Withdraw durably settles the records at the given offsets of a partition. It skips records that are not available.
func (g ShareGroup) Withdraw(ctx context.Context, partition int32, offsets []int64) error {
	loc := g.topic.LocationOf(partition)
	_, err := g.client.Ops(loc).Withdraw(ctx, &datagrouppb.RecordsRequest{
		Group:     g.At(loc),
		Partition: partition,
		Offsets:   offsets,
	})
	return err
}

// States returns the sharegroup.RecordState of each offset of a partition, or nil for a stream.
func (g ShareGroup) States(ctx context.Context, partition int32, offsets []int64) ([]string, error) {
	loc := g.topic.LocationOf(partition)
	res, err := g.client.Ops(loc).States(ctx, &datagrouppb.RecordsRequest{
		Group:     g.At(loc),
		Partition: partition,
		Offsets:   offsets,
	})
	return res.GetStates(), err
}
