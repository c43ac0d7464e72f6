package amqp10

import (
	"cmp"
	"slices"

	"github.com/trivium-mq/trivium/kernel"
)

// delivery is a record that a consumer holds.
type delivery struct {
	number int64     // counts the session's deliveries; its low 32 bits are the delivery ID
	link   *consumer // nil once it is settled
	id     kernel.RecordID

	timedOut bool // the record has returned to its queue; see timeout.go
}

// unsettled holds a session's deliveries in order, so that the cost of a disposition depends on the number of
// deliveries that it settles and not on the width of its range. Settled entries are removed once they are more than
// half of all entries.
type unsettled struct {
	entries []delivery
	settled int
}

func (u *unsettled) len() int { return len(u.entries) - u.settled }

// add adds a delivery with a number above all others.
func (u *unsettled) add(d delivery) { u.entries = append(u.entries, d) }

// settle calls take for each unsettled delivery with a number from first to last, and removes those for which take
// returns true. take may call add.
func (u *unsettled) settle(first, last int64, take func(delivery) bool) {
	i, _ := slices.BinarySearchFunc(u.entries, first, func(d delivery, n int64) int { return cmp.Compare(d.number, n) })
	for end := len(u.entries); i < end && u.entries[i].number <= last; i++ {
		if u.entries[i].link != nil && take(u.entries[i]) {
			u.entries[i].link = nil
			u.settled++
		}
	}

	if u.settled > u.len() {
		u.entries = slices.DeleteFunc(u.entries, func(d delivery) bool { return d.link == nil })
		u.settled = 0
	}
}
