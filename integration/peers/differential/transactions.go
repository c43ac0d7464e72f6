package differential

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"

	amqp "github.com/rabbitmq/amqp091-go"
)

// A transaction sequence checks when the publishes and settlements of a transactional
// consumer take effect. The consumer is worker 0.

// transactionPercent is the chance of a transaction sequence.
const transactionPercent = 14

func (g *generator) transactionSequence() []step {
	g.arguments = amqp.Table{"x-dead-letter-exchange": g.prefix + deadExchange}
	if g.quorum {
		g.arguments["x-queue-type"] = "quorum"
	}
	g.declare()
	prefetch := pick(g, 1, 2, 4)
	g.add(fmt.Sprint("start transactional worker prefetch=", prefetch), func(c *client) (string, error) {
		if err := c.startWorker(0, prefetch, nil); err != nil {
			return "", err
		}
		w := c.workers[0]
		w.returns = w.ch.NotifyReturn(make(chan amqp.Return, bursts*stepsPerBurst))
		return "ok", w.ch.Tx()
	})
	for range bursts * stepsPerBurst {
		switch n := g.IntN(100); {
		case n < 40:
			g.publishInTransaction()
		case n < 70:
			g.settleInTransaction()
		default:
			g.endTransaction(n < 92)
		}
	}
	g.add("close transactional worker", func(c *client) (string, error) {
		w := c.workers[0]
		c.workers[0] = nil
		return "closed", w.ch.Close()
	})
	return g.steps
}

func (g *generator) publishInTransaction() {
	g.published++
	message := amqp.Publishing{Body: []byte("m" + strconv.Itoa(g.published))}
	key, mandatory := pick(g, "job.a", "job.b", "job.c", "unroutable"), g.chance(50)
	g.add(fmt.Sprintf("publish %s to %s mandatory=%t", message.Body, key, mandatory), func(c *client) (string, error) {
		return "ok", c.workers[0].ch.Publish(c.prefix+workExchange, key, mandatory, false, message)
	})
}

// settleInTransaction acks one or several of the worker's deliveries, or rejects one.
func (g *generator) settleInTransaction() {
	method, choice := pick(g, "ack", "ack", "ack multiple", "reject"), g.Int()
	g.add(method, func(c *client) (string, error) {
		w := c.workers[0]
		if len(w.unacked) == 0 {
			return skipped, nil
		}
		last := choice % len(w.unacked)
		first, d := last, w.unacked[last]
		if method == "ack multiple" {
			first = 0
		}
		w.uncommitted = append(w.uncommitted, w.unacked[first:last+1]...)
		w.unacked = slices.Delete(w.unacked, first, last+1)
		if method == "reject" {
			return string(d.Body), d.Reject(false)
		}
		return string(d.Body), d.Ack(method == "ack multiple")
	})
}

func (g *generator) endTransaction(commit bool) {
	g.add(fmt.Sprint("end transaction commit=", commit), func(c *client) (string, error) {
		w := c.workers[0]
		end := w.ch.TxCommit
		if !commit {
			end, w.unacked = w.ch.TxRollback, append(w.unacked, w.uncommitted...)
			slices.SortFunc(w.unacked, func(a, b amqp.Delivery) int { return cmp.Compare(a.DeliveryTag, b.DeliveryTag) })
		}
		w.uncommitted = nil
		err := end()
		var returned []string
		for len(w.returns) > 0 {
			returned = append(returned, string((<-w.returns).Body))
		}
		return fmt.Sprint("returned ", returned), err
	})
}
