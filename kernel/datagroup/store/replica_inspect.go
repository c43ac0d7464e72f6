package store

import "github.com/trivium-mq/trivium/sharegroup"

// Unacked returns the number of records that the consumer holds. It waits for the shard.
func (c *Consumer) Unacked() (n int) {
	c.shard.call(func() {
		if g := c.share.group; g != nil && c.share.consumers[c.id] == c {
			n = g.Held(c.id)
		}
	})
	return n
}

// States returns the state of each offset of a partition in a share group.
// It returns nil if the group or partition does not exist.
func (rep *Replica) States(id ShareGroupID, partition int32, offsets []int64) (states []sharegroup.RecordState) {
	sg := rep.shareGroup(id)
	if sg == nil {
		return nil
	}

	sg.topic.shard.call(func() {
		for _, w := range sg.windows {
			if sg.gone || w.part.Index != partition {
				continue
			}
			for _, offset := range offsets {
				states = append(states, w.State(offset))
			}
		}
	})
	return states
}
