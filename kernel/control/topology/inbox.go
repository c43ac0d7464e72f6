package topology

import (
	"context"
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/routing"
	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/metasvc/rpc"
)

// SetInboxFilters replaces kernel.Topic.Filters of a tenant's inbox topic in a data group, and
// creates the topic if it is missing. No limit or alarm refuses that. It returns the topic and a
// revision at which it existed, once every node with a lease routes by these filters.
//
// leads reports whether the caller still leads the data group. If not, SetInboxFilters changes
// nothing and returns rpc.ErrNotLeader, because another leader may have added filters.
func (s *Service) SetInboxFilters(
	ctx context.Context,
	tenant string,
	group uint32,
	filters []string,
	leads func() bool,
) (_ *kernel.Topic, revision uint64, _ error) {
	t, ok := s.view.Tenant(tenant)
	if !ok {
		return nil, 0, NoTenant(tenant)
	}

	ctx, cancel := context.WithTimeout(ctx, changeTimeout)
	defer cancel()

	name := routing.InboxTopic(group)
	filters = slices.Sorted(slices.Values(filters))
	var topic kernel.Topic
	revision, err := s.updateAt(ctx, t, func(ch *change) error {
		if !leads() { // checked after ch.state was read, so a change by a later leader conflicts with this change
			return rpc.ErrNotLeader
		}

		ch.lock(lockTopic, name)
		old, exists := ch.state.Topic(tenant, kernel.Inbox, name)
		if exists {
			topic = *old
		} else {
			topic = kernel.Topic{
				ID:         kernel.NewTopicID(),
				Tenant:     tenant,
				Name:       name,
				Kind:       kernel.Inbox,
				Partitions: 1,
				Location:   kernel.Location{Group: group},
				Internal:   true,
			}
		}

		if exists && slices.Equal(old.Filters, filters) {
			ch.found(topicKey(tenant, name))
			return nil
		}

		topic.Filters = filters
		ch.add(catalog.PutTopic{Topic: topic})
		return nil
	})
	if err != nil {
		return nil, 0, err
	}
	return &topic, revision, nil
}
