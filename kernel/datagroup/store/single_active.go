package store

import "github.com/trivium-mq/trivium/kernel"

// DeferElections stops the election of single active consumers until ResumeElections or the
// end of term, so that the consumer that was active at the previous leader can rejoin. That
// consumer is elected at once.
func (rep *Replica) DeferElections(term uint64) { rep.deferElections(term, true) }

// ResumeElections reverses DeferElections.
func (rep *Replica) ResumeElections(term uint64) { rep.deferElections(term, false) }

func (rep *Replica) deferElections(term uint64, deferred bool) {
	for _, s := range rep.shards {
		s.ask(func() { // later joins queue behind it
			if s.term == term {
				s.deferElections(deferred)
			}
		})
	}
}

func (s *shard) deferElections(deferred bool) {
	s.electionsDeferred = deferred
	for _, t := range s.topics {
		for _, sh := range t.state.shares {
			sh.policy.DeferElection = deferred
			if sh.group != nil && sh.policy.SingleActive {
				sh.group.SetPolicy(sh.policy)
				s.queue(sh)
			}
		}
	}
}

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
	if sh.stat.active.Load() != m {
		sh.stat.active.Store(m)
	}
	if sh.stat.singleActive.Load() != sh.policy.SingleActive {
		sh.stat.singleActive.Store(sh.policy.SingleActive)
	}
}
