package laws

import (
	"strings"
)

// A transfer is a route, a shovel or a webhook.
type transfer struct {
	name    string
	created int // the step
	to      address

	deadLetters string // the queue for what the target does not take; empty for a route
	isRemote    bool   // it uses the link to the second broker
	usesMQTT3   bool
	stopped     bool
}

// A move is a shovel that takes the messages that are in a queue when it starts.
type move struct {
	started int // the step
	to      address
}

func drawRoute(g *generator) {
	name, topic := g.name("route"), g.some("history")
	to, flags := address{mqttExchange, pick(g, commandKeys...)}, ""
	if g.oneIn(2) {
		to, flags = address{events, pick(g, eventKeys...)}, " --exchange events"
	}
	fromStart := g.oneIn(3)
	if fromStart {
		flags += " --from-beginning"
	}

	// Without a binding, nothing would show whether the route works.
	if len(g.certain(to, since(g.now+1))) == 0 {
		p := commandFilters[0]
		if to.exchange == events {
			p = allEvents
		}
		g.bind(admin, to.exchange, p, g.some("store"))
	}

	g.admin("route set "+name+" "+topic+" "+to.key+flags, func(in *installation) {
		d := in.createReader(routeKind, name, topic)
		if !fromStart {
			d.life.from = in.now
		}
		d.onward = &transfer{name: name, created: in.now, to: to}
	}, topic, to.exchange)
}

// A source is what a shovel reads.
type source struct {
	keys   string // of the shovel
	needs  string
	filter string

	// queue returns the destination in which the messages wait for the shovel. It creates those that the shovel does.
	queue func(*installation) *destination
}

// queueSource returns a queue that a shovel can read, if it draws one.
func (g *generator) queueSource() (source, bool) {
	// A shovel would race with a short TTL or with another shovel, and keep a single active consumer waiting.
	d := g.destination(g.some("jobs"))
	if d == nil || d.arguments.expires() || d.arguments.isSerial() || d.onward != nil {
		return source{}, false
	}

	name := d.name
	return source{
		keys:  "src-queue=" + name,
		needs: name,
		queue: func(in *installation) *destination { return in.destination(name) },
	}, true
}

// exchangeSource returns a binding through which a shovel reads copies, perhaps with a filter.
func (g *generator) exchangeSource(shovel string) source {
	exchange, p := mqttExchange, pick(g, sensorPatterns...)
	if g.oneIn(3) {
		exchange, p = events, pick(g, eventPatterns...)
	}

	return source{
		keys:   "src-exchange=" + exchange + " src-exchange-key=" + p.text,
		needs:  exchange,
		filter: pick(g, "", "", "m2", "m3", "m4"), // no key or header has one of these texts
		queue: func(in *installation) *destination {
			in.link(admin, exchange, p, "shovel."+shovel)
			return in.create(queueKind, "shovel."+shovel)
		},
	}
}

// topicSource returns a topic, which a shovel reads from its start.
func (g *generator) topicSource(shovel string) source {
	topic := g.some("history")
	return source{
		keys:  "src-protocol=kafka src-topic=" + topic,
		needs: topic,
		queue: func(in *installation) *destination {
			return in.createReader(routeKind, "$share/shovel."+shovel+"/"+topic, topic)
		},
	}
}

// filterSource returns an MQTT filter.
func (g *generator) filterSource(shovel string) source {
	filter := pick(g, sensorFilters...)
	name := "shovel." + shovel
	return source{
		keys:  "src-protocol=mqtt src-topic=" + filter.text,
		needs: mqttExchange,
		queue: func(in *installation) *destination {
			in.link(admin, mqttExchange, filter, name)
			return in.create(queueKind, name)
		},
	}
}

// source draws the source of a shovel.
func (g *generator) source(shovel string) source {
	if s, ok := g.queueSource(); ok && g.oneIn(2) {
		return s
	}
	switch {
	case !g.plan.isBusy || g.oneIn(3):
		return g.exchangeSource(shovel)
	case g.oneIn(2):
		return g.topicSource(shovel)
	}
	return g.filterSource(shovel)
}

// shovel adds a shovel. target has the keys that lead to the address to.
func (g *generator) shovel(name string, from source, target string, to address) {
	line := "shovel set " + name + " " + from.keys + " " + target
	if from.filter != "" {
		line += " --text " + from.filter
	}
	if g.plan.isBusy && g.oneIn(2) {
		line += " src-prefetch-count=" + pick(g, "1", "2", "5")
	}

	g.admin(line, func(in *installation) {
		in.remember(name)
		deadLetters := in.create(queueKind, "shovel-dead-letters."+name)
		deadLetters.life.from = 0

		d := from.queue(in)
		d.filter = from.filter
		d.onward = &transfer{
			name:        name,
			created:     in.now,
			to:          to,
			deadLetters: deadLetters.name,
			isRemote:    strings.Contains(line, remoteHost),
			usesMQTT3:   strings.Contains(line, "version=3.1.1"),
		}
	}, from.needs, to.object())
}

func drawShovel(g *generator) {
	name, store := g.name("shovel"), g.some("store")
	from := g.source(name)
	if g.oneIn(3) {
		to := address{mqttExchange, pick(g, commandKeys...)}
		g.shovel(name, from, "dest-protocol=mqtt dest-topic="+to.key, to)
		return
	}
	g.shovel(name, from, "dest-queue="+store, address{key: store})
}

// drawShovelStop stops a shovel, or starts it again.
func drawShovelStop(g *generator) {
	var sources []*destination
	for _, d := range g.destinations {
		if d.onward != nil && d.onward.deadLetters != "" {
			sources = append(sources, d)
		}
	}
	if len(sources) > 0 {
		d := pick(g, sources...)
		g.setStopped(d, !d.onward.stopped)
	}
}

func (g *generator) setStopped(source *destination, stopped bool) {
	name, shovel := source.name, source.onward.name
	line := "shovel start " + shovel
	if stopped {
		line = "shovel stop " + shovel
	}

	g.admin(line, func(in *installation) {
		in.destination(name).onward.stopped = stopped
		in.interruptions = append(in.interruptions, in.now)
	}, shovel)
}

func drawMove(g *generator) {
	from, to := g.some("jobs"), g.some("store")
	g.admin("queue move "+from+" "+to+" --detach", func(in *installation) {
		d := in.destination(from)
		d.moves = append(d.moves, move{in.now, address{key: to}})
	}, from, to)
}
