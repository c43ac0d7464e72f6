package shovel

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
)

// maxHangUps is how often a broker must hang up on a message before that counts as a denial.
const maxHangUps = 3

// errBehindDenied is the outcome of a message that was not sent. It never makes that message a dead letter.
var errBehindDenied = Denial(errors.New("an earlier message for the same topic is denied"))

// destination is what another broker permits or denies: an MQTT topic, or an exchange and a routing key.
type destination struct{ exchange, key string }

func destinationOf(m *Message) destination { return destination{m.Exchange, m.Key} }

// String names the destination in errors.
func (d destination) String() string {
	if d.exchange == "" {
		return fmt.Sprintf("%.200q", d.key)
	}
	return fmt.Sprintf("%.200q at exchange %q", d.key, d.exchange)
}

// deniedMessages holds the messages that another broker has denied, and the later ones for the same
// destinations, while the forwarder sends those for other destinations.
//
// A denial does not say whether one topic is forbidden or the whole account. If the broker accepts a later message, the
// account works, and the held messages before the accepted message are "overtaken". They are sent again, and a message
// that is denied again becomes a dead letter. The messages of a revoked account are never overtaken, so they wait.
//
// Some brokers refuse a message by closing the connection. That counts as a denial once it has happened maxHangUps times.
// A bad link looks the same, so such a message is overtaken only by one that the broker accepts afterwards. The exception
// is a full window, which has no room for another message.
type deniedMessages struct {
	window      *window
	acceptances int64                      // the number of messages that the target has accepted
	held        map[destination][]*Message // each list is in order, and is not empty
	accepted    int64                      // the order of the newest message that the target has accepted
	probed      int64                      // the order of the latest result of takeInTurn
}

func byOrder(a, b *Message) int { return cmp.Compare(a.order, b.order) }

func (d *deniedMessages) isEmpty() bool { return len(d.held) == 0 }

// topics returns the number of destinations for which messages are held.
func (d *deniedMessages) topics() int { return len(d.held) }

// holdsEarlier reports whether m must wait behind a message for the same destination.
func (d *deniedMessages) holdsEarlier(m *Message) bool {
	if d.isEmpty() {
		return false
	}
	list := d.held[destinationOf(m)]
	return len(list) > 0 && list[0].order < m.order
}

// wasOvertaken reports whether the target has accepted a message that is later than m.
func (d *deniedMessages) wasOvertaken(m *Message) bool {
	return m.order < d.accepted && (m.heldAt < d.acceptances || d.window.isFull())
}

// isOvertaken reports whether the oldest message of a destination was overtaken.
func (d *deniedMessages) isOvertaken() bool { return slices.ContainsFunc(d.heads(), d.wasOvertaken) }

// noteHangUp turns the outcome of m into a denial if it is a repeated HangUp.
func (d *deniedMessages) noteHangUp(m *Message) {
	if _, ok := m.Err.(hangUp); !ok {
		return
	}

	m.hangUps++
	if m.hangUps == maxHangUps {
		m.heldAt = d.acceptances
	}
	if m.hangUps >= maxHangUps {
		m.Err = Denial(fmt.Errorf("the broker hangs up on a message of %d bytes for %s (%v)",
			len(m.View.Value), destinationOf(m), m.Err))
	}
}

// setAside holds the denied messages of an attempt, and returns the others. It also holds a message that was accepted
// after a denied message for the same destination. That message is sent again later, so that the newest message is
// stored last.
func (d *deniedMessages) setAside(batch []*Message) (done []*Message) {
	done = make([]*Message, 0, len(batch))
	for _, m := range batch {
		accepted := m.Err == nil && !m.Omit
		if isDenial(m.Err) || (accepted && d.holdsEarlier(m)) {
			d.hold(m)
			continue
		}

		if accepted {
			d.accepted = max(d.accepted, m.order)
			d.acceptances++
		}
		done = append(done, m)
	}
	return done
}

func (d *deniedMessages) hold(m *Message) {
	if d.held == nil {
		d.held = map[destination][]*Message{}
	}
	m.Stored = false
	to := destinationOf(m)
	at, _ := slices.BinarySearchFunc(d.held[to], m, byOrder)
	d.held[to] = slices.Insert(d.held[to], at, m)
}

// heads returns the oldest message of each destination, in order.
func (d *deniedMessages) heads() []*Message {
	heads := make([]*Message, 0, len(d.held))
	for _, list := range d.held {
		heads = append(heads, list[0])
	}
	slices.SortFunc(heads, byOrder)
	return heads
}

// takeOldest removes the oldest message. d must not be empty.
func (d *deniedMessages) takeOldest() *Message { return d.takeHead(d.heads()[0]) }

// takeInTurn removes and returns the oldest message of one destination, and goes through the destinations in turn with
// each call. It skips the destination with the oldest message of all. d must hold messages for several destinations.
func (d *deniedMessages) takeInTurn() *Message {
	others := d.heads()[1:]
	next := others[max(slices.IndexFunc(others, func(m *Message) bool { return m.order > d.probed }), 0)]
	d.probed = next.order
	return d.takeHead(next)
}

func (d *deniedMessages) takeHead(m *Message) *Message {
	to := destinationOf(m)
	d.replace(to, d.held[to][1:])
	return m
}

// takeAll removes all messages, and returns them in order.
func (d *deniedMessages) takeAll() []*Message {
	all := slices.Concat(slices.Collect(maps.Values(d.held))...)
	clear(d.held)
	slices.SortFunc(all, byOrder)
	return all
}

// takeExpired removes the messages that have expired.
func (d *deniedMessages) takeExpired() (all []*Message) {
	for to, list := range d.held {
		live, expired := cutExpired(list)
		d.replace(to, live)
		all = append(all, expired...)
	}
	return all
}

func (d *deniedMessages) replace(to destination, list []*Message) {
	if len(list) == 0 {
		delete(d.held, to)
	} else {
		d.held[to] = list
	}
}

// reason says why the messages wait. d must not be empty.
func (d *deniedMessages) reason() error {
	oldest := d.heads()[0]
	return fmt.Errorf("the messages for %s wait until they are permitted, or one for another topic is accepted: %v",
		destinationOf(oldest), cmp.Or(oldest.Err, errBehindDenied))
}
