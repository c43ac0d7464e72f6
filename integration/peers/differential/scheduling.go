package differential

import (
	"fmt"
	"slices"
	"strconv"

	amqp "github.com/rabbitmq/amqp091-go"
)

// A scheduling sequence checks which of several consumers gets which message, under
// message priorities, consumer priorities and a single active consumer.

// schedulingPercent is the share of seeds that give a scheduling sequence.
const schedulingPercent = 25

// A worker is a consumer of the work queue on its own channel.
type worker struct {
	ch         *amqp.Channel
	deliveries chan amqp.Delivery
	cancelled  bool
	unacked    []amqp.Delivery

	// In transaction mode:
	uncommitted []amqp.Delivery
	returns     chan amqp.Return
}

// workers holds the consumers of a scheduling sequence; a nil entry is not running.
type workers [3]*worker

// state describes the deliveries that each worker holds.
func (ws *workers) state() (held []string) {
	for i, w := range ws {
		for w != nil && len(w.deliveries) > 0 {
			w.unacked = append(w.unacked, <-w.deliveries)
		}
		if w != nil {
			for _, d := range w.unacked {
				held = append(held, fmt.Sprintf("worker %d holds %s", i, describe(d)))
			}
		}
	}
	return held
}

// holding reports whether a cancelled worker has unacknowledged deliveries.
func (ws *workers) holding() bool {
	return slices.ContainsFunc(ws[:], func(w *worker) bool { return w != nil && w.cancelled && len(w.unacked) > 0 })
}

func (g *generator) schedulingSequence() []step {
	g.arguments = amqp.Table{}
	if g.quorum {
		g.arguments["x-queue-type"] = "quorum"
	}
	g.maybePrioritize(60)
	// Without a single active consumer the priorities differ, because the order of turns
	// among equal consumers is not defined.
	priorities := g.Perm(len(workers{}))
	if g.chance(60) {
		g.arguments["x-single-active-consumer"] = true
		if g.chance(50) {
			clear(priorities)
		}
	}
	g.declare()
	for range bursts * stepsPerBurst {
		switch i, n := g.IntN(len(priorities)), g.IntN(100); {
		case n < 40:
			g.publishPrioritized()
		case n < 70:
			g.toggleWorker(i, priorities[i])
		default:
			g.settleWorker(i)
		}
	}
	return g.steps
}

// maybePrioritize gives a classic work queue a maximum priority.
func (g *generator) maybePrioritize(percent int) {
	if !g.quorum && g.chance(percent) {
		g.arguments["x-max-priority"] = pick(g, 1, 5, 9)
	}
}

func (g *generator) priority() uint8 { return g.excludePriority(pick[uint8](g, 0, 0, 1, 4, 5, 9, 200)) }

func (g *generator) publishPrioritized() {
	g.published++
	message := amqp.Publishing{Body: []byte("m" + strconv.Itoa(g.published)), Priority: g.priority()}
	g.add(fmt.Sprintf("publish %s priority=%d", message.Body, message.Priority), func(c *client) (string, error) {
		confirm, err := c.ch.PublishWithDeferredConfirm("", c.prefix+workQueue, false, false, message)
		if err != nil {
			return "", err
		}
		return fmt.Sprint("ack=", confirm.Wait()), nil
	})
}

// toggleWorker starts a worker, or cancels it, or closes its channel.
func (g *generator) toggleWorker(i, priority int) {
	prefetch, cancel := pick(g, 1, 1, 2), g.chance(40)
	g.add(fmt.Sprintf("toggle worker %d priority=%d prefetch=%d", i, priority, prefetch), func(c *client) (string, error) {
		switch w := c.workers[i]; {
		case w != nil && cancel && !w.cancelled:
			w.cancelled = true
			return "cancelled", w.ch.Cancel("worker", false)
		case w != nil && c.workerRequeueDiffers(w.unacked):
			return skipped, nil
		case w != nil:
			c.workers[i] = nil
			c.noteWorkerRequeued(w.unacked)
			return "closed", w.ch.Close()
		}
		return "started", c.startWorker(i, prefetch, amqp.Table{"x-priority": priority})
	})
}

func (c *client) startWorker(i, prefetch int, arguments amqp.Table) error {
	ch, err := c.conn.Channel()
	if err != nil {
		return err
	}
	if err := ch.Qos(prefetch, 0, false); err != nil {
		return err
	}
	deliveries, err := ch.Consume(c.prefix+workQueue, "worker", false, false, false, false, arguments)
	if err != nil {
		return err
	}
	w := &worker{ch: ch, deliveries: make(chan amqp.Delivery, prefetch)}
	go func() {
		for d := range deliveries {
			w.deliveries <- d
		}
	}()
	c.workers[i] = w
	return nil
}

// settleWorker acks or requeues a worker's oldest delivery.
func (g *generator) settleWorker(i int) {
	requeue := g.chance(30)
	g.add(fmt.Sprintf("worker %d settles requeue=%t", i, requeue), func(c *client) (string, error) {
		w := c.workers[i]
		if w == nil || len(w.unacked) == 0 || (requeue && c.workerRequeueDiffers(w.unacked[:1])) {
			return skipped, nil
		}
		d := w.unacked[0]
		if requeue {
			c.noteWorkerRequeued(w.unacked[:1])
		}
		w.unacked = w.unacked[1:]
		if requeue {
			return string(d.Body), d.Reject(true)
		}
		return string(d.Body), d.Ack(false)
	})
}

func (c *client) noteWorkerRequeued(deliveries []amqp.Delivery) {
	for _, d := range deliveries {
		c.noteRequeued(newDelivery(workQueue, d))
	}
}
