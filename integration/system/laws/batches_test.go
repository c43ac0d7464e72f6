package laws

import "strings"

// The broker settles, expires, moves and returns messages in batches, and a fault in such a loop spares the first or the
// last message. Single steps seldom make a batch by chance, so these features give one mechanism several messages at once.
// Each busy plan ends with some of them.
var batches = []feature{
	{name: "batch of dead letters", weight: 2, draw: drawDeadLetterBatch},
	{name: "batch of settlements", weight: 2, isEssential: true, draw: drawSettlementBatch},
	{name: "cumulative settlement", weight: 2, draw: drawCumulativeSettlement},
	{name: "partial acknowledgement", weight: 3, isEssential: true, draw: drawPartialAcknowledgement},
	{name: "batch of delayed messages", weight: 1, draw: drawDelayedBatch},
	{name: "batch of a blocked shovel", weight: 3, draw: drawBlockedShovel},
	{name: "batch of a log reader", weight: 1, draw: drawReaderBatch},
}

// publishBatch adds a step that publishes several messages without waiting between them. ttl is in milliseconds; 0 is none.
func (g *generator) publishBatch(to address, ttl int) {
	p := publication{
		node:     g.IntN(3),
		user:     admin,
		protocol: pick(g, amqp091, amqp091, amqp10),
		to:       to,
		count:    4 + g.IntN(5),
		qos:      1,
		ttl:      ttl,
	}
	switch {
	case strings.HasPrefix(to.key, "history"):
		p.protocol, p.ttl = kafka, 0
	case p.protocol == amqp091 && g.oneIn(2):
		p.manner = committed
	}
	g.publish(p)
}

// feedBatch adds a batch that reaches a destination, if it finds a way there.
func (g *generator) feedBatch(name string) {
	if addresses := g.addressesOf(name); len(addresses) > 0 {
		g.publishBatch(pick(g, addresses...), 0)
	}
}

// holdBatch starts a consumer that holds whatever it gets, and gives it a batch.
func (g *generator) holdBatch(c consumption) {
	c.prefetch = pick(g, 3, 100, 100)
	c.habit = []disposition{hold}
	g.feedBatch(c.from)
	g.attach(c)
	g.rest()
}

// drawDeadLetterBatch makes several messages of a new queue die together. The target has no limit of its own, which could
// explain their loss.
func drawDeadLetterBatch(g *generator) {
	jobs, store := g.name("jobs"), g.name("store")
	g.declare(store, "", nil, nil)
	s := settings{"dead-letter-exchange": "", "dead-letter-routing-key": store}

	switch g.IntN(4) {
	case 0:
		g.declare(jobs, "", s, nil)
		g.publishBatch(address{key: jobs}, shortTTL)
	case 1:
		g.declare(jobs, "", merge(s, settings{"message-ttl": shortTTL}), nil)
		g.feedBatch(jobs)
	case 2:
		g.declare(jobs, "", merge(s, settings{"max-length": 1, "overflow": "drop-head"}), nil)
		g.feedBatch(jobs)
	case 3:
		g.declare(jobs, "", s, nil)
		c := g.consumption(jobs, admin, amqp091)
		c.isCumulative = true
		g.holdBatch(c)
		g.settleHeldAs(c, reject, 100)
	}
	g.rest()
}

// drawSettlementBatch lets a consumer of a queue settle a batch, or leave with it.
func drawSettlementBatch(g *generator) {
	c := g.queueConsumption(g.some("jobs", "store", groupPrefix), admin)
	g.holdBatch(c)
	if !g.has([]string{c.name}) {
		return
	}

	for range g.IntN(3) {
		g.settleHeldAs(c, pick(g, append(c.protocol.dispositions(), c.protocol.dispositions()[1:]...)...), pick(g, 2, 3, 100))
	}
	if g.oneIn(2) {
		g.leave(c.name, g.departure())
	}
}

// drawCumulativeSettlement settles a batch with one frame, in a new queue that has no limit of its own.
func drawCumulativeSettlement(g *generator) {
	store := g.name("store")
	g.declare(store, "", nil, nil)

	c := g.consumption(store, admin, amqp091)
	c.isCumulative = true
	c.isTransactional = g.oneIn(4)
	g.holdBatch(c)
	g.settleHeldAs(c, pick(g, accept, reject, requeue, requeue, requeue), pick(g, 2, 3, 100))
}

// drawPartialAcknowledgement lets a consumer of a new queue acknowledge a part of a batch, and leave with the rest. A later
// acknowledgement would hide that the broker has settled too much.
func drawPartialAcknowledgement(g *generator) {
	store := g.name("store")
	g.declare(store, "", nil, nil)

	c := g.queueConsumption(store, admin)
	if g.oneIn(2) {
		c = g.consumption(store, admin, amqp091)
		c.isCumulative = true
	}
	g.holdBatch(c)

	if !c.isCumulative || g.oneIn(2) {
		g.acceptOne(c)
	}
	g.settleHeldAs(c, accept, 1+g.IntN(2))
	g.leave(c.name, pick(g, closeConnection, closeChannel))
}

// drawDelayedBatch publishes several messages that become due together.
func drawDelayedBatch(g *generator) {
	g.exchange(later, "x-delayed-message", " --argument x-delayed-type=topic")
	p := g.pattern(later)
	g.bind(admin, later, p, g.some("store"))
	g.publishBatch(address{later, pick(g, p.keys...)}, 0)
}

// drawBlockedShovel lets a shovel hold a batch for which its target has no room, and often interrupts the shovel then.
// The source is a new queue, because a long backlog would take minutes to pass through so small a target.
func drawBlockedShovel(g *generator) {
	name, jobs, store := g.name("shovel"), g.name("jobs"), g.name("store")
	g.declare(store, "", settings{"max-length": 2 + g.IntN(2), "overflow": "reject-publish"}, nil)
	g.declare(jobs, "", nil, nil)
	d := g.destination(jobs)
	if d.arguments.isSerial() {
		return
	}

	g.shovel(name, source{
		keys:  "src-queue=" + jobs,
		needs: jobs,
		queue: func(in *installation) *destination { return in.destination(jobs) },
	}, "dest-queue="+store, address{key: store})
	g.feedBatch(jobs)
	g.rest()

	if !g.oneIn(4) {
		g.setStopped(d, true)
		g.setStopped(d, false)
	}
}

// drawReaderBatch lets a new consumer group read a batch and leave, so that its next member starts at the committed offsets.
func drawReaderBatch(g *generator) {
	log := g.some("history", "store")
	name := g.name("reader-" + pick(g, "classic", "consumer"))
	c := readerOf(&destination{name: name, log: &destination{name: log}})
	c.name = g.name("consumer")
	c.node = g.IntN(3)

	g.attach(c, func(in *installation) { in.createReader(readerKind, name, log) })
	g.feedBatch(name)
	g.rest()
	g.leave(c.name, closeConnection)
	g.feedBatch(name)
}
