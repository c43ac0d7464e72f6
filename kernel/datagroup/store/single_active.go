package store

import "github.com/trivium-mq/trivium/kernel"

// Activity returns the consumer's role in its group.
func (c *Consumer) Activity() kernel.Activity {
	switch stat := &c.share.stat; {
	case !stat.singleActive.Load():
		return kernel.Competing
	case stat.active.Load() == c:
		return kernel.SingleActive
	}
	return kernel.Standby
}

// ActiveTag returns the tag of a group's single active consumer, and false if it has none.
func (rep *Replica) ActiveTag(id ShareGroupID) (tag string, ok bool) {
	if sg := rep.shareGroup(id); sg != nil {
		if c := sg.stat.active.Load(); c != nil {
			return c.tag, true
		}
	}
	return "", false
}

// publishActive makes the single active consumer visible to other goroutines.
func (sg *shareGroup) publishActive() {
	var c *Consumer
	if sg.group != nil && sg.policy.SingleActive {
		c = sg.consumers[sg.group.Active()]
	}

	if old := sg.stat.active.Load(); old != c {
		sg.stat.active.Store(c)
		if old != nil && sg.consumers[old.id] == old { // it keeps the role if the term has ended
			kernel.ReportRole(old.to, false)
		}
		if c != nil {
			kernel.ReportRole(c.to, true)
		}
	}

	if sg.stat.singleActive.Load() != sg.policy.SingleActive {
		sg.stat.singleActive.Store(sg.policy.SingleActive)
	}
}
