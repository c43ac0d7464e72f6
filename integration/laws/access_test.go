package laws

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
)

// The law of access has objects of its own, each in a tenant of its own. A denial then stops exactly one object, and
// needs no exception in the other laws. Each object leads from the exchange or queue "source" to "sink".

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

var (
	toSink = []string{"queue declare sink", "exchange declare target --type fanout", "binding create target sink"}

	movers = []mover{
		{
			name:    "binding",
			create:  []string{"queue declare sink", "exchange declare source --type fanout", "binding create source sink"},
			from:    address{"source", "key"},
			denials: []string{"read exchange source"},
		},
		{
			name:    "binding from amq.topic",
			create:  []string{"queue declare sink", "binding create amq.topic sink --key site/#"},
			from:    address{mqttExchange, "site/key"},
			denials: []string{"read exchange amq.topic", "read mqtt site/+"},
		},
		{
			name:    "dead letter",
			create:  slices.Concat(toSink, []string{"queue declare source --argument x-message-ttl=1 --argument x-dead-letter-exchange=target"}),
			from:    address{key: "source"},
			denials: []string{"read queue source", "write exchange target", "write queue sink"},
			holds:   true,
		},
		{
			name:    "exchange log",
			create:  []string{"exchange declare source --type fanout", "exchange log source --topic sink"},
			from:    address{"source", "key"},
			denials: []string{"read exchange source", "write topic sink"},
		},
		{
			name:    "route",
			create:  slices.Concat(toSink, []string{"topic create source", "route set mover source key --exchange target"}),
			from:    address{key: "source"},
			denials: []string{"read topic source", "write exchange target"},
			blocked: "routes/%s/mover",
		},
		{
			name:    "shovel",
			create:  []string{"queue declare sink", "queue declare source", "shovel set mover src-queue=source dest-queue=sink"},
			from:    address{key: "source"},
			denials: []string{"read queue source", "write queue sink"},
			blocked: "shovels/vhost/%s/mover",
		},
	}
)

// A guarded is a stored object that a denial has stopped. Its tenant, its owner and that user's role have one name.
type guarded struct {
	mover
	tenant string
}

// deniedObjects ends every plan. Its steps are taken in one run, because no other step depends on them.
var deniedObjects = feature{name: "denied object", loaded: true, draw: func(g *generator) {
	for _, i := range g.Perm(len(movers))[:3] {
		g.guard(guarded{movers[i], g.name("guarded")})
	}
}}

// guard adds the steps that create an object, show that it works, and stop it. Further steps take rights from its
// owner, which must not start it again.
func (g *generator) guard(o guarded) {
	name, in := o.tenant, " --tenant "+o.tenant
	lines := []string{"tenant add " + name, "role set " + name + " .* .* .*" + in, "user add " + name + " secret --tags policymaker --roles " + name}
	for _, line := range o.create {
		lines = append(lines, line+in)
	}
	lines[len(lines)-1] += as(name)

	// Each step needs the one before it, so a shrunk plan has no denial without its object.
	var last []string
	then := func(add func(effect func(*installation))) {
		next := g.name(name + "/")
		add(creates(next))
		g.names = append(g.names, next) // add records no effect of a step that only one run takes
		last = []string{next}
	}
	for _, line := range lines {
		then(func(effect func(*installation)) { g.admin(line, effect, last...) })
	}
	then(func(effect func(*installation)) {
		g.add(step{command: o.probeCommand(), needs: last, effect: effect, act: func(r *run, s *step) outcome { return r.showMoves(s, o) }})
	})

	holder := pick(g, name, "--role "+name, "*")
	then(func(effect func(*installation)) {
		g.admin("rule deny "+holder+" "+pick(g, o.denials...)+in, func(all *installation) {
			effect(all)
			all.guarded = append(all.guarded, o)
		}, last...)
	})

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
	p := publication{to: o.from}
	return strings.Replace(p.httpPath(), "%2F", o.tenant, 1), p.httpBody("probe")
}

func (o guarded) probeCommand() string {
	path, body := o.probeRequest()
	return curl(admin, path, body)
}

func (r *run) probe(node int, o guarded) outcome {
	path, body := o.probeRequest()
	_, result := r.request(node, admin, http.MethodPost, path, body)
	return result
}

// moved returns the number of messages that a guarded object has moved.
func (r *run) moved(o guarded) (int, error) {
	var sink struct{ Messages int }
	err := r.get("topics/"+o.tenant+"/sink", &sink)
	return sink.Messages, err
}

// showMoves shows that an object works before its denial. Otherwise the law would hold for no reason.
func (r *run) showMoves(s *step, o guarded) outcome {
	if result := r.probe(s.node, o); result.err != nil {
		return result
	}

	found := r.await(access, "a permitted object moves nothing", func() error {
		if n, err := r.moved(o); err != nil || n != 1 {
			return fmt.Errorf("the %s in %s has moved %d messages (error: %v)", o.name, o.tenant, n, err)
		}
		return nil
	})
	if found != nil {
		return outcome{unknown, found}
	}
	return outcome{answer: accepted}
}

// checkAccess checks the law of access. It then deletes the guarded objects, because those that wait are errors in the
// status. It follows the check of accounting, which must not see its discards.
func (r *run) checkAccess() *violation {
	for _, o := range r.guarded {
		held := r.heldDeadLetters()
		if result := r.probe(0, o); result.err != nil {
			return &violation{law: access, kind: "a denial refuses another user's publish", detail: result.err.Error()}
		}

		found := r.await(access, "a denied object neither moves a message nor waits", func() error {
			waits, err := r.waits(o, held)
			n, countErr := r.moved(o)
			switch {
			case n > 1:
				detail := fmt.Sprintf("the %s in %s has moved the message of a final %s", o.name, o.tenant, o.probeCommand())
				return &violation{law: access, kind: "a denied object moves a message", detail: detail}
			case !waits || countErr != nil:
				return fmt.Errorf("the %s in %s (errors: %v, %v)", o.name, o.tenant, err, countErr)
			}
			return nil
		})
		if found != nil {
			return found
		}
		r.request(0, admin, http.MethodDelete, "vhosts/"+o.tenant, "")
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
