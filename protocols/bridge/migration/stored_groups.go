package migration

import (
	"context"

	"github.com/trivium-mq/trivium/kernel/datagroup"
	"github.com/trivium-mq/trivium/kernel/protocolstate/kafka/consumergroup"
	"github.com/trivium-mq/trivium/kernel/rules/kafkaname"
)

// storeGroup stores the offsets of a consumer group. The leader epochs of Kafka mean nothing here.
func (s *Service) storeGroup(ctx context.Context, tenant, group string, c OffsetCopy) error {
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
	return s.cfg.ConsumerGroups.Copy(ctx, tenant, kafkaname.ToGroup(group),
		consumergroup.Copy{Offsets: list, Finished: c.Finished, Replace: c.Replace})
}

// listStoredGroups returns a tenant's consumer groups.
func (s *Service) listStoredGroups(ctx context.Context, tenant string) ([]StoredGroup, error) {
	groups, err := s.cfg.ConsumerGroups.List(ctx, tenant, "")
	list := make([]StoredGroup, len(groups))
	for i, g := range groups {
		list[i] = StoredGroup{Name: kafkaname.FromGroup(g.Name), Members: g.Members}
		for _, o := range g.Offsets {
			id := datagroup.Partition{Topic: o.Topic, Index: o.Partition}
			list[i].Offsets = append(list[i].Offsets, Offset{
				Partition: id,
				Offset:    o.Offset,
				Metadata:  o.Metadata,
				Copied:    o.Copied,
			})
		}
	}
	return list, err
}
