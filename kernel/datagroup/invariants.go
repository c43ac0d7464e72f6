package datagroup

import "github.com/trivium-mq/trivium/storage/invariants"

// This file checks the invariants that append.go, reroute.go, credit.go and topic_consumer.go state. Callers
// test invariants.Enabled first.

// checkSendable checks the two conditions under which a group may give its unsent entries their numbers and send them.
// First, it must be collected, which means that no other group still holds entries for it from before a split (see
// reroute.go). Second, its sending goroutine must be running. The caller holds mu.
func (g *group) checkSendable() {
	invariants.Check(g.collected.Load(), "the uncollected group %v sends appends", g.loc)
	invariants.Check(g.queue.sending, "group %v sends appends outside its sending goroutine", g.loc)
}

// checkUnfinished checks that an entry gets only one outcome.
func (e *entry) checkUnfinished() {
	invariants.Check(!e.complete, "an append gets a second outcome after %+v", e.result)
}

// checkMembers checks that there is exactly one member for each data group of the topic. The caller holds mu.
func (t *topicConsumer) checkMembers() {
	locations := t.topic.Locations()
	invariants.Check(len(t.members) == len(locations), "a consumer has %d members in %d data groups",
		len(t.members), len(locations))
	for i, m := range t.members {
		invariants.Check(m.location() == locations[i], "member %d of a consumer is in %v instead of %v",
			i, m.location(), locations[i])
	}
}

// busyCredit returns the credit of the busy members. The caller holds mu.
func (t *topicConsumer) busyCredit() (sum int) {
	for _, m := range t.members {
		if m.busy() {
			sum += max(m.credit, 0)
		}
	}
	return sum
}

// checkDivision checks the result of divide, which distributes a consumer's credit among its members. Afterwards, the busy
// members together must not have more credit than the consumer. If they had more already, their total must not have grown.
// before is that total when divide began. The caller holds mu.
func (t *topicConsumer) checkDivision(before int) {
	after := t.busyCredit()
	invariants.Check(after <= max(before, t.credit), "the busy members have the credit %d, and their consumer %d",
		after, t.credit)
}
