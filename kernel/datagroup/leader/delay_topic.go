package leader

import (
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/store"
	"github.com/trivium-mq/trivium/metasvc/catalog"
)

// The store counts the records that a deleted share group loses. A delay topic has no share group, and the store does not
// know a topic's kind, so the leader counts its messages when it drops it. It counts after the commit, because clients
// schedule further messages until then.

// delayTopic is a tenant's delay topic in the store.
type delayTopic struct {
	tenant string
	levels []*store.Partition // their bounds stay readable after the drop
}

// droppedDelayTopic returns the delay topic with an ID if the store has it and state does not, and otherwise nil. It
// remembers the delay topics that state has.
func (l *Leader) droppedDelayTopic(state *catalog.State, id kernel.TopicID) *delayTopic {
	if t, ok := state.TopicByID(id); ok {
		if t.Kind == kernel.Delay {
			l.delayTenants.Store(id, t.Tenant)
		}
		return nil
	}

	tenant, ok := l.delayTenants.Load(id)
	if !ok {
		return nil
	}

	dropped := &delayTopic{tenant: tenant.(string)}
	stored, _ := l.store.Topic(id)
	for _, info := range stored.Partitions {
		if level, err := l.store.PartitionOf(id, info.Index); err == nil {
			dropped.levels = append(dropped.levels, level)
		}
	}
	return dropped
}

// countDropped counts the messages that waited in a delay topic, which the store has dropped.
func (l *Leader) countDropped(state *catalog.State, id kernel.TopicID, t *delayTopic) {
	l.delayTenants.Delete(id)

	var n int64
	for _, level := range t.levels {
		start, end := level.Bounds()
		n += end - start
	}

	reason := kernel.DiscardPurged
	if _, ok := state.Tenant(t.tenant); !ok {
		reason = kernel.DiscardDeleted
	}
	if n > 0 {
		l.host.cfg.Discards.Add(reason, n, kernel.DiscardSource{Tenant: t.tenant})
	}
}
