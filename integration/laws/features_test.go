package laws

import (
	"encoding/json"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strings"
)

// Names say what an object is for. Messages flow only from left to right, so nothing loops:
//
//	sensors/... -> history (topics) -> route -> events (an exchange) -> jobs (queues) -> shovel -> cmd/... -> store (queues), sessions
//
// Clients publish to each of these, bindings skip stages, and dead letters go from jobs to a store. Webhooks
// read jobs, events and sensors.
const events = "events"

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
	commandFilters = []pattern{{"cmd/+", commandKeys}, {"cmd/a", commandKeys[:1]}}
	eventPatterns  = []pattern{
		{"#", eventKeys},
		{"order.*", eventKeys[:2]},
		{"*.new", []string{"order.new", "user.new"}},
	}
)

// basicFeatures begin every plan.
var basicFeatures = []string{"backend", "device", "exchange", "store", "jobs", "jobs", "topic", "binding", "binding"}

var features = []feature{
	// Clients.
	{name: "publish", weight: 36, draw: func(g *generator) { g.add(g.publication().step(g.name("m"))) }},
	{name: "consume", weight: 4, draw: drawConsume},
	{name: "session", weight: 2, draw: drawSession},
	{name: "resume", weight: 1, draw: func(g *generator) {
		name := g.some("session")
		command := shell("mosquitto_sub", "-c", "-i", name, "-q", "1", "-t", endTopic(name), "-W", "1", "-u", "device", "-P", "secret")
		g.add(step{command: command, needs: []string{name}, act: func(r *run, s *step) outcome { return r.resume(s.node, name) }})
	}},

	// Users, roles and rules.
	{name: "backend", draw: func(g *generator) {
		g.admin("user add backend secret --tags management", nil)
		if g.oneIn(2) {
			g.admin("permission set backend .* .* .*", creates("backend"))
			return
		}
		g.admin("role set service .* .* .*", nil)
		g.admin("user roles backend service", creates("backend"))
	}},
	{name: "device", draw: func(g *generator) {
		g.admin("rule allow --role fleet readwrite mqtt sensors/# cmd/# end/#", nil)
		g.admin("user add device secret --roles fleet", creates("device"))
	}},
	{name: "denial", weight: 1, draw: func(g *generator) {
		user := g.some("backend", "device")
		what := pick(g, "write mqtt sensors/a/#", "read mqtt sensors/b/#", "write topic "+g.some("jobs", "store", "history"))
		g.admin("rule deny "+user+" "+what, func(in *installation) { in.denied[user] = true }, user)
	}},
	{name: "quota", weight: 1, draw: func(g *generator) {
		g.admin("quota set "+pick(g, "--tenant /", "--each-user", "--for-user backend")+" "+pick(g, "max-message-rate=500", "max-byte-rate=1MiB", "max-connections=200"), nil)
	}},

	// Queues and topics.
	{name: "jobs", weight: 2, draw: func(g *generator) { g.declare(g.name("jobs"), "", g.limits(), g.lifetime(), g.deadLetters()) }},
	{name: "store", weight: 1, draw: func(g *generator) { g.declare(g.name("store"), "", g.limits()) }},
	{name: "second group", weight: 1, draw: drawSecondGroup},
	{name: "topic", weight: 1, draw: func(g *generator) {
		name := g.name("history")
		g.admin("topic create "+name+" --partitions "+pick(g, "1", "3"), func(in *installation) { in.create(topicKind, name) })
	}},
	{name: "policy", weight: 2, draw: drawPolicy},
	{name: "purge", weight: 1, draw: func(g *generator) {
		name := g.some("jobs", "store", "$share")
		g.admin("queue purge "+name, func(in *installation) { in.destination(name).reasons["purged"] = in.now }, name)
	}},
	{name: "deletion", weight: 1, draw: func(g *generator) {
		name := g.some("jobs", "$share", "session")
		if d := g.destination(name); d != nil && d.onward == nil && !d.holds {
			g.admin(string(d.kind)+" delete "+name, func(in *installation) { in.remove(name) }, name)
		}
	}},
	{name: "deletion of settled records", weight: 1, draw: func(g *generator) {
		name := g.some("jobs", "store")
		g.admin("queue delete-settled --force "+name, nil, name)
	}},
	{name: "retention", weight: 1, loaded: true, draw: func(g *generator) {
		name := g.some("history")
		g.admin("topic alter "+name+" --retention 1s", func(in *installation) { in.destination(name).reasons["retention"] = forever }, name)
	}},

	// Routing.
	{name: "exchange", draw: func(g *generator) { g.admin("exchange declare events --type topic", creates(events)) }},
	{name: "binding", weight: 6, draw: drawBinding},
	{name: "unbinding", weight: 1, draw: drawUnbinding},
	{name: "exchange log", weight: 1, draw: func(g *generator) {
		if g.destination("events.log") == nil {
			g.admin("exchange log events", func(in *installation) {
				in.create(topicKind, "events.log")
				in.link(admin, events, eventPatterns[0], "events.log")
			}, events)
		}
	}},
	{name: "route", weight: 1, draw: drawRoute},
	{name: "shovel", weight: 2, draw: drawShovel},
	{name: "webhook", weight: 3, draw: drawWebhook},
	{name: "shovel stop and start", weight: 1, draw: func(g *generator) {
		if source := g.destination(g.some("jobs")); source != nil && source.onward != nil {
			verb := pick(g, "stop", "start")
			g.admin("shovel "+verb+" "+source.onward.name, func(in *installation) {
				in.destination(source.name).onward.stopped = verb == "stop"
			}, source.onward.name)
		}
	}},

	// Operations.
	{name: "restart", weight: 1, draw: func(g *generator) {
		if g.oneIn(2) {
			g.add(step{command: "# stop the node and start it again", act: (*run).restart})
		}
	}},
	{name: "burst", weight: 5, loaded: true, draw: func(g *generator) { g.add(g.publication().burst(g.name("b"))) }},
	{name: "status", weight: 3, loaded: true, draw: func(g *generator) { g.add(step{command: "trivium status", act: (*run).checkStatus}) }},

	// The additions of the second law.
	{name: "topic tree", weight: 6, only: viewer, draw: func(g *generator) {
		g.add(step{command: curl(admin, topicTreePath, "") + " &", act: (*run).openTopicTree})
	}},
	{name: "browsing", weight: 3, only: viewer, draw: func(g *generator) {
		name := g.some("jobs", "store", "history")
		g.request("GET", "logs/%2F/"+url.PathEscape(name)+"/messages?from=start", "", name)
	}},
	{name: "find", weight: 2, only: viewer, draw: func(g *generator) { g.admin("find m", nil) }},
	{name: "trace", weight: 1, only: viewer, draw: func(g *generator) {
		g.request("POST", "packet-traces", fmt.Sprintf(`{"user":%q,"seconds":60}`, g.some("backend", "device", admin)))
	}},
	{name: "backup", weight: 1, only: viewer, draw: func(g *generator) { g.admin("backup --file "+g.name("backup")+".tar", nil) }},
	{name: "Kafka reader", weight: 4, only: reader, draw: func(g *generator) {
		name := g.some("jobs", "store", "history")
		command := shell("trivium", "sub", "-p", "kafka", name, "--group", "replay", "--from-beginning", "--timeout", "5s")
		g.add(step{command: command, needs: []string{name}, act: func(r *run, s *step) outcome { return r.replay(s.node, name) }})
	}},
	{name: "reading group", weight: 6, only: reader, draw: drawSecondGroup},
	{name: "unused rule", weight: 5, only: unusedRule, draw: func(g *generator) {
		who := pick(g, "backend", "backend", "device", "--role fleet")
		g.admin("rule allow "+who+" "+pick(g, "write mqtt unused/#", "read mqtt unused/#", "read topic unused", "read group unused", "all queue unused", "all exchange unused"), nil, "backend", "device")
	}},
	{name: "second tenant", weight: 5, only: secondTenant, draw: func(g *generator) {
		// It uses the same names, and fills its quota.
		name := g.some("jobs", "store")
		g.admin("tenant add other", nil)
		g.admin("quota set --tenant other max-stored-bytes="+pick(g, "64KiB", "1GiB"), nil)
		g.admin("queue declare --tenant other "+name, nil)
		g.admin("binding create --tenant other amq.topic "+name+" --key #", nil)
		command := "yes | trivium pub --tenant other --exchange amq.topic sensors.a.temp &"
		g.add(step{command: command, act: (*run).keepTenantBusy})
	}},
}

// settings are the keys of a policy. With the prefix "x-" they are the arguments of a queue.
type settings map[string]any

// shortTTL is a TTL in milliseconds that passes before a run is at rest.
const shortTTL = 50

func (g *generator) limits() settings {
	if g.oneIn(2) {
		return nil
	}
	return settings{"max-length": 1 + g.IntN(3), "overflow": pick(g, "drop-head", "reject-publish")}
}

func (g *generator) lifetime() settings {
	return pick(g, nil, nil, nil, settings{"message-ttl": shortTTL}, settings{"message-ttl": 3_600_000})
}

func (g *generator) deadLetters() settings {
	if g.oneIn(2) {
		return nil
	}
	return settings{"dead-letter-exchange": "", "dead-letter-routing-key": g.some("store")}
}

func merge(parts ...settings) settings {
	all := settings{}
	for _, s := range parts {
		maps.Copy(all, s)
	}
	return all
}

// needs returns the objects that the settings name.
func (s settings) needs() []string {
	if target, ok := s["dead-letter-routing-key"].(string); ok {
		return []string{target}
	}
	return nil
}

// apply records what the settings explain.
func (s settings) apply(d *destination) {
	if s["overflow"] == "drop-head" {
		d.reasons["max_length"] = forever
	}
	if s["message-ttl"] == shortTTL {
		d.reasons["expired"] = forever
		d.shortTTL = true
	}
	if s["dead-letter-strategy"] == "at-least-once" {
		d.holds = true
	}

	for _, target := range s.needs() {
		d.deadLetters = append(d.deadLetters, address{key: target})
		if !d.holds {
			d.reasons["dead_letter_failed"] = forever
		}
	}
}

// declare adds the declaration of a queue, or of a second share group on a log.
func (g *generator) declare(name, log string, parts ...settings) {
	s := merge(parts...)
	queueType := pick(g, "classic", "quorum")
	if queueType == "quorum" && s["overflow"] == "reject-publish" && s.needs() != nil {
		s["dead-letter-strategy"] = "at-least-once"
	}

	line := "queue declare " + name + " --type " + queueType
	for _, key := range slices.Sorted(maps.Keys(s)) {
		line += fmt.Sprintf(" --argument x-%s=%v", key, s[key])
	}

	needs := s.needs()
	if log != "" {
		needs = append(needs, log)
	}
	g.admin(line, func(in *installation) {
		d := in.create(queueKind, name)
		d.log = log
		s.apply(d)
	}, needs...)
}

func drawSecondGroup(g *generator) {
	log := g.some("jobs", "store", "history")
	g.declare("$share/"+g.name("audit")+"/"+log, log, g.limits(), g.lifetime())
}

func drawPolicy(g *generator) {
	name := pick(g, "first", "second")
	if g.oneIn(4) {
		g.admin("policy clear "+name, nil, name)
		return
	}

	expression := pick(g, ".*", "^jobs", "^store", "audit")
	s := merge(g.limits())
	if expression == "^jobs" {
		s = merge(s, g.deadLetters())
	}
	if len(s) == 0 {
		s["message-ttl"] = 3_600_000
	}

	// A queue's own overflow setting wins, and may be to drop the head.
	apply := func(d *destination) {
		s.apply(d)
		if s["max-length"] != nil && s["overflow"] != "reject-publish" {
			d.reasons["max_length"] = forever
		}
	}
	definition, _ := json.Marshal(s) // numbers and strings cannot fail
	line := fmt.Sprintf("policy set %s %s %s --apply-to queues --priority %d", name, expression, definition, len(name))
	g.admin(line, func(in *installation) {
		creates(name)(in)
		in.addPolicy(policy{expression, apply})
	}, s.needs()...)
}

func drawBinding(g *generator) {
	user := g.some("backend", admin)
	to := g.some("jobs", "store", "history")
	exchange, p := mqttExchange, pick(g, sensorPatterns...)
	switch {
	case strings.HasPrefix(to, "store") && g.oneIn(3):
		p = pick(g, commandFilters...)
	case !strings.HasPrefix(to, "history") && g.oneIn(3):
		exchange, p = events, pick(g, eventPatterns...)
	}

	line := "binding create " + exchange + " " + to + " --key " + p.text + as(user)
	g.admin(line, func(in *installation) { in.link(user, exchange, p, to) }, user, exchange, to)
}

func drawUnbinding(g *generator) {
	if len(g.links) == 0 {
		return
	}
	l := *pick(g, g.links...)
	if g.destination(l.to).kind != queueKind || strings.HasPrefix(l.to, ownQueue) { // a shovel binds again
		return
	}

	g.admin("binding delete "+l.exchange+" "+l.to+" --key "+l.pattern.text, func(in *installation) {
		in.unlink(func(other *link) bool {
			return other.exchange == l.exchange && other.to == l.to && other.pattern.text == l.pattern.text
		})
	}, l.to)
}

func drawRoute(g *generator) {
	name, topic := g.name("route"), g.some("history")
	to, flags := address{mqttExchange, pick(g, commandKeys...)}, ""
	if g.oneIn(2) {
		to, flags = address{events, pick(g, eventKeys...)}, " --exchange events"
	}

	g.admin("route set "+name+" "+topic+" "+to.key+flags, func(in *installation) {
		d := in.create(routeKind, name)
		d.log = topic
		d.onward = &transfer{name: name, to: []address{to}}
		d.reasons["route_failed"] = forever
	}, topic, to.exchange)
}

func drawShovel(g *generator) {
	// A shovel would race with a short TTL, or with another shovel.
	source := g.destination(g.some("jobs"))
	if source == nil || source.shortTTL || source.onward != nil {
		return
	}

	name, store := g.name("shovel"), g.some("store")
	to, target := address{key: store}, "dest-queue="+store
	if g.oneIn(2) {
		to = address{mqttExchange, pick(g, commandKeys...)}
		target = "dest-protocol=mqtt dest-topic=" + to.key
	}

	g.admin("shovel set "+name+" src-queue="+source.name+" "+target, func(in *installation) {
		creates(name)(in)
		deadLetters := in.create(queueKind, "shovel-dead-letters."+name)
		in.destination(source.name).onward = &transfer{name: name, to: []address{to, {key: deadLetters.name}}}
	}, source.name, store)
}

func drawSession(g *generator) {
	name := g.name("session")
	filter := pick(g, slices.Concat(sensorFilters, commandFilters)...)
	g.add(step{
		command: shell("mosquitto_sub", "-c", "-i", name, "-q", "1", "-t", filter.text, "-E", "-u", "device", "-P", "secret"),
		needs:   []string{"device"},
		act:     func(r *run, s *step) outcome { return r.subscribe(s.node, name, filter.text) },
		effect: func(in *installation) {
			in.create(sessionKind, name)
			in.link("device", mqttExchange, filter, name)
		},
	})
}

func drawConsume(g *generator) {
	name := g.some("jobs", "store", "$share")
	protocol := pick(g, amqp091, amqp10, httpAPI)
	reject := protocol != httpAPI && g.oneIn(2)
	s := step{
		command: curl(admin, getPath(name), getBody(reject)) + "  # over " + string(protocol),
		needs:   []string{name},
		act:     func(r *run, s *step) outcome { return r.consume(s.node, protocol, name, reject) },
	}
	if reject {
		s.effect = func(in *installation) { in.destination(name).reasons["rejected"] = in.now }
	}
	g.add(s)
}

// publication draws who publishes what, and how.
func (g *generator) publication() publication {
	p := publication{user: g.some("backend", admin), protocol: pick(g, amqp091, amqp10, httpAPI)}
	switch g.IntN(8) {
	case 0, 1, 2:
		p.to = address{mqttExchange, pick(g, slices.Concat(sensorKeys, commandKeys)...)}
		if g.oneIn(2) {
			p.user, p.protocol = g.some("backend", "device"), mqtt
		}
		p.retain = p.protocol == mqtt && g.oneIn(3)
	case 3:
		p.to = address{events, pick(g, eventKeys...)}
	case 4, 5:
		p.to, p.protocol = address{key: g.some("jobs", "store", "history")}, kafka
	default:
		p.to = address{key: g.some("jobs", "store")}
	}

	p.raw = p.protocol != httpAPI && g.oneIn(4)
	return p
}

// request adds a step that calls the HTTP API as the administrator.
func (g *generator) request(method, path, body string, needs ...string) {
	g.add(step{command: curl(admin, path, body), needs: needs, act: func(r *run, s *step) outcome {
		_, result := r.request(s.node, admin, method, path, body)
		return result
	}})
}
