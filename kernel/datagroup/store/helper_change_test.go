package store

import (
	"context"
	"math"
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/fsm"
)

// The methods in this file commit one change each.

func (g *Group) change(ctx context.Context, add func(*Batch)) error {
	b := g.NewBatch(g.leading.Load())
	add(b)
	return b.Commit(ctx)
}

func (g *Group) CreatePartitions(ctx context.Context, topic kernel.TopicID, specs []PartitionSpec, revision uint64) (ids []PartitionID, err error) {
	res, err := g.do(ctx, fsm.CreatePartitionsCommand(topic, specs, revision))
	for _, id := range res.IDs {
		ids = append(ids, PartitionID(id))
	}
	return ids, err
}

func (g *Group) DropTopic(ctx context.Context, topic kernel.TopicID, revision uint64) error {
	return g.change(ctx, func(b *Batch) { b.DropTopic(topic, revision) })
}

func (g *Group) SetRetention(ctx context.Context, topic kernel.TopicID, r kernel.Retention, revision uint64) error {
	return g.change(ctx, func(b *Batch) { b.SetRetention(topic, r, revision) })
}

func (g *Group) CreateGroup(ctx context.Context, spec GroupSpec, revision uint64) (GroupID, error) {
	err := g.change(ctx, func(b *Batch) { b.CreateGroup(spec, revision) })
	info, _ := g.GroupByName(spec.Topic, spec.Address.Group)
	return info.ID, err
}

func (g *Group) DropGroup(ctx context.Context, id GroupID, revision uint64) error {
	return g.change(ctx, func(b *Batch) { b.DropGroup(id, revision) })
}

// infoOf describes a share group. For a missing one it has only the ID.
func (g *Group) infoOf(id GroupID) GroupInfo {
	if info, ok := g.fsm.GroupInfo(id); ok {
		return info
	}
	return GroupInfo{ID: id}
}

func (g *Group) SetOwner(ctx context.Context, id GroupID, owner bool) error {
	info := g.infoOf(id)
	limits, _ := g.Limits(id)
	return g.change(ctx, func(b *Batch) { b.Configure(info, owner, limits, info.LimitsRevision) })
}

func (g *Group) SetLimits(ctx context.Context, id GroupID, l kernel.Limits, revision uint64) error {
	info := g.infoOf(id)
	return g.change(ctx, func(b *Batch) { b.Configure(info, info.Spec.Owner, l, revision) })
}

// Purge archives all ready records.
func (g *Group) Purge(ctx context.Context, id GroupID) (int64, error) {
	return g.PurgeBelow(ctx, id, g.Ends(g.infoOf(id).Spec.Topic))
}

// purge proposes that all ready records are archived.
func (s *shard) purge(sh *shareGroup) (int64, error) {
	below := make(map[PartitionID]int64)
	for _, w := range sh.windows {
		below[w.part.ID] = math.MaxInt64
	}
	return s.purgeBelow(sh, below)
}

func IsQueueFull(err error) bool { return err == error(errQueueFull) }

// partitionIDs lists all partitions in order.
func (g *Group) partitionIDs() (ids []PartitionID) {
	for _, t := range g.Topics() {
		for _, p := range t.Partitions {
			ids = append(ids, p.ID)
		}
	}
	slices.Sort(ids)
	return ids
}
