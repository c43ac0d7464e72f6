package laws

// With the default storage.flush_size a run ends before its first snapshot, so a node that restarts only replays its log.
// Some busy plans therefore use smallFlushSize.
const (
	smallFlushSize = "1MiB" // the lowest valid value
	flushMessages  = 12
	flushPadding   = 100_000 // bytes; flushMessages of this size exceed smallFlushSize
)

// snapshotsEarly selects every third seed, among those that have no calm plan.
func snapshotsEarly(seed uint64) bool { return seed%calmInterval == calmInterval-1 }

// restartFromSnapshot leaves a gap in the acknowledgements of a new queue, publishes enough for a snapshot, and restarts
// a node. It follows the random steps, so the snapshot also has what they have left in that data group.
var restartFromSnapshot = feature{
	name: "restart from a snapshot",
	draw: func(g *generator) {
		store := g.name("store")
		g.declare(store, "", nil, nil)

		c := g.consumption(store, admin, amqp091)
		c.isCumulative = false
		c.isTransactional = false
		g.holdBatch(c)
		g.acceptOne(c)
		g.leave(c.name, closeConnection)
		g.rest()

		g.publish(publication{
			user:     admin,
			protocol: amqp091,
			to:       address{key: store},
			count:    flushMessages,
			padding:  flushPadding,
			qos:      1,
		})
		g.rest()
		drawRestart(g)
	},
}
