package topology

import (
	"context"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/metacache"
	"github.com/trivium-mq/trivium/kernel/rules/routing"
	"github.com/trivium-mq/trivium/metasvc/catalog"
)

// The delayed messages of a tenant wait in its delay topic. That topic is created with the first delayed exchange or the
// first scheduled message. From then on the tenant always has one.

// CreateDelayTopic creates the tenant's delay topic, unless it exists. Errors: CodeUnavailable, CodePressure, CodeLimit.
func (s *Service) CreateDelayTopic(tenant *metacache.Tenant) error {
	ctx, cancel := s.changeContext()
	defer cancel()

	err := s.update(ctx, tenant, (*change).addDelayTopic)
	if kernel.UnavailableOrUnknown(err) { // the outcome of the publish that needs the topic is known: nothing is stored
		return kernel.NewError(kernel.CodeUnavailable, "failed to create the topic for delayed messages: %v", err)
	}
	return err
}

// delayTopic locks and returns the tenant's delay topic.
func (ch *change) delayTopic() (*kernel.Topic, bool) {
	ch.lock(lockTopic, routing.DelayTopic)
	return ch.state.Topic(ch.tenant.Name(), kernel.Delay, routing.DelayTopic)
}

func (ch *change) addDelayTopic() error {
	if _, ok := ch.delayTopic(); ok {
		return nil
	}
	return ch.createTopic(&kernel.Topic{
		Name:       routing.DelayTopic,
		Kind:       kernel.Delay,
		Partitions: int32(len(routing.DelayLevels)),
		Internal:   true,
	})
}

// DiscardDelayed discards all delayed messages of a tenant, by replacing its delay topic with an empty one. Unlike a
// trim, that cannot miss a message that is on its way from one level to the next. It works during a disk alarm.
// The leader of the old topic adds its messages to the metric of discards.
func (s *Service) DiscardDelayed(name string) error {
	tenant, ok := s.view.Tenant(name)
	if !ok {
		return NoTenant(name)
	}
	ctx, cancel := s.changeContext()
	defer cancel()

	return s.update(ctx, tenant, func(ch *change) error {
		if old, ok := ch.delayTopic(); ok {
			next := *old
			next.ID = kernel.NewTopicID()
			ch.add(catalog.DropTopic{ID: old.ID}, catalog.PutTopic{Topic: next})
		}
		return nil
	})
}

// delayTopicOf returns the tenant's delay topic, or false if no message can be scheduled for g.
func delayTopicOf(tenant *metacache.Tenant, g shareGroup) (*routing.Topic, bool) {
	t, ok := tenant.Table().Topic(kernel.Delay, routing.DelayTopic)
	return t, ok && takesScheduled(g)
}

// takesScheduled reports whether messages can be scheduled for a share group.
func takesScheduled(g shareGroup) bool {
	return g.Address.IsOwn() && metacache.QueueType(g.topic, g.ShareGroup) == kernel.Quorum
}

// purgeScheduled makes the delay service discard the messages that wait for a queue now.
func (c *Client) purgeScheduled(ctx context.Context, g shareGroup) error {
	if _, mayWait := delayTopicOf(c.tenant, g); !mayWait {
		return nil
	}

	return c.s.update(ctx, c.tenant, func(ch *change) error {
		current, ok := ch.current(g)
		if !ok {
			return errClosed
		}
		next := *current.ShareGroup
		next.Purges++
		ch.add(catalog.PutShareGroup{Group: next})
		return nil
	})
}
