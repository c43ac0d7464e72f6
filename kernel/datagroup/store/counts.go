package store

import "github.com/trivium-mq/trivium/kernel/rules/messagestate"

// counts returns the number of a group's records in each state, up to the last stable offsets. It runs on the shard.
func (sg *shareGroup) counts() (c messagestate.Counts) {
	if sg.group != nil {
		c.Ready = sg.group.Ready()
		c.Held = int64(sg.group.InFlight())
		c.Delayed = sg.group.Delayed()
		c.DeadLetters = sg.waitingDead()
	}

	for _, w := range sg.windows {
		if !w.Leading() {
			w.known = w.part.visibleEnd()
			c.Ready += w.Unsettled(w.known)
		}
	}
	return c
}

// Counts returns the number of a share group's records in each state, or zeros if it does not exist. Like Stats, it does
// not wait for the shard.
func (rep *Replica) Counts(id ShareGroupID) (c messagestate.Counts) {
	sg := rep.shareGroup(id)
	if sg == nil {
		return c
	}

	// These are counted first, so that a concurrent transaction marker cannot hide them from both counts.
	c.BehindTransaction = rep.BehindTransactions(sg.topic.ID)

	// The shard may publish between two loads, so the parts are kept within their sum.
	stats := rep.Stats(id)
	c.Ready = stats.Ready
	c.Delayed = min(sg.stat.delayed.Load(), stats.Held)
	c.DeadLetters = min(sg.stat.obstacles.deadLetters.Load(), stats.Held-c.Delayed)
	c.Held = stats.Held - c.Delayed - c.DeadLetters
	return c
}
