package laws

import (
	"math"
	"slices"
)

// forever is later than every step.
const forever = math.MaxInt

// A period is a range of steps, by their IDs.
type period struct{ from, to int }

// covers reports whether something that was created and deleted in the steps of p existed throughout q.
func (p period) covers(q period) bool { return p.from < q.from && (p.to == forever || p.to > q.to) }

// An address is where a message is published. Without an exchange, the key names a queue or a topic.
// An MQTT topic is a key of amq.topic, written with slashes.
type address struct{ exchange, key string }

const mqttExchange = "amq.topic"

// A kind is a kind of destination.
type kind string

const (
	queueKind   kind = "queue" // also a second share group
	topicKind   kind = "topic"
	sessionKind kind = "session"
	routeKind   kind = "route" // holds a record until it has passed it on
)

// A destination is something durable that receives messages.
type destination struct {
	name string
	kind kind
	life period
	log  string // the queue or topic whose messages a second share group or a route receives

	users       []string       // its owner and the authors of its bindings, whose denials apply to it
	reasons     map[string]int // the reasons to discard a message, each with the last step at which it applied
	deadLetters []address      // where its dead letters have gone at any time
	onward      *transfer      // the shovel or route that takes its messages, or nil
	filter      string         // a webhook passes on only the messages with this text
	shortTTL    bool           // it is empty at rest
	holds       bool           // it keeps the dead letters that their target refuses
}

// A transfer is a shovel or a route.
type transfer struct {
	name    string
	to      []address // its target, and its dead-letter queue if it has one
	stopped bool
}

// A link leads from an exchange to a destination. It is a binding, a subscription or an exchange log.
type link struct {
	exchange string
	pattern  pattern
	to       string
	life     period
}

// A pattern is a binding key or an MQTT filter, with all the keys that it matches.
type pattern struct {
	text string
	keys []string
}

// A policy applies to the queues whose names match an expression.
type policy struct {
	expression string
	apply      func(*destination)
}

// An installation is the history of what the steps have created. It has no logic of the broker: it says
// where a message must arrive, and what may happen to it there.
type installation struct {
	now          int      // ID of the current step
	names        []string // of the users, exchanges and destinations that exist now
	destinations []*destination
	links        []*link
	policies     []policy        // all that were ever set
	denied       map[string]bool // the users who ever had a denial
	guarded      []guarded       // see access_test.go
}

func newInstallation() *installation {
	return &installation{names: []string{admin, mqttExchange}, denied: map[string]bool{}}
}

// has reports whether all the objects exist.
func (in *installation) has(names []string) bool {
	return !slices.ContainsFunc(names, func(name string) bool { return !slices.Contains(in.names, name) })
}

// creates returns the effect of a step that creates an object other than a destination.
func creates(name string) func(*installation) {
	return func(in *installation) { in.names = append(in.names, name) }
}

// create adds a destination.
func (in *installation) create(kind kind, name string) *destination {
	d := &destination{name: name, kind: kind, life: period{in.now, forever}, reasons: map[string]int{}}
	for _, p := range in.policies {
		p.applyTo(d)
	}
	in.names = append(in.names, name)
	in.destinations = append(in.destinations, d)
	return d
}

// remove deletes a destination with its links.
func (in *installation) remove(name string) {
	d := in.destination(name)
	d.life.to = in.now
	d.reasons["deleted"] = in.now
	in.names = slices.DeleteFunc(in.names, func(other string) bool { return other == name })
	in.unlink(func(l *link) bool { return l.to == name })
}

// destination returns the destination with a name, or nil. Names are never used twice.
func (in *installation) destination(name string) *destination {
	for _, d := range in.destinations {
		if d.name == name {
			return d
		}
	}
	return nil
}

// link adds a link that a user has made.
func (in *installation) link(user, exchange string, p pattern, to string) {
	in.links = append(in.links, &link{exchange, p, to, period{in.now, forever}})
	d := in.destination(to)
	d.users = append(d.users, user)
}

// unlink ends the links that a function selects.
func (in *installation) unlink(selects func(*link) bool) {
	for _, l := range in.links {
		if l.life.to == forever && selects(l) {
			l.life.to = in.now
		}
	}
}

// addPolicy records a policy. Priorities are ignored, so every policy that matches may have applied.
func (in *installation) addPolicy(p policy) {
	in.policies = append(in.policies, p)
	for _, d := range in.destinations {
		p.applyTo(d)
	}
}

func (p policy) applyTo(d *destination) {
	if d.kind == queueKind && matches(p.expression, d.name) {
		p.apply(d)
	}
}

// certain returns the destinations to which an address led throughout a period.
func (in *installation) certain(a address, during period) []*destination {
	return in.reach(a, func(life period) bool { return life.covers(during) })
}

// possible returns the destinations to which any of the addresses led at some time since a step.
func (in *installation) possible(since int, addresses ...address) (all []*destination) {
	for _, a := range addresses {
		all = append(all, in.reach(a, func(life period) bool { return life.to >= since })...)
	}
	return all
}

func (in *installation) reach(a address, counts func(life period) bool) (all []*destination) {
	var targets []string
	if a.exchange == "" {
		targets = append(targets, a.key)
	}
	for _, l := range in.links {
		if l.exchange == a.exchange && slices.Contains(l.pattern.keys, a.key) && counts(l.life) {
			targets = append(targets, l.to)
		}
	}

	for _, d := range in.destinations {
		if counts(d.life) && (slices.Contains(targets, d.name) || slices.Contains(targets, d.log)) {
			all = append(all, d)
		}
	}
	return all
}

// targets returns the addresses to which a destination may pass a message.
func (d *destination) targets() []address {
	if d.onward == nil {
		return d.deadLetters
	}
	return slices.Concat(d.deadLetters, d.onward.to)
}
