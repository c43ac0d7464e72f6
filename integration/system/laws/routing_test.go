package laws

import (
	"slices"
	"strings"
)

// An address is where a message is published. Without an exchange, the key names a queue or a topic.
// An MQTT topic is a key of amq.topic, written with slashes.
type address struct{ exchange, key string }

// routingKey returns the key as AMQP clients write it.
func (a address) routingKey() string { return strings.ReplaceAll(a.key, "/", ".") }

// object returns the name of the exchange, queue or topic that must exist.
func (a address) object() string {
	if a.exchange == "" {
		return a.key
	}
	return a.exchange
}

// The exchanges. All but the first carry eventKeys.
const (
	mqttExchange = "amq.topic"
	events       = "events"
	front        = "front"  // of any type. It is bound to events, and may be deleted and declared again
	later        = "later"  // delays its messages
	orders       = "orders" // has an alternate exchange
	spare        = "spare"  // that alternate exchange
	failed       = "failed" // receives dead letters
)

// A pattern is a binding key or an MQTT filter, with all the keys that it matches.
type pattern struct {
	text string
	keys []string
}

var (
	sensorKeys  = []string{"sensors/a/temp", "sensors/a/door", "sensors/b/temp"}
	commandKeys = []string{"cmd/a", "cmd/b"}
	eventKeys   = []string{"order.new", "order.paid", "user.new"}

	sensorFilters = []pattern{
		{"sensors/#", sensorKeys},
		{"sensors/a/+", sensorKeys[:2]},
		{"sensors/b/temp", sensorKeys[2:]},
	}
	sensorPatterns = append([]pattern{
		{"sensors.#", sensorKeys},
		{"sensors.*.temp", []string{"sensors/a/temp", "sensors/b/temp"}},
	}, sensorFilters...)
	commandFilters = []pattern{{"cmd/+", commandKeys}, {"cmd/a", commandKeys[:1]}, {"cmd/b/#", commandKeys[1:]}}
	mqttFilters    = slices.Concat(sensorFilters, commandFilters)

	allEvents     = pattern{"#", eventKeys}
	eventPatterns = []pattern{
		allEvents,
		{"order.*", eventKeys[:2]},
		{"*.new", []string{"order.new", "user.new"}},
		{"order.paid.#", eventKeys[1:2]},
	}
)

// A link leads from an exchange to a destination or to another exchange. It is a binding, a subscription, an
// exchange log or the setting of an alternate exchange.
type link struct {
	exchange string
	pattern  pattern
	to       string
	owner    string
	life     period

	isBinding   bool // an administrator may delete it
	isAlternate bool // it takes what no other link of the exchange matches
}

// link adds a link that a user has made.
func (in *installation) link(user, exchange string, p pattern, to string) *link {
	l := &link{exchange: exchange, pattern: p, to: to, owner: user, life: since(in.now)}
	in.links = append(in.links, l)
	return l
}

// unlink ends the links that a function selects.
func (in *installation) unlink(selects func(*link) bool) {
	for _, l := range in.links {
		if l.life.to == forever && selects(l) {
			l.life.to = in.now
		}
	}
}

func (l *link) matches(a address) bool {
	return l.exchange == a.exchange && slices.Contains(l.pattern.keys, a.key)
}

// certain returns the destinations to which an address led in every configuration of a period, though perhaps by
// different links.
func (in *installation) certain(a address, during period) []*destination {
	steps := []int{min(during.to, forever-1)}
	for _, l := range in.links {
		if slices.Contains(l.pattern.keys, a.key) {
			steps = append(steps, l.life.from, l.life.to)
		}
	}
	steps = append(steps, in.deletions[a.object()]...)

	all := in.reachedAfter(a, during.from-1)
	for _, step := range steps {
		if step != forever && during.hasAny([]int{step}) {
			reached := in.reachedAfter(a, step)
			all = slices.DeleteFunc(all, func(d *destination) bool { return !slices.Contains(reached, d) })
		}
	}
	return all
}

// reachedAfter returns the destinations to which an address led between a step and the next.
func (in *installation) reachedAfter(a address, step int) []*destination {
	exists := func(life, _ period) bool { return life.from <= step && step < life.to }

	// The other share groups of a deleted queue get only some publishes, until the queue is declared again.
	return slices.DeleteFunc(in.reach(a, period{}, exists, exists), func(d *destination) bool {
		if d.log == nil {
			return false
		}
		log := in.destinationAt(d.log.name, step)
		return log == nil || log.life.to <= step
	})
}

// possible returns the destinations to which an address led at some time in a period.
func (in *installation) possible(a address, during period) []*destination {
	return in.reach(a, during, period.overlaps, period.covers)
}

// reach returns the destinations behind an address, over the objects for whose lives counts is true. An alternate
// exchange needs the opposite test: a message certainly goes there if no binding possibly matches.
func (in *installation) reach(a address, during period, counts, opposite func(life, during period) bool) (all []*destination) {
	names := []string{a.key}
	if a.exchange != "" {
		names = nil
	}

	for next := []address{a}; len(next) > 0; next = next[1:] {
		isRouted := slices.ContainsFunc(in.links, func(l *link) bool {
			return l.matches(next[0]) && !l.isAlternate && opposite(l.life, during)
		})
		for _, l := range in.links {
			switch {
			case !l.matches(next[0]) || !counts(l.life, during) || (l.isAlternate && isRouted):
			case in.exchanges[l.to] != "":
				next = append(next, address{l.to, a.key})
			default:
				names = append(names, l.to)
			}
		}
	}

	for _, d := range in.destinations {
		isNamed := slices.Contains(names, d.name) || slices.Contains(names, d.topic())
		if isNamed && counts(d.life, during) {
			all = append(all, d)
		}
	}
	return all
}

// exchange adds the declaration of an exchange, unless the exchange exists.
func (g *generator) exchange(name, exchangeType, flags string) {
	if g.has([]string{name}) {
		return
	}

	g.admin("exchange declare "+name+" --type "+exchangeType+flags, func(in *installation) {
		in.remember(name)
		in.exchanges[name] = exchangeType
	})
}

// pattern draws a binding key that suits the type of an exchange.
func (g *generator) pattern(exchange string) pattern {
	switch g.exchanges[exchange] {
	case "fanout":
		return allEvents
	case "direct", "headers":
		key := pick(g, eventKeys...)
		return pattern{key, []string{key}}
	}
	return pick(g, eventPatterns...)
}

// keyHeader repeats the routing key, for a headers exchange.
const keyHeader = "kind"

// bind adds a binding. A publisher first uses its key, so that the broker has routed that key without the binding.
func (g *generator) bind(user, exchange string, p pattern, to string) {
	if !g.has([]string{user, exchange, to}) {
		return
	}
	if exchange != failed && exchange != spare && g.oneIn(2) {
		g.publish(g.publicationTo(address{exchange, pick(g, p.keys...)}))
	}

	line := "binding create " + exchange + " " + to + " --key " + p.text + g.toExchangeFlag(to) + as(user)
	if g.exchanges[exchange] == "headers" {
		line += " --argument " + keyHeader + "=" + p.text
	}
	g.admin(line, func(in *installation) { in.link(user, exchange, p, to).isBinding = true }, user, exchange, to)
}

func (g *generator) toExchangeFlag(to string) string {
	if g.exchanges[to] != "" {
		return " --to-exchange"
	}
	return ""
}

func drawBinding(g *generator) {
	user := g.some("backend", admin)
	to := g.some("jobs", "store", "history")
	switch {
	case strings.HasPrefix(to, "store") && g.oneIn(3):
		g.bind(user, mqttExchange, pick(g, commandFilters...), to)
	case !strings.HasPrefix(to, "history") && g.oneIn(2):
		exchange := g.some(events, front, later, orders, spare)
		g.bind(user, exchange, g.pattern(exchange), to)
	default:
		g.bind(user, mqttExchange, pick(g, sensorPatterns...), to)
	}
}

// someBinding returns a binding that the command line can delete, or nil.
func (g *generator) someBinding() *link {
	var bindings []*link
	for _, l := range g.links {
		if l.isBinding && l.life.to == forever && !strings.HasPrefix(l.to, "history") {
			bindings = append(bindings, l)
		}
	}

	if len(bindings) == 0 {
		return nil
	}
	return pick(g, bindings...)
}

// unbind adds the deletion of a binding.
func (g *generator) unbind(l link) {
	g.admin("binding delete "+l.exchange+" "+l.to+" --key "+l.pattern.text+g.toExchangeFlag(l.to), func(in *installation) {
		in.unlink(func(other *link) bool {
			return other.isBinding && other.exchange == l.exchange && other.to == l.to && other.pattern.text == l.pattern.text
		})
	}, l.exchange, l.to)
}

func drawUnbinding(g *generator) {
	l := g.someBinding()
	if l == nil {
		return
	}

	if l.exchange != failed && l.exchange != spare {
		g.publish(g.publicationTo(address{l.exchange, pick(g, l.pattern.keys...)}))
	}
	g.unbind(*l)
}

// drawExchangeBinding binds an exchange to events. Now and then it first replaces that exchange.
func drawExchangeBinding(g *generator) {
	if g.oneIn(3) {
		g.admin("exchange delete "+front, func(in *installation) { in.remove(front) }, front)
	}
	g.exchange(front, pick(g, "direct", "fanout", "topic", "headers"), "")
	g.bind(admin, front, g.pattern(front), events)
}

func drawDelayedExchange(g *generator) {
	g.exchange(later, "x-delayed-message", " --argument x-delayed-type=topic")
	g.bind(admin, later, g.pattern(later), g.some("jobs", "store", events))
}

// drawAlternateExchange gives the exchange orders an alternate exchange, by an argument or a policy, or takes it away.
func drawAlternateExchange(g *generator) {
	const name = "alternate"
	set := func(in *installation) { in.link(admin, orders, allEvents, spare).isAlternate = true }

	switch {
	case g.has([]string{name}):
		g.admin("policy clear "+name, func(in *installation) {
			in.forget(name)
			in.unlink(func(l *link) bool { return l.isAlternate })
		}, name)

	case !g.has([]string{spare}):
		g.exchange(spare, "fanout", "")
		g.bind(admin, spare, allEvents, g.some("store"))
		if g.oneIn(2) {
			g.admin("exchange declare orders --type direct --argument alternate-exchange=spare", func(in *installation) {
				in.remember(orders)
				in.exchanges[orders] = "direct"
				set(in)
			}, spare)
		}
		g.exchange(orders, "direct", "")
		g.bind(admin, orders, g.pattern(orders), g.some("jobs", "store"))

	case !slices.ContainsFunc(g.links, func(l *link) bool { return l.isAlternate && l.life.to == forever }):
		g.admin(`policy set alternate ^orders$ {"alternate-exchange":"spare"} --apply-to exchanges`, func(in *installation) {
			in.remember(name)
			set(in)
		}, orders, spare)
	}
	g.publish(g.publicationTo(address{orders, pick(g, eventKeys...)}))
}

// eventLog is the topic of the exchange log.
const eventLog = "log-of-events"

// drawExchangeLog starts the log of the exchange events, or ends it.
func drawExchangeLog(g *generator) {
	const name = "logging"
	if g.has([]string{name}) {
		g.admin("exchange log events --off", func(in *installation) {
			in.forget(name)
			in.unlink(func(l *link) bool { return l.to == eventLog })
		}, name)
		return
	}

	g.admin("exchange log events --topic "+eventLog, func(in *installation) {
		in.remember(name)
		if in.destination(eventLog) == nil {
			in.create(topicKind, eventLog)
		}
		in.link(admin, events, allEvents, eventLog)
	}, events)
}
