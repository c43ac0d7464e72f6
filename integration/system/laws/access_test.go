package laws

import (
	"cmp"
	"fmt"
	"net/http"
	"slices"
	"strings"
)

// The stored objects of the law of access are each in a tenant of its own. A denial then stops exactly one object, and
// needs no exception in the other laws. Each object leads from an exchange, a queue or an MQTT topic to the log "sink".
// It is created before the other steps of a plan, so it goes through their restarts, exports and imports.
//
// The denials of clients, which the ledger checks for each message, are in denials_test.go.

// A mover is a kind of stored object that moves messages.
type mover struct {
	name    string
	create  []string // commands; the owner runs the last
	from    address  // where it gets messages
	denials []string // each of which stops it

	// blocked is the path at which the API shows that it waits. It is empty if the object has no such state.
	blocked string
	holds   bool // it counts a message that it keeps as a denied dead letter
}

const (
	blockedRoute  = "routes/%s/mover"
	blockedShovel = "shovels/vhost/%s/mover"
)

var (
	sink       = []string{"queue declare sink"}
	toSink     = []string{"queue declare sink", "exchange declare target --type fanout", "binding create target sink"}
	mqttToSink = []string{"queue declare sink", "binding create amq.topic sink --key out/#"}
	fanout     = "exchange declare source --type fanout"
	expiring   = "queue declare source --argument x-message-ttl=1"

	fromExchange, fromQueue, fromMQTT = address{"source", "key"}, address{key: "source"}, address{mqttExchange, "site/key"}
)

func then(first []string, more ...string) []string { return slices.Concat(first, more) }

// movers has the variants of each kind of object that the law names.
var movers = [][]mover{
	{
		{
			name:    "binding",
			create:  then(sink, fanout, "binding create source sink"),
			from:    fromExchange,
			denials: []string{"read exchange source"},
		},
		{
			name:    "binding from amq.topic",
			create:  then(sink, "binding create amq.topic sink --key site/#"),
			from:    fromMQTT,
			denials: []string{"read exchange amq.topic", "read mqtt site/+"},
		},
		{
			name:    "binding to an exchange",
			create:  then(toSink, fanout, "binding create source target --to-exchange"),
			from:    fromExchange,
			denials: []string{"read exchange source"},
		},
	},
	{
		{
			name:    "dead letter",
			create:  then(toSink, expiring+" --argument x-dead-letter-exchange=target"),
			from:    fromQueue,
			denials: []string{"read queue source", "write exchange target", "write queue sink"},
			holds:   true,
		},
		{
			name:    "dead letter by a policy",
			create:  then(toSink, expiring, `policy set mover ^source$ {"dead-letter-exchange":"target"} --apply-to queues`),
			from:    fromQueue,
			denials: []string{"read queue source", "write exchange target", "write queue sink"},
			holds:   true,
		},
		{
			name: "dead letter to MQTT",
			create: then(mqttToSink,
				expiring+" --argument x-dead-letter-exchange=amq.topic --argument x-dead-letter-routing-key=out/key"),
			from:    fromQueue,
			denials: []string{"write mqtt out/#", "write exchange amq.topic"},
			holds:   true,
		},
	},
	{
		{
			name:    "exchange log",
			create:  []string{fanout, "exchange log source --topic sink"},
			from:    fromExchange,
			denials: []string{"read exchange source", "write topic sink"},
		},
		{
			name:    "log of amq.topic",
			create:  []string{"exchange log amq.topic --topic sink"},
			from:    fromMQTT,
			denials: []string{"read exchange amq.topic", "read mqtt site/+", "write topic sink"},
		},
	},
	{
		{
			name:    "route",
			create:  then(toSink, "topic create source", "route set mover source key --exchange target"),
			from:    fromQueue,
			denials: []string{"read topic source", "write exchange target", "write queue sink"},
			blocked: blockedRoute,
		},
		{
			name:    "route to MQTT",
			create:  then(mqttToSink, "topic create source", "route set mover source out/key"),
			from:    fromQueue,
			denials: []string{"read topic source", "write mqtt out/#"},
			blocked: blockedRoute,
		},
	},
	{
		{
			name:    "shovel",
			create:  then(sink, "queue declare source", "shovel set mover src-queue=source dest-queue=sink"),
			from:    fromQueue,
			denials: []string{"read queue source", "write queue sink"},
			blocked: blockedShovel,
		},
		{
			name:    "shovel between exchanges",
			create:  then(toSink, fanout, "shovel set mover src-exchange=source src-exchange-key=# dest-exchange=target"),
			from:    fromExchange,
			denials: []string{"write exchange target"},
			blocked: blockedShovel,
		},
		{
			name:    "binding of a shovel",
			create:  then(sink, fanout, "shovel set mover src-exchange=source src-exchange-key=# dest-queue=sink"),
			from:    fromExchange,
			denials: []string{"read exchange source"},
		},
		{
			name:    "shovel from a topic",
			create:  then(sink, "topic create source", "shovel set mover src-protocol=kafka src-topic=source dest-queue=sink"),
			from:    fromQueue,
			denials: []string{"read topic source", "write queue sink"},
			blocked: blockedShovel,
		},
		{
			name:    "shovel from MQTT",
			create:  then(sink, "shovel set mover src-protocol=mqtt src-topic=site/# dest-queue=sink"),
			from:    fromMQTT,
			denials: []string{"read mqtt site/+", "write queue sink"},
			blocked: blockedShovel,
		},
	},
}

// A guarded is a stored object that a denial has stopped. Its tenant, its owner and that user's role have one name.
type guarded struct {
	mover
	tenant string
}

// guardedPerPlan is the number of kinds of object that one plan stops.
const guardedPerPlan = 2

var deniedObjects = feature{
	name: "denied object",
	draw: func(g *generator) {
		for _, i := range g.Perm(len(movers))[:guardedPerPlan] {
			g.guard(guarded{pick(g, movers[i]...), g.name("guarded")})
		}
	},
}

// guard adds the steps that create an object, show that it works, and stop it. Further steps take rights from its
// owner, which must not start it again. The object is probed after the denial, and again at the end of the run.
func (g *generator) guard(o guarded) {
	name, in := o.tenant, " --tenant "+o.tenant
	lines := []string{
		"tenant add " + name,
		"role set " + name + " .* .* .*" + in,
		"user add " + name + " secret --tags policymaker --roles " + name,
	}

	for _, line := range o.create {
		lines = append(lines, line+in)
	}
	lines[len(lines)-1] += as(name)

	// Each step needs the one before it, so a shrunk plan has no denial without its object.
	var last []string
	chain := func(s step, effect func(*installation)) {
		next := g.name(name + "/")
		s.needs = last
		s.effect = func(all *installation) {
			all.remember(next)
			if effect != nil {
				effect(all)
			}
		}

		g.add(s)
		last = []string{next}
	}

	for _, line := range lines {
		chain(adminStep(line), nil)
	}
	chain(step{command: o.probeCommand(), act: func(r *run, s *step) outcome { return verdict(r.showMoves(s.node, o)) }}, nil)

	holder := pick(g, name, "--role "+name, "*")
	chain(adminStep("rule deny "+holder+" "+pick(g, o.denials...)+in), func(all *installation) {
		all.guarded = append(all.guarded, o)
	})
	chain(step{command: o.probeCommand(), act: func(r *run, s *step) outcome { return verdict(r.showStops(s.node, o)) }}, nil)

	deletion, namesake := "user delete "+name, "user add "+name+" secret --tags administrator --roles "+name
	losses := [][]string{nil, {deletion}, {deletion, namesake}}
	if !strings.HasPrefix(holder, "--role") { // its denial would go with the role
		losses = append(losses, []string{"user roles " + name})
	}
	for _, line := range pick(g, losses...) {
		g.admin(line, nil, last...)
	}
}

// probeRequest returns the path and the body of a publish that the object would move.
func (o guarded) probeRequest() (path, body string) {
	m := &message{publication: publication{to: o.from}, id: "probe"}
	return strings.Replace(m.exchangePath(), "%2F", o.tenant, 1), m.exchangeBody()
}

func (o guarded) probeCommand() string {
	path, body := o.probeRequest()
	return curl(admin, path, body)
}

// probe publishes a message that the object would move.
func (r *run) probe(node int, o guarded) *violation {
	path, body := o.probeRequest()
	return r.await(access, "a denial refuses another user's publish", func() error {
		_, result := r.request(node, http.MethodPost, path, body)
		return result.err
	})
}

// moved returns the number of messages that a guarded object has moved since the broker was set up.
func (r *run) moved(o guarded) (int, error) {
	var sink struct{ Messages int }
	err := r.get("topics/"+o.tenant+"/sink", &sink)
	return sink.Messages, err
}

// showMoves shows that an object works before its denial. Otherwise the law would hold for no reason.
func (r *run) showMoves(node int, o guarded) *violation {
	if found := r.probe(node, o); found != nil {
		return found
	}

	return r.await(access, "a permitted object moves nothing", func() error {
		n, err := r.moved(o)
		if err != nil || n == 0 {
			return fmt.Errorf("the %s in %s has moved no message (error: %v)", o.name, o.tenant, err)
		}
		r.permitted[o.tenant] = n
		return nil
	})
}

// showStops publishes a message, and waits until the object has decided not to move it.
func (r *run) showStops(node int, o guarded) *violation {
	held := r.heldDeadLetters()
	if found := r.probe(node, o); found != nil {
		return found
	}

	var moves *violation
	found := r.await(access, "a denied object neither moves a message nor waits", func() error {
		waits, err := r.waits(o, held)
		moves = r.checkSink(o)
		if !waits && moves == nil {
			return fmt.Errorf("the %s in %s (error: %v)", o.name, o.tenant, err)
		}
		return nil
	})
	return cmp.Or(moves, found)
}

// checkSink checks that an object has moved nothing since its denial.
func (r *run) checkSink(o guarded) *violation {
	var n int
	found := r.await(access, "a sink cannot be read", func() (err error) {
		n, err = r.moved(o)
		return err
	})

	if n > r.permitted[o.tenant] {
		return broken(access, "a denied object moves a message", "by step %d, the %s in %s has moved a message of %s",
			r.now, o.name, o.tenant, o.probeCommand())
	}
	return found
}

// checkAccess probes the guarded objects for the last time. It then deletes them, because those that wait are errors in
// the status.
func (r *run) checkAccess() *violation {
	for i, o := range r.guarded {
		if found := r.showStops(i, o); found != nil {
			return found
		}
	}

	for _, o := range r.guarded {
		if found := r.checkSink(o); found != nil {
			return found
		}
		r.request(0, http.MethodDelete, "vhosts/"+o.tenant, "")
	}
	return nil
}

// waits reports whether an object has decided about its last message. held is heldDeadLetters before that message.
func (r *run) waits(o guarded, held float64) (bool, error) {
	switch {
	case o.holds:
		return r.heldDeadLetters() > held, nil
	case o.blocked == "": // the publish has decided
		return true, nil
	}

	var transfer struct{ State string }
	err := r.get(fmt.Sprintf(o.blocked, o.tenant), &transfer)
	return transfer.State == "blocked", err
}

func (r *run) heldDeadLetters() (n float64) {
	for _, node := range r.cluster.Nodes {
		n += node.MetricOrZero(r.t, "trivium_dead_letters_denied_total")
	}
	return n
}
