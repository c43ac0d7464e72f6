package laws

import (
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// With the default storage.flush_size a run ends before its first snapshot, so a node that restarts only replays its log.
// Some busy plans therefore use smallFlushSize.
const (
	smallFlushSize = "1MiB" // the lowest valid value
	singleMessages = 4      // published one at a time, so that the flush has batches to join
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

		for range singleMessages {
			g.publish(publication{user: admin, protocol: amqp091, to: address{key: store}, count: 1, qos: 1})
		}
		g.publish(publication{
			user:     admin,
			protocol: amqp091,
			to:       address{key: store},
			count:    flushMessages,
			padding:  flushPadding,
			qos:      1,
		})
		g.rest()

		g.add(step{
			command: "# wait until a flush has joined batches",
			needs:   []string{store},
			act:     func(r *run, s *step) outcome { return awaitJoinedBatches(r.node(s.node)) },
		})
		drawRestart(g)
	},
}

// stuckMessage lets a consumer hold the first messages of a queue without retention, while another accepts enough for
// several segments. Retention then removes those behind the held ones, and a node restarts. The law of accounting
// requires that the held messages are still delivered, and that the others are not.
var stuckMessage = feature{
	name: "stuck message",
	draw: func(g *generator) {
		store := g.name("store")
		g.admin("queue declare "+store+" --type classic --argument x-retention=0", func(in *installation) {
			d := in.create(queueKind, store)
			d.arguments = settings{}
			d.eras = nil
			d.trimmed = true
			in.applyPolicies()
		})

		holder := g.consumption(store, admin, amqp091)
		holder.isTransactional = false
		holder.prefetch = 2
		holder.habit = []disposition{hold}
		g.feedBatch(store)
		g.attach(holder)
		g.rest()

		worker := g.consumption(store, admin, amqp091)
		worker.habit = []disposition{accept}
		g.attach(worker)
		g.publish(publication{
			user:     admin,
			protocol: amqp091,
			to:       address{key: store},
			count:    3 * flushMessages,
			padding:  flushPadding,
			qos:      1,
		})
		g.rest()

		g.add(step{
			command: "# wait until retention has removed messages from " + store,
			needs:   []string{store},
			act:     func(r *run, _ *step) outcome { return r.awaitGaps(store) },
		})
		drawRestart(g)
	},
}

// awaitGaps waits until a topic has fewer messages than offsets. A policy may keep that from happening.
func (r *run) awaitGaps(name string) outcome {
	return failure(refused, wait.Poll(20*time.Second, func() error {
		var topic struct {
			Messages   int64
			Partitions []struct {
				Start int64 `json:"start_offset"`
				End   int64 `json:"end_offset"`
			} `json:"partition_details"`
		}
		if err := r.get("topics/%2F/"+name, &topic); err != nil {
			return err
		}
		if len(topic.Partitions) == 0 || topic.Messages == topic.Partitions[0].End-topic.Partitions[0].Start {
			return fmt.Errorf("the topic has no gaps: %+v", topic)
		}
		return nil
	}))
}

// awaitJoinedBatches waits until a node has joined batches. A policy may keep that from happening in one run, but the tally
// of steps fails the test if it never happens.
func awaitJoinedBatches(n *harness.Node) outcome {
	return failure(refused, wait.Poll(10*time.Second, func() error {
		page, err := n.API().Try(http.MethodGet, "/metrics", nil)
		if joined, _ := harness.SumSeries(page, "trivium_log_joined_batches_total"); joined == 0 {
			return errors.Join(errors.New("the node has joined no batches"), err)
		}
		return nil
	}))
}
