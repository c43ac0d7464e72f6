package laws

import (
	"fmt"
	"slices"
	"testing"
)

// Two messages of one connection keep their order if they take the same way, and nothing on that way may let one pass the
// other. The way leads through bindings, routes and shovels. Delayed messages, dead letters and moves have no promised order.
//
// Only first deliveries count. A queue may have sent a message to a consumer that left without seeing it, so
// the first delivery in the journal counts only if no such consumer may have had the message.

// checkOrder checks that first deliveries keep the order of each publisher.
func (l *ledger) checkOrder() *violation {
	firsts := map[*destination][]delivery{}
	seen := map[*arrival]bool{}
	for _, got := range l.history.deliveries {
		d := l.destinationAt(got.from, got.held.from)
		a := l.arrivals[d][got.id]
		if a == nil || seen[a] {
			continue
		}
		seen[a] = true

		for _, earlier := range firsts[d] {
			if l.mustPrecede(d, got, earlier) {
				return broken(accounting, "messages change their order", "%s %s has delivered %s before %s%s%s",
					d.kind, d.name, earlier.id, got.id, l.describe(a.message), l.describe(l.byID[earlier.id]))
			}
		}
		firsts[d] = append(firsts[d], got)
	}
	return nil
}

// isSentBefore reports whether one connection has published m and then next, in a manner that keeps their order.
func (m *message) isSentBefore(next *message) bool {
	isOrdered := func(m *message) bool { return m.isAcknowledged() && m.to.exchange != later && m.manner != resent }
	return m.connection != nil && m.connection == next.connection && m.order.to < next.order.from && isOrdered(m) && isOrdered(next)
}

// mustPrecede reports whether a destination must make one first delivery before another.
func (l *ledger) mustPrecede(d *destination, first, second delivery) bool {
	a, b := l.arrivals[d][first.id], l.arrivals[d][second.id]
	inOnePartition := first.over == kafka && second.over == kafka && first.partition == second.partition
	if !a.isSentBefore(b.message) || (d.hasPartitions() && !inOnePartition) {
		return false
	}

	if d.kind == queueKind {
		hasOtherReaders := d.onward != nil || d.moves != nil
		if first.attachment != second.attachment || hasOtherReaders || l.mayHaveReturned(d, a, first) {
			return false
		}
	}
	return l.staysAhead(d, a, b)
}

// mayHaveReturned reports whether a consumer of a queue may have had a message before the given delivery.
func (l *ledger) mayHaveReturned(d *destination, a *arrival, got delivery) bool {
	// A delivery may be lost between nodes. It is repeated in its place only for a consumer that stays.
	if l.isCluster && (got.attachment < 0 || d.defersReturned()) {
		return true
	}

	for i, at := range l.attachments {
		// The broker may notice at any later time that a socket was dropped.
		wasGone := at.endsCleanly && at.life.to < a.arrives.from && at.session == "" && at.protocol != kafka
		keepsAll := at.life.to == forever && at.user == admin && a.copies == 1
		switch {
		case at.from != d.name || at.life.from > got.held.from || wasGone:
		case l.hasLock(i), i != got.attachment && !keepsAll:
			return true
		}
	}
	return false
}

// staysAhead reports whether a, which was published before b, is also ahead of b in a destination.
func (l *ledger) staysAhead(d *destination, a, b *arrival) bool {
	takeOneWay := len(a.via) == 1 && len(b.via) == 1 && a.source == b.source && a.isInOrder && b.isInOrder

	// An MQTT topic name and the routing key that corresponds to it are different record keys.
	haveOneKey := a.to == b.to && a.to.exchange != "" && a.protocol.isMQTT() == b.protocol.isMQTT()

	switch {
	case !takeOneWay, d.ordersByKey && !haveOneKey, d.kind == queueKind && a.priority != b.priority, l.mayBeWithheld(a.message, d):
		return false
	case a.copies > 1 && l.mayLoseCopy(d, a): // a repetition then looks like the first copy
		return false
	case a.source == nil:
		return true
	}

	from := a.source
	a, b = l.arrivals[from][a.id], l.arrivals[from][b.id]
	return l.forwardsInOrder(from, a) && l.staysAhead(from, a, b)
}

// mayLoseCopy reports whether a destination may have missed or discarded one copy of a message.
func (l *ledger) mayLoseCopy(d *destination, a *arrival) bool {
	mayLeave := slices.ContainsFunc(a.exits, func(e exit) bool { return !e.isInOrder })
	return mayLeave || !slices.Contains(l.certain(a.via[0], a.arrives), d)
}

// forwardsInOrder reports whether the route or shovel of a destination takes a message before those that are behind it.
func (l *ledger) forwardsInOrder(d *destination, a *arrival) bool {
	hasConsumers := slices.ContainsFunc(l.attachments, func(at attachment) bool { return at.from == d.name })
	if d.hasPartitions() || hasConsumers || d.moves != nil || len(l.deliveries[d][a.id]) > 0 {
		return false
	}

	// The second broker may return the messages of a lost connection only after the shovel has connected again.
	mayBePassed := d.defersReturned() || (isRemote(d.name) && d.kind == queueKind)
	return !mayBePassed || !(l.isDisturbed(a.stay) || a.stay.hasAny(l.interruptions))
}

// defersReturned reports whether others may pass a returned message, which waits for its retry or is close to its
// delivery limit.
func (d *destination) defersReturned() bool {
	return d.arguments["delayed-retry-type"] != nil || d.arguments.limit("delivery-limit") < defaultDeliveryLimit
}

// hasPartitions reports whether the log of a destination may have several partitions.
func (d *destination) hasPartitions() bool {
	if d.log != nil {
		return d.log.hasPartitions()
	}
	return d.kind == topicKind && !d.hasOnePartition
}

func TestOrderHoldsForFirstDeliveriesOfOnePublisher(t *testing.T) {
	for _, c := range []struct {
		name      string
		delivered []string
		change    func(j *journal, second *message)
		isBroken  bool
	}{
		{"a repetition", []string{"m1", "m2", "m1"}, func(*journal, *message) {}, false},
		{"reversed", []string{"m2", "m1"}, func(*journal, *message) {}, true},
		{"two publishers", []string{"m2", "m1"}, func(_ *journal, m *message) { m.connection = &connection{} }, false},
		{"a priority", []string{"m2", "m1"}, func(_ *journal, m *message) { m.priority = 9 }, false},
		{"a lost consumer", []string{"m2", "m1"}, func(j *journal, _ *message) { j.detach(j.attach(consumption{from: "jobs"}), false) }, false},
	} {
		in := newInstallation()
		in.create(queueKind, "jobs")
		j, conn := &journal{}, &connection{}
		for step := 1; step <= 2; step++ {
			j.record(&message{
				publication: publication{to: address{key: "jobs"}},
				id:          fmt.Sprint("m", step),
				connection:  conn,
				during:      period{step, step},
				order:       period{step, step},
				outcome:     outcome{answer: accepted},
			})
		}

		c.change(j, j.messages[1])
		for _, id := range c.delivered {
			j.take("jobs", content{body: id}, accept)
		}
		if found := newLedger(in, j.snapshot(), false).checkOrder(); (found != nil) != c.isBroken {
			t.Errorf("%s: got the violation %v, want one: %v", c.name, found, c.isBroken)
		}
	}
}
