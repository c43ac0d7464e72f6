package laws

import (
	"fmt"
	"maps"
	"slices"
	"strings"
)

// The beginnings of the names of some destinations.
const (
	groupPrefix     = "$share/audit" // a second share group on a queue or topic
	poolPrefix      = "$share/pool"  // a share group on an MQTT filter
	temporaryPrefix = "temporary"
)

// workerUser only consumes, so that denials can lock it out.
const workerUser = "worker"

// dispositions returns what a protocol can do with a message of a queue, other than to hold it.
func (p protocol) dispositions() []disposition {
	switch p {
	case mqtt3:
		return []disposition{accept}
	case mqtt5:
		return []disposition{accept, reject}
	case amqp10:
		return []disposition{accept, reject, requeue, release}
	}
	return []disposition{accept, reject, requeue}
}

// consumption draws what all consumers have in common.
func (g *generator) consumption(from, user string, p protocol, dispositions ...disposition) consumption {
	c := consumption{
		name:     g.name("consumer"),
		from:     from,
		node:     g.IntN(3),
		user:     user,
		protocol: p,
		prefetch: pick(g, 1, 1, 2, 3, 5, 100),
		habit:    []disposition{accept},
	}

	if p.isMQTT() {
		c.qos = pick[byte](g, 1, 1, 2)
	}
	if !g.plan.isBusy {
		return c
	}

	// Some consumers do only one thing, such as to return each message until it reaches its delivery limit.
	dispositions = append(dispositions, hold)
	switch g.IntN(4) {
	case 0:
		c.habit = []disposition{pick(g, dispositions...)}
	case 1:
		c.habit = append(c.habit, pick(g, dispositions...))
	case 2:
		c.habit = append(c.habit, dispositions...)
	case 3:
		c.habit = append(c.habit, hold, hold)
	}
	return c
}

// queueConsumption draws a consumer of a share group, in any protocol.
func (g *generator) queueConsumption(queue, user string) consumption {
	protocols := []protocol{amqp091, amqp091, amqp10, mqtt5, mqtt3, kafka}
	switch d := g.destination(queue); {
	case strings.HasPrefix(queue, poolPrefix):
		protocols = []protocol{amqp091, mqtt5, mqtt5, mqtt3}
	case d != nil && d.arguments["single-active-consumer"] != nil: // a Kafka member that has crashed would stay active for 45 s
		protocols = protocols[:len(protocols)-1]
	}

	p := pick(g, protocols...)
	c := g.consumption(queue, user, p, p.dispositions()...)
	switch {
	case p == amqp091:
		c.isCumulative = g.oneIn(2)
		c.isTransactional = g.oneIn(4)
		if c.fitsSTOMP() {
			c.protocol = stomp
		}
	case p.isMQTT():
		c.subscribe = queue
		if !strings.HasPrefix(queue, "$share/") {
			c.subscribe = "$queue/" + queue
		}
		if user == admin && g.oneIn(2) {
			c.session = g.name("member")
		}
	}
	return c
}

// attach adds a step that starts a consumer. creates records the objects that the consumer makes.
func (g *generator) attach(c consumption, creates ...func(*installation)) {
	if g.isSettingUp {
		return
	}

	needs := []string{c.user}
	if len(creates) == 0 {
		needs = append(needs, c.from)
	}
	for _, name := range []string{c.log, c.binding.exchange} {
		if name != "" {
			needs = append(needs, name)
		}
	}

	g.add(step{
		command: "# start " + c.String(),
		needs:   needs,
		act:     func(r *run, _ *step) outcome { return r.resume(c) },
		effect: func(in *installation) {
			for _, create := range creates {
				create(in)
			}
			in.attach(c)
		},
	})
}

// resume starts a consumer. If its session is online, it takes the session over.
func (r *run) resume(c consumption) outcome {
	if c.session != "" && r.isOnline(c.session) {
		r.leave(r.consumerOfSession(c.session), fallSilent)
	}
	return r.attach(c)
}

// attach records a consumer, and the changes to its subscriptions.
func (in *installation) attach(c consumption) {
	if c.session != "" {
		in.detach(in.consumerOfSession(c.session))
		resumed := c
		resumed.subscribe, resumed.unsubscribe = "", ""
		in.sessions[c.session] = resumed
	}
	in.remember(c.name)
	in.consumptions[c.name] = c

	if in.destination(c.from).kind != sessionKind {
		return
	}
	in.unlink(func(l *link) bool { return l.to == c.from && l.pattern.text == c.unsubscribe })
	if i := slices.IndexFunc(mqttFilters, func(p pattern) bool { return p.text == c.subscribe }); i >= 0 {
		if !slices.Contains(in.filtersOf(c.from), c.subscribe) {
			in.link(c.user, mqttExchange, mqttFilters[i], c.from)
		}
	}
}

// filtersOf returns the current subscriptions of a session.
func (in *installation) filtersOf(session string) (filters []string) {
	for _, l := range in.links {
		if l.to == session && l.life.to == forever {
			filters = append(filters, l.pattern.text)
		}
	}
	return filters
}

// leave adds a step that ends a consumer, with the messages that it holds.
func (g *generator) leave(consumer string, how departure) {
	g.add(step{
		command: "# " + consumer + " " + string(how),
		needs:   []string{consumer},
		act: func(r *run, _ *step) outcome {
			r.leave(consumer, how)
			return outcome{answer: accepted}
		},
		effect: func(in *installation) { in.detach(consumer) },
	})
}

func (g *generator) departure() departure {
	return pick(g, closeConnection, closeChannel, dropSocket, dropSocket)
}

// feed adds a publish that reaches a destination, if it finds one.
func (g *generator) feed(name string) {
	if addresses := g.addressesOf(name); len(addresses) > 0 {
		g.publish(g.publicationTo(pick(g, addresses...)))
	}
}

// addressesOf returns the addresses at which a client can publish to a destination.
func (g *generator) addressesOf(name string) (addresses []address) {
	d := g.destination(name)
	if d == nil {
		return nil
	}

	if topic := d.topic(); strings.HasPrefix(topic, "jobs") ||
		strings.HasPrefix(topic, "store") || strings.HasPrefix(topic, "history") {
		addresses = append(addresses, address{key: topic})
	}

	for _, l := range g.links {
		if l.to == d.topic() && l.life.to == forever && l.exchange != failed && l.exchange != spare {
			addresses = append(addresses, address{l.exchange, pick(g, l.pattern.keys...)})
		}
	}
	return addresses
}

// visit gives a new consumer something to do. Half of the time it then leaves, with whatever it holds.
func (g *generator) visit(c consumption) {
	if !g.has([]string{c.name}) {
		return
	}

	for range 1 + g.IntN(3) {
		g.feed(c.from)
	}
	if !g.plan.isBusy {
		g.leave(c.name, closeConnection)
		return
	}

	if g.oneIn(2) {
		g.rest()
		if g.oneIn(3) {
			g.settleHeld(c)
		}
		g.leave(c.name, g.departure())
		g.feed(c.from)
	}
}

func drawConsumer(g *generator) {
	queue := g.some("jobs", "jobs", "store", groupPrefix, poolPrefix)
	if g.oneIn(2) {
		g.feed(queue)
	}

	c := g.queueConsumption(queue, admin)
	g.attach(c)
	g.visit(c)
}

func drawDeparture(g *generator) { g.leave(g.some("consumer"), g.departure()) }

// settleHeld adds a step in which a consumer settles some of the messages that it holds.
func (g *generator) settleHeld(c consumption) {
	d, count := accept, pick(g, 1, 2, 100)
	if from := g.destination(c.from); from.kind == queueKind {
		d = pick(g, append(c.protocol.dispositions(), accept)...)
	}
	g.settleHeldAs(c, d, count)
}

// settleHeldAs is settleHeld with a given disposition, for up to count messages.
func (g *generator) settleHeldAs(c consumption, d disposition, count int) {
	g.add(step{
		command: fmt.Sprintf("# %s: %s up to %d of the messages that it holds", c.name, d, count),
		needs:   []string{c.name},
		act: func(r *run, _ *step) outcome {
			consumer := r.consumers[c.name]
			consumer.order(func() { consumer.settleHeld(count, d) })
			return outcome{answer: accepted}
		},
	})
}

// acceptOne adds a step in which a consumer acknowledges one of the messages that it holds, but not the oldest.
func (g *generator) acceptOne(c consumption) {
	index := 1 + g.IntN(2)
	g.add(step{
		command: fmt.Sprintf("# %s: accept only number %d of the messages that it holds", c.name, index+1),
		needs:   []string{c.name},
		act: func(r *run, _ *step) outcome {
			consumer := r.consumers[c.name]
			consumer.order(func() { consumer.acceptOne(index) })
			return outcome{answer: accepted}
		},
	})
}

func drawSettlement(g *generator) {
	if c, ok := g.consumptions[g.some("consumer")]; ok {
		g.settleHeld(c)
	}
}

// drawSession adds a persistent MQTT session.
func drawSession(g *generator) {
	name := g.name("session")
	c := g.consumption(name, "device", pick(g, mqtt5, mqtt3), accept)
	c.session = name
	c.subscribe = pick(g, mqttFilters...).text
	g.attach(c, func(in *installation) { in.create(sessionKind, name) })
	g.visit(c)
}

// drawResumption connects a persistent session again, or takes it over. It may add, repeat or end a subscription.
func drawResumption(g *generator) {
	if len(g.sessions) == 0 {
		return
	}

	c := g.sessions[pick(g, slices.Sorted(maps.Keys(g.sessions))...)]
	c.name = g.name("consumer")
	c.node = g.IntN(3)
	if filters := g.filtersOf(c.session); len(filters) > 0 {
		switch g.IntN(5) {
		case 0:
			c.subscribe = pick(g, mqttFilters...).text
		case 1:
			c.subscribe = pick(g, filters...)
		case 2:
			c.unsubscribe = pick(g, filters...)
		}
	}

	g.feed(c.from)
	g.attach(c)
	g.visit(c)
}

// drawPool adds a share group on an MQTT filter. An operator declares it, or a persistent session creates it.
func drawPool(g *generator) {
	filter := pick(g, mqttFilters...)
	name := "$share/" + g.name("pool") + "/" + filter.text
	subscribe := func(in *installation) { in.link(admin, mqttExchange, filter, name) }
	if g.oneIn(2) {
		g.declare(name, "", nil, subscribe)
		return
	}

	p := pick(g, mqtt5, mqtt3)
	c := g.consumption(name, admin, p, p.dispositions()...)
	c.session = g.name("member")
	c.subscribe = name
	g.attach(c, func(in *installation) { in.create(queueKind, name) }, subscribe)
	g.visit(c)
}

// drawTemporary adds an MQTT subscriber with a clean session, or an AMQP consumer with a temporary queue.
func drawTemporary(g *generator) {
	name := g.name(temporaryPrefix)
	c := g.consumption(name, "device", pick(g, mqtt5, mqtt3), accept)
	c.subscribe = pick(g, mqttFilters...).text
	create := func(in *installation) { in.create(sessionKind, name).temporary = true }

	if g.oneIn(2) {
		exchange, p := mqttExchange, pick(g, sensorPatterns...)
		if g.oneIn(2) {
			exchange, p = events, pick(g, eventPatterns...)
		}
		c = g.consumption(name, admin, amqp091, accept, requeue)
		c.binding = address{exchange, p.text}
		c.isExclusive = g.oneIn(2)
		create = func(in *installation) {
			in.create(queueKind, name).temporary = true
			in.link(admin, exchange, p, name)
		}
	}

	c.isTemporary = true
	g.attach(c, create)
	g.visit(c)
}

// drawReader adds a Kafka consumer group or a member of one, or an AMQP consumer that replays a queue.
func drawReader(g *generator) {
	d := g.destination(g.some("reader-"))
	var creates []func(*installation)
	if d == nil || g.oneIn(3) {
		log := g.some("history", "history", eventLog, "store")
		styles := []string{"classic", "consumer"}
		if strings.HasPrefix(log, "store") {
			styles = append(styles, "replay")
		}

		name := g.name("reader-" + pick(g, styles...))
		d = &destination{name: name, log: &destination{name: log}}
		creates = append(creates, func(in *installation) { in.createReader(readerKind, name, log) })
	}

	c := readerOf(d)
	drawn := g.consumption(d.name, admin, c.protocol, accept, accept, accept)
	c.name, c.node, c.habit = drawn.name, drawn.node, drawn.habit
	g.attach(c, creates...)
	g.visit(c)
}

// readerOf returns a willing consumer for a reader, whose name says how it reads.
func readerOf(d *destination) consumption {
	c := consumption{
		from:         d.name,
		user:         admin,
		protocol:     kafka,
		prefetch:     3,
		habit:        []disposition{accept},
		log:          d.log.name,
		isServerSide: strings.HasPrefix(d.name, "reader-consumer"),
	}
	if strings.HasPrefix(d.name, "reader-replay") {
		c.protocol = amqp091
	}
	return c
}

// replay adds a step in which a Kafka consumer group reads a queue or topic. It has no effect on the installation.
func (g *generator) replay(name string) {
	g.add(step{
		command: shell("trivium", "sub", "-p", "kafka", name, "--group", "replay", "--from-beginning", "--timeout", "5s"),
		needs:   []string{name},
		act:     func(r *run, s *step) outcome { return r.replay(s.node, name) },
	})
}

// drawGet takes one message from a queue, if that has one.
func drawGet(g *generator) {
	queue := g.some("jobs", "store", groupPrefix)
	p := pick(g, amqp091, amqp091, httpAPI)
	d := pick(g, accept, accept, reject, requeue)
	g.add(step{
		command: curl(admin, getPath(queue), getBody(d)) + "  # over " + string(p),
		needs:   []string{queue},
		act: func(r *run, s *step) outcome {
			get := r.getAMQP
			if p == httpAPI {
				get = r.getHTTP
			}
			_, err := get(r.node(s.node).Addresses, queue, d)
			return failure(refused, err)
		},
	})
}

// drain takes up to count messages from a queue, and returns their number.
func (r *run) drain(queue string, count int) (int, error) {
	for taken := range count {
		if found, err := r.getAMQP(r.addressOf(queue, 0), queue, accept); !found {
			return taken, err
		}
	}
	return count, nil
}
