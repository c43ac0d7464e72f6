package coordinator

import (
	"slices"
	"time"
)

// reconcile moves a member one step toward its target assignment (KIP-848). The member is first told to give up the
// partitions that are not in its target, and keeps its epoch until it reports that it has done so. It then enters the
// group epoch, and receives each partition of its target once the previous owner has released that partition. If
// reported is set, owned is what the member says it owns.
func (g *consumerGroup) reconcile(c *consumer, owned []Partition, reported bool, now time.Time) {
	if g.reconciled(c) && c.oldestEpoch > 0 {
		return
	}

	mayOwn := func(list []Partition) bool {
		held, _ := split(list, owned)
		return len(list) > 0 && (!reported || len(held) > 0)
	}
	if mayOwn(c.revoking) {
		return
	}

	g.releaseRevoked(c)
	c.deadline = time.Time{}
	if keep, revoke := split(c.assigned, c.target); mayOwn(revoke) {
		c.assigned, c.revoking = keep, revoke
		c.acknowledged = false
		c.deadline = now.Add(c.rebalance)
		g.dirty = true
		return
	}

	g.releaseUnwanted(c)
	if free := g.available(c); len(free) > 0 {
		g.own(c, free)
	}
	if c.epoch != g.epoch {
		g.dirty = g.dirty || !c.keepsItsAssignment()
		c.epoch = g.epoch
	}
	if c.oldestEpoch == 0 {
		c.oldestEpoch = c.epoch
		g.dirty = true
	}
}

// reconciled reports whether a member owns its whole target in the group epoch. Comparing the lengths is enough,
// because in that epoch the member's assignment is a subset of its target.
func (g *consumerGroup) reconciled(c *consumer) bool {
	return c.epoch == g.epoch && len(c.assigned) == len(c.target)
}

// keepsItsAssignment reports whether a member already owns exactly its target, so that entering the group epoch changes
// nothing else about it. Most members of a large group are in that state after a join. Their step is not saved, because each
// save stores the whole group. A coordinator that loads the group repeats the step instead; see enterGroupEpoch.
func (c *consumer) keepsItsAssignment() bool {
	isActive := !c.classic() && !c.away && c.oldestEpoch > 0
	return isActive && len(c.revoking) == 0 && slices.Equal(c.assigned, c.target)
}

// enterGroupEpoch moves a loaded member to the group epoch if an earlier coordinator may have done so without a save. The
// client may be in either epoch, and sender accepts both, as it does after a lost response.
func (g *consumerGroup) enterGroupEpoch(c *consumer) {
	if c.epoch == g.epoch || !c.keepsItsAssignment() {
		return
	}

	if c.previousEpoch == 0 {
		c.previousEpoch = c.epoch
	}
	c.epoch = g.epoch
}

// available returns the partitions of a member's target that nobody owns.
func (g *consumerGroup) available(c *consumer) (free []Partition) {
	for _, p := range c.target {
		if g.owners[p].member == nil {
			free = append(free, p)
		}
	}
	return free
}

// own adds partitions that have no owner to a member's assignment.
func (g *consumerGroup) own(c *consumer, list []Partition) {
	for _, p := range list {
		g.owners[p] = ownership{member: c, since: g.epoch}
	}
	c.assigned = toSet(slices.Concat(c.assigned, list))
	c.acknowledged = false
	g.dirty = true
}

// releaseRevoked frees the partitions that a member was told to give up.
func (g *consumerGroup) releaseRevoked(c *consumer) {
	if len(c.revoking) > 0 {
		g.free(c.revoking)
		c.revoking = nil
		c.oldestEpoch = 0
	}
}

// releaseUnwanted frees the assigned partitions that are not in a member's target. The member must
// not be using them.
func (g *consumerGroup) releaseUnwanted(c *consumer) {
	if keep, unwanted := split(c.assigned, c.target); len(unwanted) > 0 {
		g.free(unwanted)
		c.assigned = keep
		c.acknowledged = false
		c.oldestEpoch = 0
	}
}

func (g *consumerGroup) free(list []Partition) {
	for _, p := range list {
		delete(g.owners, p)
	}
	g.dirty = true
}
