package laws

import (
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// A message is one publish. Its ID is unique in the run, and begins its body.
type message struct {
	publication
	id         string
	during     period      // in which the broker has routed it, if at all
	connected  int         // the step at which its connection was opened
	connection *connection // nil for a will
	sent       time.Time
	order      period // from the publish to its answer, in the ticks of the journal, which are finer than steps
	outcome
}

// padding follows the ID in a body; see paddingOf.
const padding = "~"

func (m *message) body() string { return m.id + paddingOf(m.padding) }

func (m *message) size() int { return len(m.id) + m.padding }

func idOf(body string) string {
	id, _, _ := strings.Cut(body, padding)
	return strings.Clone(id) // the journal must not keep a large body
}

func (m *message) isAcknowledged() bool { return m.answer == accepted || m.answer == unroutable }

// isInFailedCommit reports whether a message is part of an AMQP transaction whose commit has failed. Such a commit is not
// atomic, and ends at its first refusal, so the broker may store the message after the answer.
func (m *message) isInFailedCommit() bool {
	return m.protocol == amqp091 && m.manner == committed && m.answer == refused
}

// A disposition is what a consumer does with a message.
type disposition string

const (
	accept  disposition = "accept"
	reject  disposition = "reject"
	requeue disposition = "requeue" // counts as a failed delivery
	release disposition = "release" // of AMQP 1.0, which does not
	hold    disposition = "hold"    // until a later step, or until the consumer leaves
)

// A delivery is a message that a client has received from a destination.
type delivery struct {
	content
	id         string
	from       string
	received   time.Time
	held       period // from its arrival to its disposition
	attachment int    // index in the attachments, or -1 for a single read
	disposition
	certainty
}

// A certainty says what a client knows about the effect of its disposition.
type certainty int

const (
	sentOnly  certainty = iota // it counts if the connection has lasted
	unsure                     // it may have had no effect
	confirmed                  // the broker has applied it. A kill may undo it
	durable                    // nothing may undo it
)

// An attachment is one connection of a consumer.
type attachment struct {
	consumption
	life        period
	began       time.Time
	endsCleanly bool
}

// A history is what the clients of a run have seen.
type history struct {
	messages    []*message
	deliveries  []delivery
	attachments []attachment
}

// A journal records the history. It is safe for concurrent use. A message does not change once it is recorded.
type journal struct {
	step  atomic.Int64 // installation.now, for clients in the background
	ticks atomic.Int64

	mu sync.Mutex
	history
}

func (j *journal) now() int { return int(j.step.Load()) }

func (j *journal) tick() int { return int(j.ticks.Add(1)) }

// snapshot returns a copy of the history.
func (j *journal) snapshot() history {
	j.mu.Lock()
	defer j.mu.Unlock()
	return history{slices.Clone(j.messages), slices.Clone(j.deliveries), slices.Clone(j.attachments)}
}

// received returns the number of deliveries.
func (j *journal) received() int {
	j.mu.Lock()
	defer j.mu.Unlock()
	return len(j.deliveries)
}

func (j *journal) record(messages ...*message) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.messages = append(j.messages, messages...)
}

// take records a message that a client has read and settled at once, and returns the index of the delivery.
func (j *journal) take(from string, got content, d disposition) int {
	index := j.receive(from, got, -1)
	j.settle(index, d, confirmed)
	return index
}

// receive records a message that a consumer holds, and returns the index of the delivery.
func (j *journal) receive(from string, got content, attachment int) int {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.deliveries = append(j.deliveries, delivery{
		from:        from,
		content:     got,
		id:          idOf(got.body),
		received:    time.Now(),
		held:        since(j.now()),
		attachment:  attachment,
		disposition: hold,
	})
	return len(j.deliveries) - 1
}

func (j *journal) settle(index int, d disposition, c certainty) {
	j.mu.Lock()
	defer j.mu.Unlock()
	settled := &j.deliveries[index]
	settled.held.to = min(settled.held.to, j.now())
	settled.disposition = d
	settled.certainty = c
}

// attach records a connection of a consumer, and returns its index.
func (j *journal) attach(c consumption) int {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.attachments = append(j.attachments, attachment{consumption: c, life: since(j.now()), began: time.Now()})
	return len(j.attachments) - 1
}

func (j *journal) detach(index int, cleanly bool) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.attachments[index].life.to = j.now()
	j.attachments[index].endsCleanly = cleanly
}

// replace records what has become of a will.
func (j *journal) replace(old, current *message) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.messages[slices.Index(j.messages, old)] = current
}
