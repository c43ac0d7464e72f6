package history

import (
	"cmp"
	"fmt"
	"slices"
	"time"
)

// Rules configures the guarantees that Check verifies.
type Rules struct {
	// Grace bounds the time to commit an ack and to detect a dead connection. After it, an
	// acked or in-flight message must not be redelivered.
	Grace time.Duration

	// Outages are the periods, in order, in which a node could not reach a quorum. Connections
	// stay open but acks cannot be committed, so this time does not count towards Grace.
	Outages []Period

	// Once says that producers are idempotent: a message may be in the log at most once, however often it was
	// published.
	Once bool
}

// Period is an interval of time.
type Period struct{ Begin, End time.Time }

// committed returns when an ack that was sent at the given time must be durable.
func (r Rules) committed(sent time.Time) time.Time {
	by := sent.Add(r.Grace)
	for _, o := range r.Outages {
		if o.End.After(sent) && o.Begin.Before(by) {
			by = by.Add(min(o.End.Sub(o.Begin), o.End.Sub(sent)))
		}
	}
	return by
}

// Violation is a breach of one of the broker's guarantees.
type Violation struct {
	Kind    string // lost, invented, duplicate, order, again, twice, unmarked
	Payload string
	Detail  string
}

// String implements fmt.Stringer.
func (v Violation) String() string { return v.Kind + " " + v.Payload + ": " + v.Detail }

// Check returns all violations. Replayed must be called first.
func (t *Topic) Check(r Rules) []Violation {
	t.mu.Lock()
	defer t.mu.Unlock()
	c := checker{rules: r, first: map[string]int{}, count: map[string]int{}}
	if !t.replayed {
		return []Violation{{Kind: "unread", Detail: "the log of " + t.Name + " was not replayed"}}
	}
	for offset, payload := range t.log {
		c.count[payload]++
		if c.count[payload] == 1 {
			c.first[payload] = offset
		}
		if m := t.messages[payload]; m == nil || len(m.attempts) == 0 {
			c.add("invented", payload, "in the log at %d, never published", offset)
		}
	}
	for payload, m := range t.messages {
		c.stored(payload, m)
		c.held(payload, m)
	}
	c.realTime(t)
	c.connections(t)
	slices.SortFunc(c.found, func(a, b Violation) int {
		return cmp.Or(cmp.Compare(a.Kind, b.Kind), cmp.Compare(a.Payload, b.Payload))
	})
	return c.found
}

type checker struct {
	rules Rules
	first map[string]int // offset of the first copy
	count map[string]int
	found []Violation
}

func (c *checker) add(kind, payload, detail string, args ...any) {
	c.found = append(c.found, Violation{kind, payload, fmt.Sprintf(detail, args...)})
}

// stored checks that a confirmed or delivered message is in the log, and that the log has no more copies of it than
// there were attempts that may have stored one.
func (c *checker) stored(payload string, m *message) {
	n := c.count[payload]
	ok := 0
	unknown := 0
	for _, a := range m.attempts {
		switch a.Outcome {
		case OK:
			ok++
		case Unknown:
			unknown++
		}
	}
	switch {
	case ok > 0 && n == 0:
		a := m.confirmed()
		c.add("lost", payload, "confirmed to %s at %s, not in the log", a.Producer, clock(a.End))
	case n > ok+unknown, c.rules.Once && n > 1:
		c.add("duplicate", payload, "%d copies of %d confirmed and %d unknown attempts", n, ok, unknown)
	case len(m.attempts) == 0 && len(m.held) > 0 && n == 0:
		c.add("invented", payload, "delivered to %s, never published", m.held[0].Member)
	case len(m.held) > 0 && n == 0:
		// Only committed messages may be delivered.
		c.add("lost", payload, "delivered to %s at %s, not in the log", m.held[0].Member, clock(m.held[0].Begin))
	}
}

// held checks that a group delivers a message to one consumer at a time, marks
// redeliveries and stops after an ack.
func (c *checker) held(payload string, m *message) {
	held := slices.Clone(m.held)
	slices.SortStableFunc(held, func(a, b *Holding) int { return a.Begin.Compare(b.Begin) })
	for i, a := range held {
		for _, b := range held[i+1:] {
			if a.Group != b.Group || c.count[payload] > 1 {
				continue // another group, or perhaps another copy
			}
			c.pair(payload, a, b)
		}
	}
}

// pair checks two deliveries of one message in the same group, of which a began first. It reports "again" for a
// redelivery after a committed ack, "twice" for a delivery while another consumer still holds the message, and
// "unmarked" for a redelivery without the redelivered flag.
func (c *checker) pair(payload string, a, b *Holding) {
	alive := a.Over
	if alive.IsZero() {
		alive = time.Now()
	}
	if !a.Settled.IsZero() {
		if sure := c.rules.committed(a.Settled); alive.After(sure) && b.Begin.After(sure) {
			c.add("again", payload, "%s: settled by %s at %s, delivered to %s at %s",
				a.Group, a.Member, clock(a.Settled), b.Member, clock(b.Begin))
		}
	} else if b.Begin.Add(c.rules.Grace).Before(alive) {
		c.add("twice", payload, "%s: %s has it since %s and is connected until %s, delivered to %s at %s",
			a.Group, a.Member, clock(a.Begin), clock(alive), b.Member, clock(b.Begin))
	}
	// Deliveries through different nodes may arrive out of order.
	crossed := a.Marked && b.Begin.Before(a.Begin.Add(c.rules.Grace))
	if !b.Marked && a.Member != b.Member && !crossed {
		c.add("unmarked", payload, "%s: to %s at %s (marked: %v), again to %s at %s, not marked as redelivered",
			a.Group, a.Member, clock(a.Begin), a.Marked, b.Member, clock(b.Begin))
	}
}

// realTime checks that the log follows real time: if the publish of one message began after another message was
// confirmed, the later message must have the higher offset.
func (c *checker) realTime(t *Topic) {
	var latest time.Time // the latest start of a publish among the messages at lower offsets
	var client string
	for offset, payload := range t.log {
		m := t.messages[payload]
		if m == nil || len(m.attempts) == 0 || c.first[payload] != offset {
			continue
		}
		if a := m.confirmed(); a != nil && a.End.Before(latest) {
			c.add("order", payload, "at %d, confirmed at %s, behind %s, whose publishing began at %s",
				offset, clock(a.End), client, clock(latest))
		}
		if begin := m.attempts[0].Begin; begin.After(latest) {
			latest, client = begin, payload
		}
	}
}

// connections checks that each connection's messages are stored in publish order.
func (c *checker) connections(t *Topic) {
	type connection struct {
		producer string
		epoch    int
	}
	last := map[connection]int{}
	for offset, payload := range t.log {
		m := t.messages[payload]
		if m == nil || len(m.attempts) != 1 || c.first[payload] != offset {
			continue // cannot tell which attempt was stored
		}
		a := m.attempts[0]
		by := connection{a.Producer, a.Epoch}
		if before, ok := last[by]; ok && a.Seq < before {
			c.add("order", payload, "at %d: number %d of connection %d of %s, behind number %d",
				offset, a.Seq, a.Epoch, a.Producer, before)
			continue
		}
		last[by] = a.Seq
	}
}

func clock(t time.Time) string { return t.Format("15:04:05.000") }
