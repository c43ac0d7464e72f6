package differential

import (
	"math/rand/v2"

	amqp "github.com/rabbitmq/amqp091-go"
)

const (
	bursts        = 3
	stepsPerBurst = 12
	longTTL       = 3_600_000 // milliseconds; never reached
)

// A step is one action of a sequence. It makes no random choices of its own.
type step struct {
	name   string
	idle   bool // an idle period precedes the action
	action action
}

// A generator builds the steps of one sequence. Its choices depend only on the seed.
type generator struct {
	*rand.Rand
	prefix    string
	ttl       int // milliseconds; expires during the next idle period
	steps     []step
	quorum    bool       // type of the work queue
	arguments amqp.Table // of the work queue
	published int

	prioritized bool // messages have priorities
	shortestTTL int  // milliseconds; 0 unless expiry is excluded
}

// settings are the queue settings, by policy key. The queue argument is "x-" + key.
var settings = []struct {
	key        string
	percent    int // chance of appearing in a declaration or policy
	quorumOnly bool
	operator   bool // allowed in operator policies
	value      func(*generator) any
}{
	{
		key:      "message-ttl",
		percent:  35,
		operator: true,
		value: func(g *generator) any {
			return pick(g, g.ttl, g.ttl, g.ttl, longTTL, g.shortestTTL)
		},
	},
	{key: "max-length", percent: 30, operator: true, value: func(g *generator) any { return pick(g, 0, 1, 2, 3, 5, 100) }},
	{key: "max-length-bytes", percent: 15, operator: true, value: func(g *generator) any { return pick(g, 0, 10, 25, 60) }},
	{
		key:     "overflow",
		percent: 25,
		value: func(g *generator) any {
			return pick(g, "drop-head", "reject-publish", "reject-publish-dlx")
		},
	},
	{
		key:        "delivery-limit",
		percent:    55,
		quorumOnly: true,
		operator:   true,
		value: func(g *generator) any {
			return pick(g, -1, -1, 0, 1, 3, 22)
		},
	},
	{
		key:     "dead-letter-exchange",
		percent: 60,
		value: func(g *generator) any {
			return g.prefix + pick(g, deadExchange, deadExchange, deadExchange, "missing")
		},
	},
	{key: "dead-letter-routing-key", percent: 25, value: func(*generator) any { return "failed" }},
	{key: "expires", percent: 5, operator: true, value: func(*generator) any { return longTTL }},
}

func generate(seed uint64, p pace, prefix string) []step {
	g := &generator{Rand: rand.New(rand.NewPCG(seed, 0)), prefix: prefix, ttl: int(p.ttl.Milliseconds())}
	g.quorum = g.chance(45)
	if g.chance(schedulingPercent) {
		return g.schedulingSequence()
	}
	if g.chance(streamPercent) {
		return g.streamSequence()
	}
	if g.chance(transactionPercent) {
		return g.transactionSequence()
	}

	g.prioritized = g.chance(35)
	if g.prioritized {
		g.excludeExpiry()
	}
	g.arguments = amqp.Table{}
	for key, value := range g.settings(false) {
		g.arguments["x-"+key] = value
	}
	if g.quorum {
		g.arguments["x-queue-type"] = "quorum"
	}
	if g.prioritized {
		g.maybePrioritize(80)
	}
	var weighted []func(*generator)
	for _, op := range operations {
		for range op.weight {
			weighted = append(weighted, op.generate)
		}
	}

	g.declare()
	if g.chance(25) {
		g.policy()
	}
	for burst := range bursts {
		if burst > 0 || g.chance(30) {
			g.idle()
		}
		for range stepsPerBurst {
			pick(g, weighted...)(g)
		}
	}
	g.closeChannel()
	g.drain(workQueue)
	g.drain(deadQueue)
	return g.steps
}

// settings chooses queue settings. Often it keeps just one, because a setting can
// hide a fault in the default of another.
func (g *generator) settings(operator bool) amqp.Table {
	chosen := amqp.Table{}
	single := g.chance(30)
	for _, i := range g.Perm(len(settings)) {
		s := settings[i]
		if g.chance(s.percent) && (g.quorum || !s.quorumOnly) && (s.operator || !operator) {
			chosen[s.key] = s.value(g)
			if single {
				break
			}
		}
	}
	if chosen["dead-letter-exchange"] == nil {
		delete(chosen, "dead-letter-routing-key")
	}
	g.excludeSettings(chosen)
	return chosen
}

func (g *generator) add(name string, a action) {
	g.steps = append(g.steps, step{name: name, action: a})
}

func (g *generator) chance(percent int) bool { return g.IntN(100) < percent }

func pick[T any](g *generator, from ...T) T { return from[g.IntN(len(from))] }
