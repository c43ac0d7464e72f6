package laws

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
)

// denied stands for all the reasons whose names end in "_denied".
const denied = "denied"

// A loss is an acknowledged message that a destination has neither delivered, kept nor passed on.
type loss struct {
	message message
	at      *destination
	reasons []string // those that the installation explains
	excused bool     // by an exception
}

// checkAccounting checks the first law. It reads all destinations, which empties the queues and sessions.
func (r *run) checkAccounting() *violation {
	return r.await(accounting, "a destination cannot be read", func() error {
		if err := r.readAll(); err != nil {
			return err
		}
		if err := r.checkRetained(); err != nil {
			return err
		}

		counted := r.discards()
		l, ok := firstUncounted(r.losses(), counted)
		if !ok {
			return nil
		}
		detail := fmt.Sprintf("%s %s lacks %s; the installation explains the reasons %v, and the broker has counted %v",
			l.at.kind, l.at.name, l.message.body, l.reasons, counted)
		return &violation{law: accounting, kind: "an acknowledged message is lost", detail: detail}
	})
}

// readAll reads every destination to its end.
func (r *run) readAll() error {
	for {
		backlogs, err := r.backlogs()
		if err != nil {
			return err
		}

		var waiting []string
		for _, name := range slices.Sorted(maps.Keys(backlogs)) {
			if backlogs[name].size() > 0 {
				waiting = append(waiting, name)
			}
		}
		if len(waiting) == 0 {
			break
		}

		taken := 0
		for _, name := range waiting {
			n, err := r.drain(name, backlogs[name])
			if err != nil {
				return err
			}
			taken += n
		}
		if taken == 0 {
			return fmt.Errorf("%v have messages, and deliver none", waiting)
		}
	}
	return r.readTopicsAndSessions()
}

func (r *run) readTopicsAndSessions() error {
	for _, d := range r.destinations {
		var result outcome
		switch {
		case d.life.to != forever:
		case d.kind == topicKind:
			result = r.readTopic(d.name)
		case d.kind == sessionKind:
			result = r.resume(0, d.name)
		case d.kind == endpointKind:
			result = r.readEndpoint(d)
		}
		if result.err != nil {
			return fmt.Errorf("%s %s: %w", d.kind, d.name, result.err)
		}
	}
	return nil
}

// discards returns the discards of all nodes since the run began, by reason.
func (r *run) discards() map[string]int {
	sums := map[string]int{}
	add := func(counts map[string]int) {
		for reason, count := range counts {
			if strings.HasSuffix(reason, "_"+denied) {
				reason = denied
			}
			sums[reason] += count
		}
	}

	add(r.counted)
	for _, n := range r.cluster.Nodes {
		add(r.discardsOf(n))
	}
	return sums
}

func (r *run) losses() (all []loss) {
	for _, m := range r.sent() {
		if !m.acknowledged() {
			continue
		}
		for _, d := range r.certain(m.to, m.during) {
			if !r.arrived(m, d) {
				l := loss{message: m, at: d}
				r.explain(&l, d)
				all = append(all, l)
			}
		}
	}
	return all
}

// arrived reports whether a message was read from a destination, or wherever that has passed it on.
func (r *run) arrived(m message, d *destination) bool {
	if r.received[d.name][m.body] {
		return true
	}

	has := func(next *destination) bool { return r.arrived(m, next) }
	lacks := func(next *destination) bool { return !has(next) }
	for _, target := range d.targets() {
		// The time of a transfer is unknown, so only what has existed ever since the publish must have it.
		certain := r.certain(target, period{m.during.from, forever})

		// Neither the copy that a route makes nor a retained message needs a subscriber.
		retained := m.retain && target.exchange == mqttExchange
		if len(certain) == 0 && (d.kind == routeKind || retained) {
			return true
		}
		if slices.ContainsFunc(r.possible(m.during.from, target), has) && !slices.ContainsFunc(certain, lacks) {
			return true
		}
	}
	return false
}

// explain adds the reasons for which a destination, or one behind it, may have discarded the message.
func (r *run) explain(l *loss, d *destination) {
	for _, reason := range slices.Sorted(maps.Keys(d.reasons)) {
		if d.reasons[reason] >= l.message.during.from {
			l.reasons = append(l.reasons, reason)
			l.excused = l.excused || excused(l.message, d, reason)
		}
	}

	if d.kind == queueKind && !strings.Contains(l.message.body, d.filter) {
		l.reasons = append(l.reasons, filtered)
	}

	users := append([]string{l.message.user}, d.users...)
	if log := r.destination(d.log); log != nil {
		users = append(users, log.users...)
	}
	if slices.ContainsFunc(users, func(user string) bool { return r.denied[user] }) {
		l.reasons = append(l.reasons, denied)
		l.excused = l.excused || excused(l.message, d, denied)
	}

	for _, next := range r.possible(l.message.during.from, d.targets()...) {
		if !r.arrived(l.message, next) {
			r.explain(l, next)
		}
	}
}

// firstUncounted gives each loss a counted discard of its own, with one of its reasons. It returns a loss
// for which none is left. This is bipartite matching, with augmenting paths.
func firstUncounted(losses []loss, counted map[string]int) (loss, bool) {
	holders := map[string][]loss{}
	var assign func(l loss, tried map[string]bool) bool
	assign = func(l loss, tried map[string]bool) bool {
		for _, reason := range l.reasons {
			if tried[reason] {
				continue
			}
			tried[reason] = true

			if len(holders[reason]) < counted[reason] {
				holders[reason] = append(holders[reason], l)
				return true
			}
			for i, other := range holders[reason] {
				if assign(other, tried) {
					holders[reason][i] = l
					return true
				}
			}
		}
		return false
	}

	// A denial keeps a message from a log, and is counted once for all the share groups and routes of that log.
	type denial struct{ body, log string }
	denials := map[denial]bool{}
	for _, l := range losses {
		if slices.Contains(l.reasons, denied) {
			key := denial{l.message.body, l.at.log}
			if key.log == "" {
				key.log = l.at.name
			}
			if denials[key] {
				continue
			}
			denials[key] = true
		}
		if !l.excused && !assign(l, map[string]bool{}) {
			return l, true
		}
	}
	return loss{}, false
}

// checkRetained checks that each MQTT topic retains its last acknowledged message, or one that may be later.
func (r *run) checkRetained() error {
	var list struct {
		Messages []struct{ Topic, Payload string }
	}
	if err := r.get("mqtt/retained/%2F", &list); err != nil {
		return err
	}
	stored := map[string]string{}
	for _, m := range list.Messages {
		stored[m.Topic] = m.Payload
	}

	sent := r.sent()
	for _, m := range sent {
		replaces := func(other message) bool {
			later := other.to == m.to && other.during.to >= m.during.from
			shovelled := other.to != m.to && slices.Contains(commandKeys, m.to.key)
			return other.retain && other.body == stored[m.to.key] && (later || shovelled)
		}
		if m.retain && m.acknowledged() && !slices.ContainsFunc(sent, replaces) {
			detail := fmt.Sprintf("%s retains %q, want %s or a later one", m.to.key, stored[m.to.key], m.body)
			return &violation{law: accounting, kind: "a retained message is lost", detail: detail}
		}
	}
	return nil
}

func TestEachLossNeedsItsOwnDiscard(t *testing.T) {
	at := &destination{name: "jobs"}
	losses := []loss{{at: at, reasons: []string{"expired", "purged"}}, {at: at, reasons: []string{"expired"}}}
	for _, c := range []struct {
		counted map[string]int
		want    bool
	}{
		{map[string]int{"expired": 1, "purged": 1}, false},
		{map[string]int{"expired": 2}, false},
		{map[string]int{"expired": 1}, true},
		{map[string]int{"purged": 2, "rejected": 5}, true},
	} {
		if _, got := firstUncounted(losses, c.counted); got != c.want {
			t.Errorf("with the discards %v, a loss is uncounted: got %v, want %v", c.counted, got, c.want)
		}
	}
}
