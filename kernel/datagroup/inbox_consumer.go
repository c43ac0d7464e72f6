package datagroup

import (
	"context"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/metacache"
	"github.com/trivium-mq/trivium/kernel/rules/routing"
	"github.com/trivium-mq/trivium/metasvc/catalog"
)

// currentGroup returns the group at whose leaders the consumer joins.
func (m *consumer) currentGroup() *group {
	if g := m.moved.Load(); g != nil {
		return g
	}
	return m.group
}

// followSlot makes the consumer of an inbox join where the view has the slot of its session. The new
// group of a split has the same offsets under another topic ID, so the ledger stays valid.
func (m *consumer) followSlot() {
	c := m.group.client
	if !m.inbox || c.cfg.View == nil {
		return
	}
	m.op.Lock()
	defer m.op.Unlock()
	topic := inboxOf(c.cfg.View.State(), m.req.Topic, m.req.Options.Session)
	if topic == nil || topic.ID == m.req.Topic && topic.Location == m.currentGroup().loc {
		return
	}
	m.req.Topic = topic.ID
	to := c.group(topic.Location)
	m.mu.Lock()
	defer m.mu.Unlock()
	to.consumers.move(nil, m.last) // first; see awaitInboxConsumers
	m.currentGroup().consumers.move(m.last, nil)
	m.moved.Store(to)
}

// inboxOf returns the inbox topic that has a session which once was in the inbox topic id, or nil.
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

// awaitInboxConsumers waits until a group that was split off has the consumers of its inboxes in its
// roster, and reports false if ctx ends first. They come from the source, whose term ended with the split.
func (g *group) awaitInboxConsumers(ctx context.Context) bool {
	c := g.client
	if g.inboxesFollowed.Load() || c.cfg.View == nil {
		return true
	}
	d, ok := c.cfg.View.State().DataGroup(g.loc.Group)
	for retry := (backoff{}); !ok && ctx.Err() == nil; d, ok = c.cfg.View.State().DataGroup(g.loc.Group) {
		retry.wait(ctx, nil, nil)
	}
	if !ok || d.Source != 0 && !c.group(kernel.Location{Group: d.Source}).consumers.await(ctx, (*link).ended) {
		return false
	}
	g.inboxesFollowed.Store(true)
	return true
}
