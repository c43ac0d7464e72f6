package store

import (
	"context"
	"math"
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/fsm"
)

// The methods in this file commit one change each.

func (rep *Replica) change(ctx context.Context, add func(*Batch)) error {
	b := rep.NewBatch(rep.leading.Load())
	add(b)
	return b.Commit(ctx)
}

func (rep *Replica) CreatePartitions(
	ctx context.Context,
	topic kernel.TopicID,
	specs []PartitionSpec,
	revision uint64,
) (ids []PartitionID, err error) {
	res, err := rep.do(ctx, fsm.CreatePartitionsCommand(topic, specs, revision))
	for _, id := range res.IDs {
		ids = append(ids, PartitionID(id))
	}
	return ids, err
}

func (rep *Replica) DropTopic(ctx context.Context, topic kernel.TopicID, revision uint64) error {
	return rep.change(ctx, func(b *Batch) { b.DropTopic(topic, revision) })
}

func (rep *Replica) SetRetention(ctx context.Context, topic kernel.TopicID, r kernel.Retention, revision uint64) error {
	return rep.change(ctx, func(b *Batch) { b.SetRetention(topic, r, revision) })
}

func (rep *Replica) CreateGroup(ctx context.Context, spec ShareGroupSpec, revision uint64) (ShareGroupID, error) {
	err := rep.change(ctx, func(b *Batch) { b.CreateShareGroup(spec, revision) })
	info, _ := rep.ShareGroupByName(spec.Topic, spec.Address.Group)
	return info.ID, err
}

func (rep *Replica) DropGroup(ctx context.Context, id ShareGroupID, revision uint64) error {
	return rep.change(ctx, func(b *Batch) { b.DropShareGroup(id, revision) })
}

// infoOf describes a share group. For a missing one it has only the ID.
func (rep *Replica) infoOf(id ShareGroupID) ShareGroupInfo {
	if info, ok := rep.fsm.ShareGroupInfo(id); ok {
		return info
	}
	return ShareGroupInfo{ID: id}
}

func (rep *Replica) SetOwner(ctx context.Context, id ShareGroupID, owner bool) error {
	info := rep.infoOf(id)
	limits, _ := rep.Limits(id)
	return rep.change(ctx, func(b *Batch) { b.Configure(info, owner, limits, info.LimitsRevision) })
}

func (rep *Replica) SetLimits(ctx context.Context, id ShareGroupID, l kernel.Limits, revision uint64) error {
	info := rep.infoOf(id)
	return rep.change(ctx, func(b *Batch) { b.Configure(info, info.Spec.Owner, l, revision) })
}

// Purge archives all ready records.
func (rep *Replica) Purge(ctx context.Context, id ShareGroupID) (int64, error) {
	return rep.PurgeBelow(ctx, id, rep.Ends(rep.infoOf(id).Spec.Topic), math.MaxInt64)
}

// MarkIfEmpty is MarkIfAtMost with a limit of 0.
func (rep *Replica) MarkIfEmpty(ctx context.Context, id ShareGroupID, mark Mark) error {
	_, err := rep.MarkIfAtMost(ctx, id, mark, CountLimit{})
	return err
}

// purge proposes that all ready records are archived.
func (s *shard) purge(sg *shareGroup) (int64, error) {
	below := make(map[PartitionID]int64)
	for _, w := range sg.windows {
		below[w.part.ID] = math.MaxInt64
	}
	return s.purgeBelow(sg, below, math.MaxInt64)
}

func IsQueueFull(err error) bool { return isQueueFull(err) }

// partitionIDs lists all partitions in order.
func (rep *Replica) partitionIDs() (ids []PartitionID) {
	for _, t := range rep.Topics() {
		for _, p := range t.Partitions {
			ids = append(ids, p.ID)
		}
	}
	slices.Sort(ids)
	return ids
}
