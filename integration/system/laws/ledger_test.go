package laws

import (
	"cmp"
	"slices"
	"strings"
	"time"
)

// A ledger follows each message through an installation. It applies no rule of the broker to the letter, because
// timing decides most outcomes. It finds what is possible: where a message may have arrived, in how many copies, and
// by which exits it may have left without a consumer's acknowledgement.
//
// An exit needs evidence about that one message. For example, a message may have overflowed from a queue with a limit
// of three only if three later messages may have arrived before the queue was next seen empty.
//
// Messages flow in one direction, so the ledger visits each destination once, after all that can feed it.
type ledger struct {
	*installation
	history
	isCluster bool

	byID       map[string]*message
	arrivals   map[*destination]map[string]*arrival   // by the ID of the message
	deliveries map[*destination]map[string][]delivery // the same
}

// many is the number of copies of a message that may have been repeated any number of times.
const many = 1 << 20

// An arrival says that a message may have reached a destination.
type arrival struct {
	*message
	via       []address
	arrives   period
	stay      period // from its earliest arrival until it has certainly left
	copies    int
	isDirect  bool // it came only from its publisher, so it has the message's order
	expires   bool
	exits     []exit
	mayBeBare bool // it may have lost all its properties

	// These describe its way if it has only one.
	source    *destination // that has passed it on, or nil
	isInOrder bool         // as in the exit by which it came
}

// An exit is a way for a message to leave a destination, or its publisher.
type exit struct {
	reason  string   // why it leaves. If to is nil, the message is discarded for this reason
	to      *address // where it is published
	during  period
	repeats bool // it may be published more than once
	expires bool // it keeps a short TTL

	isInOrder       bool // messages arrive in the order in which they take this exit
	dropsProperties bool // it leads over MQTT 3.1.1

	// The reasons for a discard if to leads nowhere, or to a full queue. Without one, the message waits instead.
	unroutable, refused string
}

func (r *run) ledger() *ledger {
	return newLedger(r.installation, r.journal.snapshot(), len(r.cluster.Nodes) > 1)
}

func newLedger(in *installation, h history, isCluster bool) *ledger {
	l := &ledger{
		installation: in,
		history:      h,
		isCluster:    isCluster,
		byID:         map[string]*message{},
		arrivals:     map[*destination]map[string]*arrival{},
		deliveries:   map[*destination]map[string][]delivery{},
	}

	for _, d := range in.destinations {
		l.arrivals[d] = map[string]*arrival{}
		l.deliveries[d] = map[string][]delivery{}
	}

	for _, got := range h.deliveries {
		if d := in.destinationAt(got.from, got.held.from); d != nil {
			l.deliveries[d][got.id] = append(l.deliveries[d][got.id], got)
		}
	}

	for _, m := range h.messages {
		l.byID[m.id] = m
		l.enter(m)
	}

	for _, d := range in.inOrderOfFlow() {
		for _, a := range l.arrivals[d] {
			a.stay = l.stay(d, a)
		}
		for _, a := range l.arrivals[d] {
			a.exits = l.exits(d, a)
			l.forward(d, a)
		}
	}
	return l
}

// inOrderOfFlow returns the destinations, each after all that can pass messages to it.
func (in *installation) inOrderOfFlow() (order []*destination) {
	visited := map[*destination]bool{}
	var visit func(d *destination)
	visit = func(d *destination) {
		if visited[d] {
			return
		}
		visited[d] = true

		for _, target := range d.targets() {
			for _, next := range in.possible(target, since(0)) {
				visit(next)
			}
		}
		order = append(order, d)
	}

	for _, d := range in.destinations {
		visit(d)
	}
	slices.Reverse(order)
	return order
}

// deadLetterTargets returns the addresses to which a queue has ever sent its dead letters.
func (d *destination) deadLetterTargets() (all []address) {
	for _, e := range d.eras {
		if target := e.deadLetterTarget(); target != nil {
			all = append(all, *target)
		}
	}
	return all
}

// targets returns the addresses to which a destination has ever passed messages.
func (d *destination) targets() (all []address) {
	all = d.deadLetterTargets()
	for _, m := range d.moves {
		all = append(all, m.to)
	}
	if d.onward != nil {
		all = append(all, d.onward.to, address{key: d.onward.deadLetters})
	}
	return all
}

// isDisturbed reports whether a leader may have changed in a period. An overloaded cluster holds elections at any time.
func (l *ledger) isDisturbed(during period) bool { return l.isCluster || during.hasAny(l.restarts) }

// publish returns the exit by which a message leaves its publisher.
func (l *ledger) publish(m *message) exit {
	e := exit{to: &m.to, during: m.during, expires: m.ttl == shortTTL, unroutable: excused, isInOrder: m.schedule == unscheduled}
	switch {
	case m.manner == asWill:
		e.refused = "will_failed"
		e.repeats = l.isDisturbed(m.during)
	case m.to.exchange == later: // a due message ignores length limits
	case m.protocol == kafka && m.manner == plainly:
		e.repeats = l.isDisturbed(m.during) // the producer tries again
	case m.isInFailedCommit():
		e.during = since(m.during.from)
	}
	return e
}

// enter adds the arrivals that a publish may have caused by itself.
func (l *ledger) enter(m *message) {
	e := l.publish(m)
	reached := l.possible(m.to, m.during)

	// A binding to a destination that is denied to the publisher does not count as a match, so the alternate exchange
	// may get the message.
	if slices.ContainsFunc(reached, func(d *destination) bool { return l.mayBeWithheld(m, d) }) {
		never := func(_, _ period) bool { return false }
		reached = l.reach(m.to, m.during, period.overlaps, never)
	}

	for _, d := range reached {
		if !l.isWithheld(m, d) {
			a := l.arrive(d, m, e, 1)
			a.isDirect = e.during.to != forever
		}
	}
}

// forward adds the arrivals that the exits of a message may have caused.
func (l *ledger) forward(d *destination, a *arrival) {
	if l.isWithdrawn(a.message) {
		return
	}

	for _, e := range a.exits {
		if e.to == nil {
			continue
		}
		for _, next := range l.possible(*e.to, e.during) {
			copied := l.arrive(next, a.message, e, a.copies)
			copied.isDirect = false
			copied.source = d
			copied.mayBeBare = copied.mayBeBare || a.mayBeBare || e.dropsProperties
		}
	}
}

// isWithdrawn reports whether a message must not be delivered anywhere. It may still take room in a queue for a while.
func (l *ledger) isWithdrawn(m *message) bool {
	mayBeUndone := m.manner == asWill && since(m.during.from).hasAny(l.kills)
	return m.answer == withdrawn && !mayBeUndone
}

// arrive adds the copies of a message that an exit leads to a destination.
func (l *ledger) arrive(d *destination, m *message, e exit, copies int) *arrival {
	a := l.arrivals[d][m.id]
	if a == nil {
		a = &arrival{message: m, arrives: e.during}
		l.arrivals[d][m.id] = a
	}

	// An MQTT 5 client gets a copy for each subscription that matches.
	if d.kind == sessionKind {
		copies *= l.subscriptions(d, *e.to, e.during, period.overlaps)
	}

	// Each partition drops duplicates by itself, and a retry may go to another partition once the topic has more of them.
	isDeduplicated := m.manner == twice || (m.manner == asWill && l.hasRefusingQueue(m.to, m.during))
	for _, step := range cmp.Or(d.log, d).expansions {
		if isDeduplicated && m.during.hasAny([]int{step}) {
			copies++
		}
	}

	// A subscriber without a persistent session does not recognize every retry.
	isRetried := m.manner == twice || m.manner == resent || l.isDisturbed(e.during)
	if e.repeats || (d.temporary && isRetried) {
		copies = many
	}

	a.via = append(a.via, *e.to)
	a.arrives = period{min(a.arrives.from, e.during.from), max(a.arrives.to, e.during.to)}
	a.copies = min(a.copies+copies, many)
	a.expires = a.expires || e.expires
	a.isInOrder = e.isInOrder
	return a
}

// subscriptions counts the links of a session that match an address.
func (l *ledger) subscriptions(d *destination, a address, during period, counts func(life, during period) bool) (n int) {
	for _, link := range l.links {
		if link.to == d.name && link.matches(a) && counts(link.life, during) {
			n++
		}
	}
	return n
}

// stay returns the period in which a message may have been in a destination. The message has left when the destination
// is next seen empty, unless a kill, or for a route an election, undoes an acknowledgement afterwards.
func (l *ledger) stay(d *destination, a *arrival) period {
	for _, empty := range d.emptyAt {
		mayReturn := since(empty).hasAny(l.kills) || (d.kind == routeKind && l.isCluster)
		if empty > a.arrives.to && !mayReturn {
			return period{a.arrives.from, empty}
		}
	}
	return since(a.arrives.from)
}

// exits returns the ways in which a message may have left a destination, other than by a consumer's acknowledgement.
func (l *ledger) exits(d *destination, a *arrival) (all []exit) {
	for _, reason := range l.removals(d, a) {
		all = append(all, exit{reason: reason})
	}

	eras := d.during(a.stay)
	for i, s := range d.during(d.lifetime(a)) {
		for _, reason := range l.deaths(d, a, s) {
			all = append(all, l.exitsOfDeath(a, reason, eras[i:])...)
		}
	}

	for _, m := range d.moves {
		// A move that waits for room may start late.
		if moving := (period{m.started, a.stay.to}); m.started <= a.stay.to {
			all = append(all, exit{reason: "moved", to: &m.to, during: moving, repeats: true, expires: a.expires})
		}
	}

	if d.onward != nil && d.onward.created <= a.stay.to {
		all = append(all, l.transfers(d, a)...)
	}
	return all
}

// lifetime returns the part of a message's stay in which it may have died. After that, only its dead letter may wait.
func (d *destination) lifetime(a *arrival) period {
	for _, step := range d.onlyDeadAt {
		if step > a.arrives.to {
			return period{a.stay.from, min(step, a.stay.to)}
		}
	}
	return a.stay
}

// exitsOfDeath returns the exits of a message that has died under the first of some settings, which the others followed.
func (l *ledger) exitsOfDeath(a *arrival, reason string, eras []settings) (all []exit) {
	s := eras[0]
	isKept := reason == "delivery_limit" && s.hasDefaultLimit()
	switch {
	case s.deadLetterTarget() != nil:
	case isKept:
		return nil
	default:
		return []exit{{reason: reason}}
	}

	// A dead letter that waits keeps its exchange until another is set.
	for _, later := range eras {
		e := exit{reason: reason, to: later.deadLetterTarget(), during: a.stay, repeats: l.isDisturbed(a.stay)}
		if !s.keepsDeadLetters() && !isKept {
			e.unroutable = "dead_letter_failed"
			if reason == "max_length" { // any other waits, and no plan has more than may wait
				e.refused = "dead_letter_failed"
			}
		}
		if e.to != nil {
			all = append(all, e)
		}
	}
	return all
}

// removals returns the reasons for which a message may have been discarded without a dead letter.
func (l *ledger) removals(d *destination, a *arrival) (reasons []string) {
	if slices.ContainsFunc(exceptions, func(e exception) bool { return e.applies(l, d, a) }) {
		reasons = append(reasons, excused)
	}
	for _, f := range avoidedFaults() {
		if f.discards != nil && f.discards(l, d, a) {
			reasons = append(reasons, f.reason)
		}
	}

	if !d.exists() && d.life.to <= a.stay.to {
		reasons = append(reasons, "deleted")
	}

	// A purge spares the messages that consumers hold.
	for _, purge := range d.purges {
		now := period{purge, purge}
		isHeld := a.copies == 1 && slices.ContainsFunc(l.deliveries[d][a.id], func(got delivery) bool {
			return got.held.covers(now) && l.attachments[got.attachment].life.covers(now) && !l.hasLock(got.attachment)
		})
		if a.stay.overlaps(now) && !isHeld {
			reasons = append(reasons, "purged")
		}
	}
	return reasons
}

// hasLock reports whether the messages of an attachment may return to their queue while it lasts. A Kafka consumer holds
// a record for 30 s, or until the leader changes.
func (l *ledger) hasLock(index int) bool {
	const lock = 25 * time.Second
	a := l.attachments[index]
	return a.protocol == kafka && (l.isDisturbed(a.life) || time.Since(a.began) > lock)
}

// deaths returns the reasons for which a queue with the given settings may have made a message a dead letter.
func (l *ledger) deaths(d *destination, a *arrival, s settings) (reasons []string) {
	// A message keeps the TTL that its queue had when it arrived.
	if a.expires || s.expires() || slices.ContainsFunc(d.during(a.arrives), settings.expires) {
		reasons = append(reasons, "expired")
	}
	if !s.refuses() && l.mayOverflow(d, a, s) {
		reasons = append(reasons, "max_length")
	}
	if slices.ContainsFunc(l.deliveries[d][a.id], func(got delivery) bool { return got.disposition == reject }) {
		reasons = append(reasons, "rejected")
	}
	if l.failures(d, a) > s.limit("delivery-limit") {
		reasons = append(reasons, "delivery_limit")
	}

	if l.mayBeAbandoned(d, a) {
		reasons = append(reasons, "abandoned")
	}
	return reasons
}

// mayBeAbandoned reports whether an MQTT session may have ended while it held a message with QoS 2. Such a message never
// goes to another consumer.
func (l *ledger) mayBeAbandoned(d *destination, a *arrival) bool {
	return slices.ContainsFunc(l.attachments, func(at attachment) bool {
		hasEnded := at.life.to != forever && a.stay.hasAny([]int{at.life.to})
		return at.from == d.name && at.qos == 2 && at.session == "" && hasEnded
	})
}

// mayOverflow reports whether enough messages may have been behind a message to push it out of a queue.
func (l *ledger) mayOverflow(d *destination, a *arrival, s settings) bool {
	if !s.exceeded(many, many*a.size()) {
		return false
	}

	// Partitions, priorities and delays let a message leave before an older one.
	hasPartitions := d.log != nil && d.log.kind == topicKind
	isOrdered := !hasPartitions && a.priority == 0 && s["delayed-retry-type"] == nil && !s.keepsDeadLetters()

	messages, bytes := 0, 0
	for _, other := range l.arrivals[d] {
		isOlder := other.arrives.to < a.arrives.from || (other.isDirect && other.order.to < a.order.from)
		if other.stay.overlaps(a.stay) && !(isOrdered && isOlder && other.priority == 0) {
			messages += other.copies
			bytes += other.copies * other.size()
		}
	}
	return s.exceeded(messages, bytes)
}

// hasRefusingQueue reports whether an address may have led to a queue that refuses messages while it is full.
func (l *ledger) hasRefusingQueue(to address, during period) bool {
	return slices.ContainsFunc(l.possible(to, during), func(d *destination) bool {
		return slices.ContainsFunc(d.during(during), settings.refuses)
	})
}

// mayRefuse reports whether a queue behind an address may have been full, and have refused a message.
func (l *ledger) mayRefuse(m *message, to address, during period) bool {
	for _, d := range l.possible(to, during) {
		for _, s := range d.during(during) {
			if !s.refuses() || d.log != nil {
				continue
			}

			messages, bytes := 0, 0
			for _, a := range l.arrivals[d] {
				if a.message == m || a.stay.overlaps(during) {
					messages += a.copies
					bytes += a.copies * a.size()
				}
			}

			if s.exceeded(messages, bytes) {
				return true
			}
		}
	}
	return false
}

// failures returns the largest number of deliveries of a message that may have failed.
func (l *ledger) failures(d *destination, a *arrival) (n int) {
	for _, got := range l.deliveries[d][a.id] {
		if got.disposition == requeue {
			n++
		}
	}

	// The message may have been on its way whenever a consumer left, so each departure counts.
	for i, at := range l.attachments {
		switch {
		case at.from != d.name || !at.life.overlaps(a.stay):
		case l.hasLock(i):
			return many
		case at.life.to != forever:
			n++
		}
	}

	if d.onward != nil || d.moves != nil {
		for _, s := range slices.Concat(l.restarts, l.interruptions) {
			if a.stay.hasAny([]int{s}) {
				n++
			}
		}
	}
	return n
}

// transfers returns the exits to the target of a route or shovel, and to the dead-letter queue of a shovel.
func (l *ledger) transfers(d *destination, a *arrival) (all []exit) {
	t := d.onward
	if !strings.Contains(a.id, d.filter) {
		return []exit{{reason: filtered}}
	}

	during := period{max(a.stay.from, t.created), a.stay.to}
	e := exit{reason: "forwarded", to: &t.to, during: during, expires: a.expires, dropsProperties: t.usesMQTT3}

	// A transfer that waits for room sends again what followed the refused message.
	mayWait := l.hasRefusingQueue(t.to, during)
	e.isInOrder = !mayWait
	e.repeats = mayWait || l.isDisturbed(during) || during.hasAny(l.interruptions)

	isCopy := !strings.HasPrefix(d.name, "jobs")
	toMQTT := t.to.exchange == mqttExchange
	switch {
	case toMQTT && (isCopy || a.retain): // needs no subscriber
		e.unroutable = excused
	case t.deadLetters == "":
		e.unroutable = "route_failed"
	}

	if t.deadLetters == "" && toMQTT {
		e.refused = "route_failed"
	}

	toDeadLetters := exit{reason: "dead_lettered", to: &address{key: t.deadLetters}, during: during, repeats: e.repeats}
	isWebhook := strings.HasPrefix(t.name, "webhook")
	switch {
	case isWebhook && isUnprocessable(a.id):
		return []exit{toDeadLetters}
	case toMQTT && !isCopy && !l.hasLastingSubscriber(t.to, during):
		return []exit{e, toDeadLetters}
	}
	return []exit{e}
}

func (l *ledger) hasLastingSubscriber(to address, during period) bool {
	return slices.ContainsFunc(l.certain(to, during), func(d *destination) bool { return !d.temporary })
}
