package inbox

import (
	"github.com/trivium-mq/trivium/kernel/datagroup/store"
	"github.com/trivium-mq/trivium/kernel/rules/metacache"
	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/metasvc/rpc"
)

// leavingKeys selects the cursors and subscriptions of the sessions that leave in a split. The new group
// has a copy of the log, from which it builds its own lists, because it has no watermark.
func leavingKeys(state *catalog.State, change *catalog.FinishSplit) (selectors []store.KeySelector) {
	for _, c := range change.Inboxes {
		topic, _ := state.TopicByID(c.From)
		for _, slots := range change.Split.Slots {
			if slots.Tenant == topic.Tenant {
				selectors = append(selectors, store.KeySelector{
					Prefix:    keysOf(c.From).sessions(),
					NewPrefix: keysOf(c.ID).sessions(),
					Slots:     slots.Slots,
				})
			}
		}
	}
	return selectors
}

// checkSlot returns rpc.ErrMoved if another data group has the slot of a session.
func (ib *Inboxes) checkSlot(tenant, clientID string) error {
	slots := metacache.SlotsOf(ib.service.cfg.View.State(), tenant)
	if slots != nil && slots.Group(metacache.SlotOf(clientID)) != ib.leader.Location().Group {
		return rpc.ErrMoved
	}
	return nil
}
