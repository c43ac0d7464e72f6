// Package history records client operations and checks them for loss, phantom messages,
// duplicates, reordering and redelivery after an ack. It is protocol-independent.
package history

import (
	"fmt"
	"strings"
	"sync"
	"time"
)

// Outcome is what a publisher knows about one attempt.
type Outcome uint8

const (
	Unknown Outcome = iota // no answer; the message may or may not be stored
	OK                     // confirmed
	Refused                // certainly not stored
)

// Attempt is one publish of one message.
type Attempt struct {
	Producer string
	Epoch    int // grows with each connection of the producer
	Seq      int // order on that connection
	Begin    time.Time
	End      time.Time // when the outcome became known, or the publisher gave up
	Outcome  Outcome
}

// message holds the publish attempts and the deliveries of one payload.
type message struct {
	attempts []*Attempt
	held     []*Holding
}

// Holding records one delivery of a message, and for how long the consumer held the message.
type Holding struct {
	Group, Member string
	Marked        bool // the broker flagged the delivery as redelivered
	Begin         time.Time
	Settled       time.Time // when the acceptance was sent; zero: never
	Over          time.Time // when the consumer's connection ended; zero: not yet
}

// Topic is the history of one topic. Its methods may be called concurrently.
type Topic struct {
	Name string

	mu       sync.Mutex
	messages map[string]*message
	log      []string // payloads by offset, as replayed at the end
	replayed bool
}

// NewTopic returns an empty history.
func NewTopic(name string) *Topic { return &Topic{Name: name, messages: map[string]*message{}} }

func (t *Topic) message(payload string) *message {
	m := t.messages[payload]
	if m == nil {
		m = &message{}
		t.messages[payload] = m
	}
	return m
}

// Publish records the start of an attempt. The returned function records the outcome, and only its first call counts.
// An attempt without a recorded outcome is Unknown.
func (t *Topic) Publish(payload, producer string, epoch, seq int) func(Outcome) {
	a := &Attempt{Producer: producer, Epoch: epoch, Seq: seq, Begin: time.Now()}
	t.mu.Lock()
	defer t.mu.Unlock()
	m := t.message(payload)
	m.attempts = append(m.attempts, a)
	return func(o Outcome) {
		t.mu.Lock()
		defer t.mu.Unlock()
		if a.End.IsZero() {
			a.Outcome, a.End = o, time.Now()
		}
	}
}

// Deliver records a delivery and returns a handle for recording its outcome.
func (t *Topic) Deliver(payload, group, member string, marked bool) *Delivery {
	t.mu.Lock()
	defer t.mu.Unlock()
	h := &Holding{Group: group, Member: member, Marked: marked, Begin: time.Now()}
	m := t.message(payload)
	m.held = append(m.held, h)
	return &Delivery{topic: t, holding: h}
}

// Delivery is the handle with which a consumer records what became of a delivered message.
type Delivery struct {
	topic   *Topic
	holding *Holding
}

// Settle notes that the acceptance has been sent.
func (d *Delivery) Settle() { d.note(&d.holding.Settled) }

// End notes that the consumer's connection is over.
func (d *Delivery) End() { d.note(&d.holding.Over) }

func (d *Delivery) note(at *time.Time) {
	d.topic.mu.Lock()
	defer d.topic.mu.Unlock()
	if at.IsZero() {
		*at = time.Now()
	}
}

// Replayed sets the final contents of the log.
func (t *Topic) Replayed(log []string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.log, t.replayed = log, true
}

// Counts holds the totals for a summary. Unknown counts the attempts that the publisher gave up without an answer.
type Counts struct{ Messages, Confirmed, Unknown, Refused, Deliveries, Settled, Logged int }

// Counts returns totals.
func (t *Topic) Counts() (c Counts) {
	t.mu.Lock()
	defer t.mu.Unlock()
	c.Logged = len(t.log)
	for _, m := range t.messages {
		if len(m.attempts) > 0 {
			c.Messages++
		}
		for _, a := range m.attempts {
			switch a.Outcome {
			case OK:
				c.Confirmed++
			case Refused:
				c.Refused++
			default:
				if !a.End.IsZero() {
					c.Unknown++
				}
			}
		}
		c.Deliveries += len(m.held)
		for _, h := range m.held {
			if !h.Settled.IsZero() {
				c.Settled++
			}
		}
	}
	return c
}

// Undelivered returns confirmed payloads that no member of a group has accepted.
func (t *Topic) Undelivered(group string) (payloads []string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for payload, m := range t.messages {
		if m.confirmed() == nil {
			continue
		}
		accepted := false
		for _, h := range m.held {
			accepted = accepted || (h.Group == group && !h.Settled.IsZero())
		}
		if !accepted {
			payloads = append(payloads, payload)
		}
	}
	return payloads
}

// Describe lists the publish attempts and deliveries of one message, for failure reports.
func (t *Topic) Describe(payload string) string {
	t.mu.Lock()
	defer t.mu.Unlock()
	var events []string
	m := t.message(payload)
	for _, a := range m.attempts {
		events = append(events, fmt.Sprintf("published at %s (confirmed: %v)", clock(a.Begin), a.Outcome == OK))
	}
	for _, h := range m.held {
		events = append(events, fmt.Sprintf("delivered to %s at %s (accepted: %v)",
			h.Member, clock(h.Begin), !h.Settled.IsZero()))
	}
	return strings.Join(events, "; ")
}

// confirmed returns the first attempt that was confirmed.
func (m *message) confirmed() *Attempt {
	for _, a := range m.attempts {
		if a.Outcome == OK {
			return a
		}
	}
	return nil
}
