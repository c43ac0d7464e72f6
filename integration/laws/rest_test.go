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
	Lag       int            `json:"lag"` // of a route
	Arguments map[string]any `json:"arguments"`
	Policy    map[string]any `json:"effective_policy_definition"`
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

// full reports whether a queue has no room for a publish.
func (b backlog) full() bool {
	length, refuses := b.limit()
	return refuses && b.size() >= length
}

// backlogs returns the routes and the queues by name. It reads them in the direction in which messages flow.
func (r *run) backlogs() (map[string]backlog, error) {
	all := map[string]backlog{}
	for _, path := range []string{"routes/%2F", "queues/%2F"} {
		var list []backlog
		if err := r.get(path, &list); err != nil {
			return nil, err
		}
		for _, b := range list {
			if b.State == "down" {
				return nil, fmt.Errorf("%s is down", b.Name)
			}
			all[b.Name] = b
		}
	}
	return all, nil
}

// fullQueues returns the full queues behind some addresses.
func (r *run) fullQueues(backlogs map[string]backlog, addresses ...address) (names []string) {
	for _, d := range r.possible(forever, addresses...) {
		if backlogs[d.name].full() {
			names = append(names, d.name)
		}
	}
	return names
}

// awaitRest waits until the broker has nothing to do by itself, or lacks the room for it.
func (r *run) awaitRest() *violation {
	acts := func(d *destination) bool { return d.kind == queueKind || d.kind == routeKind }
	if !slices.ContainsFunc(r.destinations, acts) {
		return nil
	}

	// A listing is no snapshot, so a message can pass from one queue to another unseen. Two must agree.
	var last string
	return r.await(accounting, "the broker does not come to rest", func() error {
		for range 2 {
			backlogs, err := r.backlogs()
			if err != nil {
				return err
			}
			if i := slices.IndexFunc(r.destinations, func(d *destination) bool { return r.busy(d, backlogs) }); i >= 0 {
				last = ""
				return fmt.Errorf("got %+v", backlogs[r.destinations[i].name])
			}

			previous := last
			last = fmt.Sprint(backlogs)
			if last == previous {
				if r.racesForRoom(backlogs) {
					r.raceFrom = min(r.raceFrom, r.now)
				}
				return nil
			}
		}
		return fmt.Errorf("the backlogs keep changing: %s", last)
	})
}

// racesForRoom reports whether, at rest, messages wait for room in more than one line. Timing then decides
// which of them goes first.
func (r *run) racesForRoom(backlogs map[string]backlog) bool {
	lines := 0
	for _, d := range r.destinations {
		b := backlogs[d.name]
		shovelWaits := d.onward != nil && !d.onward.stopped && b.Ready+b.Unacked > 0
		switch {
		case d.kind == routeKind:
			lines += b.Lag // each may be in another partition
		case d.holds && shovelWaits:
			lines += b.Unacked + 1
		case d.holds:
			lines += b.Unacked // each dead letter is tried again by itself
		case shovelWaits:
			lines++
		}
	}
	return lines > 1
}

// busy reports whether the broker is about to remove a message from a queue or route.
func (r *run) busy(d *destination, backlogs map[string]backlog) bool {
	b := backlogs[d.name]
	length, refuses := b.limit()
	expires := d.shortTTL && b.Ready > 0
	overflows := !refuses && b.Ready > length
	if expires || overflows {
		return true
	}

	if d.holds && len(r.fullQueues(backlogs, d.deadLetters...)) > 0 {
		b.Unacked = 0
	}
	if d.onward != nil && !d.onward.stopped {
		// A shovel drops none of its dead letters, so it waits at their queue's limit whatever the overflow.
		deadLetters := backlogs["shovel-dead-letters."+d.onward.name]
		deadLetterLimit, _ := deadLetters.limit()
		hasRoom := deadLetters.size() < deadLetterLimit && len(r.fullQueues(backlogs, d.onward.to...)) == 0
		return b.size() > 0 && hasRoom
	}
	return b.Unacked > 0
}
