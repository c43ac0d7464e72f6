package laws

import "strings"

// Names say what an object is for. Messages flow only from left to right, so nothing loops:
//
//	sensors/... -> history (topics) -> route -> events (an exchange) -> jobs (queues) -> shovel -> cmd/... -> store (queues), sessions
//
// Clients publish to each of these, bindings skip stages, and dead letters go from jobs towards a store. Shovels and
// webhooks read jobs, history, events and sensors. Those to the second broker end there, and those from it lead to a store.

// basicFeatures begin every plan.
var basicFeatures = []string{"backend", "device", "worker", "exchange", "store", "jobs", "jobs", "topic", "binding", "binding"}

var features = []feature{
	// Publishers.
	{name: "publish", weight: 16, isEssential: true, draw: func(g *generator) { g.publish(g.publication()) }},
	{name: "backlog", weight: 3, isEssential: true, draw: drawBacklog},
	{name: "burst", weight: 2, isBusy: true, draw: func(g *generator) { g.add(g.publication().burst(g.name("b"))) }},
	{name: "will", weight: 3, isBusy: true, draw: drawWill},
	{name: "retained message", weight: 3, draw: drawRetained},

	// Consumers.
	{name: "consumer", weight: 9, isBusy: true, isEssential: true, draw: drawConsumer},
	{name: "settlement", weight: 3, isBusy: true, isEssential: true, draw: drawSettlement},
	{name: "departure", weight: 3, isBusy: true, isEssential: true, draw: drawDeparture},
	{name: "get", weight: 2, draw: drawGet},
	{name: "session", weight: 3, isChange: true, draw: drawSession},
	{name: "resumption", weight: 3, isEssential: true, draw: drawResumption},
	{name: "shared subscription", weight: 2, isBusy: true, isChange: true, draw: drawPool},
	{name: "temporary subscriber", weight: 2, isBusy: true, isChange: true, draw: drawTemporary},
	{name: "log reader", weight: 3, isBusy: true, draw: drawReader},
	{name: "replay", weight: 1, isBusy: true, draw: func(g *generator) { g.replay(g.some("jobs")) }},

	// Users, roles and rules.
	{name: "backend", draw: drawBackend},
	{
		name: "device",
		draw: func(g *generator) {
			g.admin("rule allow --role fleet readwrite mqtt sensors/# cmd/# state/#", nil)
			g.admin("user add device secret --roles fleet", creates("device"))
		},
	},
	{
		name: "worker",
		draw: func(g *generator) {
			if g.plan.isBusy {
				g.admin("role set consumers .* .* .*", nil)
				g.admin("user add worker secret --roles consumers", creates(workerUser))
			}
		},
	},
	{name: "denial", weight: 3, isChange: true, isDefinition: true, draw: drawDenial},
	{name: "quota", weight: 1, isDefinition: true, draw: drawQuota},

	// Queues and topics.
	{name: "jobs", weight: 2, isEssential: true, isDefinition: true, draw: func(g *generator) { g.declareJobs(g.name("jobs")) }},
	{name: "store", weight: 1, isDefinition: true, draw: drawStore},
	{name: "second group", weight: 2, isChange: true, isDefinition: true, draw: drawSecondGroup},
	{name: "topic", weight: 1, isDefinition: true, draw: drawTopic},
	{
		name:     "partitions",
		weight:   1,
		isBusy:   true,
		isChange: true,
		draw: func(g *generator) {
			name := g.some("history")
			g.admin("topic alter "+name+" --partitions "+pick(g, "4", "5"), func(in *installation) {
				d := in.destination(name)
				d.hasOnePartition = false
				d.expansions = append(d.expansions, in.now)
			}, name)
		},
	},
	{name: "policy", weight: 2, isChange: true, isDefinition: true, hasTraffic: true, draw: drawPolicy},
	{name: "pause", weight: 1, isBusy: true, isChange: true, draw: drawPause},
	{name: "purge", weight: 1, isChange: true, draw: drawPurge},
	{name: "deletion", weight: 1, isChange: true, draw: drawDeletion},
	{name: "deletion after a replay", weight: 1, isBusy: true, draw: drawReplayedDeletion},
	{
		name:   "deletion of settled records",
		weight: 1,
		draw: func(g *generator) {
			name := g.some("jobs", "store")
			g.admin("queue delete-settled --force "+name, trims(name), name)
		},
	},
	{
		name:   "retention",
		weight: 1,
		isBusy: true,
		draw: func(g *generator) {
			name := g.some("history")
			g.admin("topic alter "+name+" --retention 1s", trims(name), name)
		},
	},

	// Routing.
	{name: "exchange", draw: func(g *generator) { g.exchange(events, "topic", "") }},
	{name: "binding", weight: 6, isEssential: true, isChange: true, isDefinition: true, hasTraffic: true, draw: drawBinding},
	{name: "unbinding", weight: 2, isChange: true, hasTraffic: true, draw: drawUnbinding},
	{name: "exchange binding", weight: 2, isChange: true, isDefinition: true, hasTraffic: true, draw: drawExchangeBinding},
	{name: "alternate exchange", weight: 2, isChange: true, isDefinition: true, hasTraffic: true, draw: drawAlternateExchange},
	{name: "delayed exchange", weight: 2, isBusy: true, isChange: true, isDefinition: true, draw: drawDelayedExchange},
	{name: "exchange log", weight: 1, isChange: true, isDefinition: true, hasTraffic: true, draw: drawExchangeLog},

	// Transfers.
	{name: "route", weight: 2, isChange: true, isDefinition: true, hasTraffic: true, draw: drawRoute},
	{name: "shovel", weight: 2, isChange: true, isDefinition: true, hasTraffic: true, draw: drawShovel},
	{name: "webhook", weight: 3, isChange: true, hasTraffic: true, draw: drawWebhook}, // an export lacks the path of its URL
	{name: "shovel stop and start", weight: 1, isChange: true, hasTraffic: true, draw: drawShovelStop},
	{name: "move", weight: 1, isBusy: true, draw: drawMove},
	{name: "bridge", weight: 2, isBusy: true, isChange: true, draw: drawBridge},
	{name: "link fault", weight: 3, isBusy: true, isEssential: true, draw: drawLinkFault},

	// Operations.
	{name: "restart", weight: 2, isChange: true, draw: drawRestart},
	{name: "import", weight: 1, isChange: true, hasTraffic: true, draw: drawImport},
	{name: "rest", weight: 4, isBusy: true, isEssential: true, draw: (*generator).rest},
	{
		name:   "status",
		weight: 2,
		isBusy: true,
		draw: func(g *generator) {
			if g.often("status checks") {
				g.add(step{command: "trivium status", act: (*run).checkStatus})
			}
		},
	},
}

// drawBacklog repeats one publication, which takes a queue beyond its limit if nothing consumes it.
func drawBacklog(g *generator) {
	p := g.publication()
	for range 2 + g.IntN(5) {
		g.publish(p)
	}
}

func drawBackend(g *generator) {
	g.admin("user add backend secret --tags management", nil)
	if g.oneIn(2) {
		g.admin("permission set backend .* .* .*", creates("backend"))
		return
	}
	g.admin("role set service .* .* .*", nil)
	g.admin("user roles backend service", creates("backend"))
}

// drawQuota sets quotas that no client reaches for long.
func drawQuota(g *generator) {
	holder := pick(g, "--tenant /", "--each-user", "--for-user backend")
	quotas := []string{"max-connections=500", pick(g, "max-message-rate=500", "max-byte-rate=4MiB", "max-consume-byte-rate=4MiB")}
	if holder != "--tenant /" {
		quotas = append(quotas, "max-channels=500")
	}
	g.admin("quota set "+holder+" "+strings.Join(quotas, " "), nil)
}

// trims returns the effect of a step that may delete records from the start of a log.
func trims(name string) func(*installation) {
	return func(in *installation) { in.destination(name).trimmed = true }
}
