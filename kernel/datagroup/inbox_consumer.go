package datagroup

import (
	"context"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/metacache"
	"github.com/trivium-mq/trivium/kernel/rules/routing"
	"github.com/trivium-mq/trivium/metasvc/catalog"
)

// currentGroup returns the group at whose leaders the consumer joins.
func (c *consumer) currentGroup() *group {
	if g := c.moved.Load(); g != nil {
		return g
	}
	return c.group
}

// followSlot points the consumer of an inbox at the data group that, according to the view, now has its session's slot.
// The new group of a split has the same offsets under another topic ID, so the ledger stays valid.
func (c *consumer) followSlot() {
	client := c.group.client
	if !c.inbox || client.cfg.View == nil {
		return
	}

	c.op.Lock()
	defer c.op.Unlock()

	topic := inboxOf(client.cfg.View.State(), c.req.Topic, c.req.Options.Session)
	if topic == nil || (topic.ID == c.req.Topic && topic.Location == c.currentGroup().loc) {
		return
	}

	c.req.Topic = topic.ID
	to := client.group(topic.Location)
	c.mu.Lock()
	defer c.mu.Unlock()

	to.consumers.move(nil, c.lastLink) // before it leaves the old roster; see awaitInboxConsumers
	c.currentGroup().consumers.move(c.lastLink, nil)
	c.moved.Store(to)
}

// inboxOf returns the inbox topic that now has the session of clientID, or nil. id is an inbox topic that had the
// session earlier, and only identifies the tenant.
func inboxOf(state *catalog.State, id kernel.TopicID, clientID string) *kernel.Topic {
	old, ok := state.TopicByID(id)
	if !ok {
		return nil
	}
	slots := metacache.SlotsOf(state, old.Tenant)
	if slots == nil {
		return nil
	}
	topic, _ := state.Topic(old.Tenant, kernel.Inbox, routing.InboxTopic(slots.Group(metacache.SlotOf(clientID))))
	return topic
}

// awaitInboxConsumers waits until a group that was split off has the consumers of its inboxes in its roster, and reports
// false if ctx ends first. Those consumers come from the source group of the split, whose term ended with the split.
func (g *group) awaitInboxConsumers(ctx context.Context) bool {
	c := g.client
	if g.inboxesFollowed.Load() || c.cfg.View == nil {
		return true
	}
	d, ok := c.cfg.View.State().DataGroup(g.loc.Group)
	for retry := (backoff{}); !ok && ctx.Err() == nil; d, ok = c.cfg.View.State().DataGroup(g.loc.Group) {
		retry.wait(ctx, nil, nil)
	}
	if !ok || (d.Source != 0 && !c.group(kernel.Location{Group: d.Source}).consumers.await(ctx, (*link).ended)) {
		return false
	}
	g.inboxesFollowed.Store(true)
	return true
}
