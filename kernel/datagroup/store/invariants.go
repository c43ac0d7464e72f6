package store

import "github.com/trivium-mq/trivium/storage/invariants"

// This file checks the invariants that shard.go, dispatch.go and proposer.go state. Callers test
// invariants.Enabled first.

// checkStep checks the share groups that a step has changed, and the shard's lists.
func (s *shard) checkStep() {
	for _, sg := range s.changedGroups {
		if !sg.gone && invariants.Sample(len(sg.windows)) {
			s.checkWindows(sg)
		}
	}

	checkList("changed groups", s.changedGroups, func(sg *shareGroup) bool { return sg.changed })
	checkList("run queue", s.runQueue, func(sg *shareGroup) bool { return sg.queued })
	checkList("groups with work for the next tick", s.withTickWork, func(sg *shareGroup) bool { return sg.tickWork != 0 })
}

// checkWindows checks the windows of a share group, and that their in-flight state is of the current term.
func (s *shard) checkWindows(sg *shareGroup) {
	invariants.Check(s.term != 0 || len(sg.consumers) == 0, "share group %v has consumers at a follower", sg.ID)
	for _, w := range sg.windows {
		invariants.Check(!w.Leading() || w.Term() == s.term, "share group %v has in-flight state of term %d in term %d",
			sg.ID, w.Term(), s.term)
		if invariants.Sample(w.Size()) {
			err := w.Check()
			invariants.Check(err == nil, "share group %v: %v", sg.ID, err)
		}
	}
}

// checkList checks that a share group is in a list at most once, and that its flag says so.
func checkList(name string, list []*shareGroup, flag func(*shareGroup) bool) {
	if !invariants.Sample(len(list)) {
		return
	}

	seen := map[*shareGroup]bool{}
	for _, sg := range list {
		invariants.Check(!seen[sg], "share group %v is twice in the list of %s", sg.ID, name)
		invariants.Check(flag(sg), "share group %v is in the list of %s without its flag", sg.ID, name)
		seen[sg] = true
	}
}

// checkDelivery checks that a leader has delivered s.batch, and that the records were assigned and are covered.
func (s *shard) checkDelivery(sg *shareGroup) {
	invariants.Check(s.term != 0, "a follower delivers for share group %v", sg.ID)
	for i := range s.batch {
		d := &s.batch[i]
		if err := sg.window(d.Partition).CheckDelivery(d.Offset); err != nil {
			invariants.Check(false, "share group %v: %v", sg.ID, err)
		}
	}
}

// checkProposals checks that the unresolved proposals are in order, and that the running ones are counted.
// The caller holds mu.
func (p *proposer) checkProposals() {
	var last uint64
	running := 0
	for _, pr := range p.proposals {
		invariants.Check(pr.counter > last, "proposal %d follows proposal %d", pr.counter, last)
		last = pr.counter
		if !pr.unknown {
			running++
		}
	}
	invariants.Check(running == p.running, "%d proposals are running, but their count is %d", running, p.running)
}

// checkOutcome checks that a proposal succeeds only after its entry was applied.
func (pr *proposal) checkOutcome() {
	invariants.Check(pr.Err != nil || pr.Index != 0, "a proposal succeeds although its entry was not applied")
}
