package topology

import (
	"context"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/metacache"
	"github.com/trivium-mq/trivium/metasvc/catalog"
)

// JoinSpec names the share group that a consumer wants to join.
type JoinSpec struct {
	Address kernel.ShareGroupAddress
	// Create and FromStart are those of kernel.ConsumerOptions.
	Create, FromStart bool
	// Subscribed skips the permission check, which a session makes when it subscribes.
	Subscribed bool
	// Kafka, if set, replaces the other fields. The group is opened as by OpenShareGroup.
	Kafka *ShareGroupSpec
	// Partition selects JoinTarget.Location.
	Partition int32
}

// JoinTarget is a share group that a client may join.
type JoinTarget struct {
	Address  kernel.ShareGroupAddress
	Topic    kernel.TopicID
	Location kernel.Location // of partition 0, or of JoinSpec.Partition
	Type     kernel.QueueType
	Revision uint64 // of a catalog that contains the group
}

// AuthorizeJoin checks that the user may read a share group, creates it if spec says so, and calls
// join with it. If join returns CodeNotFound, the group is being deleted or moved, and AuthorizeJoin starts
// again. BeginClose waits for join. Errors: CodeNotFound, CodeAccessRefused, CodeLocked, those of
// OpenShareGroup, and those of join.
func (c *Client) AuthorizeJoin(spec JoinSpec, join func(context.Context, JoinTarget) error) error {
	if spec.Kafka == nil && !spec.Subscribed {
		if err := c.AllowGroup(spec.Address); err != nil {
			return err
		}
	}
	return c.call(func(ctx context.Context) error {
		g, err := c.prepareJoin(ctx, spec)
		if err != nil {
			return err
		}
		return closedIfMissing(join(ctx, JoinTarget{
			Address:  g.Address,
			Topic:    g.Topic,
			Location: g.topic.LocationOf(spec.Partition),
			Type: metacache.QueueType(g.topic,
				g.ShareGroup),
			Revision: g.revision,
		}))
	})
}

// subscriptionGroup returns a group as a subscription creates it.
func subscriptionGroup(addr kernel.ShareGroupAddress, fromStart bool) catalog.ShareGroup {
	return catalog.ShareGroup{Address: addr, Owner: true, Auto: true, FromStart: fromStart || addr.IsOwn()}
}

// prepareJoin returns the group to join. It commits a change only to create the group or to keep
// a provisional topic.
func (c *Client) prepareJoin(ctx context.Context, spec JoinSpec) (shareGroup, error) {
	if spec.Kafka != nil {
		return c.openShareGroup(ctx, *spec.Kafka, true)
	}

	addr := spec.Address
	g, err := c.group(ctx, addr.Topic, addr)
	create := spec.Create && kernel.CodeOf(err) == kernel.CodeNotFound
	if !create && (err != nil || g.topic.ExpiresAt.IsZero()) {
		return g, err
	}

	err = c.s.update(ctx, c.tenant, func(ch *change) error {
		ch.lock(lockTopic, addr.Topic)
		if create {
			addr = c.resolveQueue(ch.state, addr) // a subscription may have created the group meanwhile
			if err := c.AllowGroup(addr); err != nil {
				return err
			}
		}

		g, ok := findGroup(ch.state, addr)
		if g.topic != nil {
			ch.keep(g.topic.ID)
		}
		if ok || !create {
			return nil
		}
		return ch.createReader(subscriptionGroup(addr, spec.FromStart), kernel.RetainUsed, ch.creator(c, addr.Topic))
	})
	if err != nil {
		return g, err
	}
	g, err = c.group(ctx, addr.Topic, addr)
	return g, closedIfMissing(err)
}
