package cluster

import (
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/metasvc/placement"
)

// changeOp returns the operation that starts a change of the group d.
func changeOp(state *catalog.State, d *catalog.DataGroup, c placement.Change) catalog.Op {
	switch c.Kind {
	case kernel.RebalanceDelete:
		return catalog.DropDataGroup{ID: c.Group}
	case kernel.RebalanceSplit:
		return catalog.BeginSplit{Split: splitOf(state, c)}
	}
	g := *d
	g.Replicas = c.Replicas
	return catalog.PutDataGroup{Group: g}
}

// splitOf converts a planned split. It leaves out the topics that were deleted since they were listed. Otherwise a
// group in which queues come and go could never be split.
func splitOf(state *catalog.State, c placement.Change) catalog.Split {
	split := catalog.Split{Source: c.Group, Group: c.NewGroup}
	topics, tenants := map[kernel.TopicID]int{}, map[string]int{} // indexes in split
	for _, u := range c.Units {
		if u.Kind == placement.Slot {
			i, listed := tenants[u.Tenant]
			if !listed {
				i, tenants[u.Tenant] = len(split.Slots), len(split.Slots)
				split.Slots = append(split.Slots, catalog.SplitSlots{Tenant: u.Tenant})
			}
			split.Slots[i].Slots = append(append(split.Slots[i].Slots, uint8(u.Index)), u.Empty...)
			continue
		}

		if _, exists := state.TopicByID(u.Topic); !exists {
			continue
		}
		i, listed := topics[u.Topic]
		if !listed {
			i, topics[u.Topic] = len(split.Topics), len(split.Topics)
			split.Topics = append(split.Topics, catalog.SplitTopic{ID: u.Topic})
		}
		if u.Kind == placement.Partition {
			split.Topics[i].Partitions = append(split.Topics[i].Partitions, u.Index)
		}
	}
	return split
}
