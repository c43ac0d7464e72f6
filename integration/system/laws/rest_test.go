package laws

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
)

// A backlog is a queue or a route, as the API shows it.
type backlog struct {
	Name      string         `json:"name"`
	State     string         `json:"state"`
	Ready     int            `json:"messages_ready"`
	Unacked   int            `json:"messages_unacknowledged"`
	Delayed   int            `json:"messages_delayed"`
	Lag       int            `json:"lag"` // of a route
	Arguments map[string]any `json:"arguments"`
	Policy    map[string]any `json:"effective_policy_definition"`
}

func (b backlog) String() string {
	return fmt.Sprintf("%s with %d ready and %d unacknowledged messages", b.Name, b.Ready+b.Lag, b.Unacked)
}

func (b backlog) size() int { return b.Ready + b.Unacked + b.Lag }

// limit returns the length limit of a queue, which is forever if it has none, and whether it refuses publishes there.
func (b backlog) limit() (length int, refuses bool) {
	length = forever
	for _, value := range []any{b.Arguments["x-max-length"], b.Policy["max-length"]} {
		if n, ok := value.(float64); ok {
			length = min(length, int(n))
		}
	}
	overflow, _ := cmp.Or(b.Arguments["x-overflow"], b.Policy["overflow"]).(string)
	return length, strings.HasPrefix(overflow, "reject-publish")
}

// full reports whether a queue may have no room for a publish.
func (b backlog) full() bool {
	length, refuses := b.limit()
	hasByteLimit := b.Arguments["x-max-length-bytes"] != nil || b.Policy["max-length-bytes"] != nil
	return refuses && (b.size() >= length || (hasByteLimit && b.size() > 0))
}

// backlogs returns the routes and the queues by name. It reads them in the direction in which messages flow.
func (r *run) backlogs() (map[string]backlog, error) {
	var routes, queues, remoteQueues []backlog
	err := cmp.Or(r.get("routes/%2F", &routes), r.get("queues/%2F", &queues))
	if r.remote != nil {
		err = cmp.Or(err, getFrom(r.remote.Addresses, "queues/%2F", &remoteQueues))
	}
	if err != nil {
		return nil, err
	}

	all := map[string]backlog{}
	for _, b := range slices.Concat(routes, queues, remoteQueues) {
		if b.State == "down" {
			return nil, fmt.Errorf("%s is down", b.Name)
		}

		// A message that waits for its retry is ready again in a moment.
		b.Ready += b.Delayed
		all[b.Name] = b
	}
	return all, nil
}

// fullQueues returns the full queues behind some addresses.
func (r *run) fullQueues(backlogs map[string]backlog, addresses ...address) (names []string) {
	for _, a := range addresses {
		for _, d := range r.possible(a, since(r.now)) {
			if backlogs[d.name].full() {
				names = append(names, d.name)
			}
		}
	}
	return names
}

// rest is the step that waits for the publishers in the background, and then for the broker.
func (r *run) rest(*step) outcome {
	r.bursts.Wait()
	return verdict(r.awaitRest())
}

// awaitRest waits until the broker has nothing to do by itself, or lacks the room or a willing consumer for it. It notes
// which destinations are empty then, which bounds what later steps can explain.
func (r *run) awaitRest() *violation {
	if len(r.destinations) == 0 {
		return nil
	}

	// A listing is no snapshot, so a message can pass from one queue to another unseen. Two must agree.
	var last string
	return r.await(progress, "the broker does not come to rest", func() error {
		for range 2 {
			backlogs, err := r.backlogs()
			if err != nil {
				return err
			}
			if i := slices.IndexFunc(r.destinations, func(d *destination) bool { return r.busy(d, backlogs) }); i >= 0 {
				last = ""
				return fmt.Errorf("at step %d, got %v", r.now, backlogs[r.destinations[i].name])
			}

			previous := last
			last = fmt.Sprint(backlogs)
			if last == previous {
				return r.noteRest(backlogs)
			}
		}
		return fmt.Errorf("the backlogs keep changing: %s", last)
	})
}

// noteRest records the state at rest. It first checks the subscribers that have no backlog in the API.
func (r *run) noteRest(backlogs map[string]backlog) error {
	if found := r.checkSubscribers(); found != nil {
		return found
	}

	if r.racesForRoom(backlogs) {
		r.raceFrom = min(r.raceFrom, r.now)
	}
	for _, d := range r.destinations {
		if b, isListed := backlogs[d.name]; isListed && d.exists() && b.size() == 0 {
			d.emptyAt = append(d.emptyAt, r.now)
		}
		if b, isListed := backlogs[d.name]; isListed && d.exists() && b.Ready == 0 && r.isUnread(d) {
			d.onlyDeadAt = append(d.onlyDeadAt, r.now)
		}
	}
	return nil
}

// isUnread reports whether d is a retry queue that nobody reads, so that only dead letters are unacknowledged there.
func (r *run) isUnread(d *destination) bool {
	return strings.HasPrefix(d.name, retryPrefix) && len(r.consumersOf(d.name)) == 0
}

// mayAwaitRoom reports whether the dead letters of a queue may wait for a full target.
func (r *run) mayAwaitRoom(d *destination, backlogs map[string]backlog) bool {
	return len(r.fullQueues(backlogs, d.deadLetterTargets()...)) > 0
}

// checkSubscribers checks that the sessions, readers and temporary queues whose consumers are all willing have delivered
// what was published to them.
func (r *run) checkSubscribers() *violation {
	var l *ledger
	for _, d := range r.destinations {
		idle, holding := r.consumerStates(d)
		if (d.kind == queueKind && !d.temporary) || idle == 0 || holding > 0 {
			continue
		}

		if l == nil {
			l = r.ledger()
		}
		for _, a := range l.arrivals[d] {
			isDue := a.isDirect && a.isAcknowledged() && len(a.exits) == 0 && !l.isAccepted(d, a.id)
			if isDue && !l.mayBeWithheld(a.message, d) && slices.Contains(l.certain(a.to, a.during), d) {
				return broken(progress, "a willing subscriber gets nothing", "at step %d, %s %s lacks %s%s",
					r.now, d.kind, d.name, a.id, l.describe(a.message))
			}
		}
	}
	return nil
}

// racesForRoom reports whether, at rest, messages wait for room in more than one line. Timing then decides
// which of them goes first.
func (r *run) racesForRoom(backlogs map[string]backlog) bool {
	lines := 0
	for _, d := range r.destinations {
		b := backlogs[d.name]
		shovelWaits := d.onward != nil && !d.onward.stopped && b.Ready+b.Unacked > 0
		deadLettersWait := d.arguments.keepsDeadLetters() || r.mayAwaitRoom(d, backlogs)
		switch {
		case d.kind == routeKind:
			lines += b.Lag // each may be in another partition
		case deadLettersWait && shovelWaits:
			lines += b.Unacked + 1
		case deadLettersWait:
			lines += b.Unacked // each dead letter is tried again by itself
		case shovelWaits:
			lines++
		}
	}
	return lines > 1
}

// busy reports whether the broker is about to remove a message from a queue or route, or to deliver one.
func (r *run) busy(d *destination, backlogs map[string]backlog) bool {
	if !d.exists() {
		return false
	}

	b := backlogs[d.name]
	length, refuses := b.limit()
	expires := d.arguments.expires() && b.Ready > 0
	overflows := !refuses && b.Ready > length
	if expires || overflows {
		return true
	}

	// These keep messages unacknowledged for as long as they like.
	idle, holding := r.consumerStates(d)
	isHeld := holding > 0 || r.mayAwaitRoom(d, backlogs) || d.moves != nil || r.hasOfflineMember(d)
	if isHeld {
		b.Unacked = 0
	}

	isDeliverable := b.Ready > 0 && !d.paused && !(isHeld && d.arguments.isSerial())
	if d.onward == nil || d.onward.stopped {
		return b.Unacked > 0 || (idle > 0 && isDeliverable)
	}

	// A shovel drops none of its dead letters, so it waits at their queue's limit whatever the overflow.
	deadLetters := backlogs[d.onward.deadLetters]
	deadLetterLimit, _ := deadLetters.limit()
	hasByteLimit := deadLetters.Policy["max-length-bytes"] != nil
	hasRoom := deadLetters.size() < deadLetterLimit && !hasByteLimit && len(r.fullQueues(backlogs, d.onward.to)) == 0
	isCutOff := d.onward.isRemote && r.linkIsCut
	return (idle > 0 && isDeliverable) || (b.size() > 0 && hasRoom && !isCutOff && !d.paused)
}
