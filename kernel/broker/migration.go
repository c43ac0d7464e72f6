package broker

import (
	"context"

	"github.com/trivium-mq/trivium/kernel/datagroup"
	"github.com/trivium-mq/trivium/kernel/delivery/migration"
	"github.com/trivium-mq/trivium/kernel/protocolstate/kafka/consumergroup"
)

// copyOffsets is migration.Config.CopyOffsets. The leader epochs of Kafka mean nothing here.
func (b *Broker) copyOffsets(ctx context.Context, tenant, group string, c migration.OffsetCopy) error {
	list := make([]consumergroup.Offset, len(c.Offsets))
	for i, o := range c.Offsets {
		list[i] = consumergroup.Offset{
			Topic:       o.Topic,
			Partition:   o.Index,
			Offset:      o.Offset,
			LeaderEpoch: -1,
			Metadata:    o.Metadata,
		}
	}
	return b.ConsumerGroups.Copy(ctx, tenant, group, consumergroup.Copy{Offsets: list, Finished: c.Finished, Replace: c.Replace})
}

// listStoredGroups is migration.Config.ListGroups.
func (b *Broker) listStoredGroups(ctx context.Context, tenant string) ([]migration.StoredGroup, error) {
	groups, err := b.ConsumerGroups.List(ctx, tenant, "")
	list := make([]migration.StoredGroup, len(groups))
	for i, g := range groups {
		list[i] = migration.StoredGroup{Name: g.Name, Members: g.Members}
		for _, o := range g.Offsets {
			id := datagroup.Partition{Topic: o.Topic, Index: o.Partition}
			list[i].Offsets = append(list[i].Offsets, migration.Offset{
				Partition: id,
				Offset:    o.Offset,
				Metadata:  o.Metadata,
				Copied:    o.Copied,
			})
		}
	}
	return list, err
}
