package store

import "github.com/trivium-mq/trivium/kernel"

// Activity returns the consumer's role in its group.
func (m *Consumer) Activity() kernel.Activity {
	switch stat := &m.share.stat; {
	case !stat.singleActive.Load():
		return kernel.Competing
	case stat.active.Load() == m:
		return kernel.SingleActive
	}
	return kernel.Standby
}

// ActiveTag returns the tag of a group's single active consumer, and false if it has none.
func (rep *Replica) ActiveTag(id ShareGroupID) (tag string, ok bool) {
	if sh := rep.shareGroup(id); sh != nil {
		if m := sh.stat.active.Load(); m != nil {
			return m.tag, true
		}
	}
	return "", false
}

// publishActive makes the single active consumer visible to other goroutines.
func (sh *shareGroup) publishActive() {
	var m *Consumer
	if sh.group != nil && sh.policy.SingleActive {
		m = sh.consumers[sh.group.Active()]
	}
	if old := sh.stat.active.Load(); old != m {
		sh.stat.active.Store(m)
		if old != nil && sh.consumers[old.id] == old { // it keeps the role if the term has ended
			old.setActive(false)
		}
		if m != nil {
			m.setActive(true)
		}
	}
	if sh.stat.singleActive.Load() != sh.policy.SingleActive {
		sh.stat.singleActive.Store(sh.policy.SingleActive)
	}
}

func (m *Consumer) setActive(active bool) {
	if to, ok := m.to.(kernel.RoleReceiver); ok {
		to.SetActive(active)
	}
}
