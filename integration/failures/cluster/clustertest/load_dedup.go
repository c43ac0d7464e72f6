package clustertest

import (
	"context"
	"strings"
	"time"

	"github.com/eclipse/paho.golang/paho"
	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/failures/cluster/history"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

// DedupID is the header with the id by which a message that is published again is known.
const DedupID = "x-deduplication-id"

// About one in repeats publishes resends a confirmed message.
const repeats = 20

// publishOnce publishes messages with ids, and each again under its id until it is
// confirmed, through any node, over AMQP or MQTT. It does not end before all are, so
// each has to be in the log of every target exactly once.
func (l *load) publishOnce(exchange, key string, targets ...*history.Topic) func(context.Context, *client) {
	return func(ctx context.Context, c *client) {
		(&repeater{client: c, exchange: exchange, key: key, targets: targets}).run(ctx)
	}
}

func (r *repeater) run(ctx context.Context) {
	c := r.client
	for ctx.Err() == nil {
		r.connect(ctx, ctx)
	}
	last, cancel := context.WithTimeout(context.Background(), RecoveryTimeout)
	defer cancel()
	for len(c.pending) > 0 && last.Err() == nil {
		r.connect(ctx, last)
	}

	if len(c.pending) > 0 {
		c.load.t.Errorf("%s has %d unconfirmed messages", c.name, len(c.pending))
	}
}

// repeater is a publisher that repeats itself.
type repeater struct {
	client   *client
	exchange string
	key      string // also the MQTT topic
	targets  []*history.Topic
	sent     []string // that was confirmed, the newest ones
}

// connect publishes new messages until fresh is done and retries until ctx is done.
func (r *repeater) connect(fresh, ctx context.Context) {
	r.client.epoch++
	over := r.overAMQP
	if r.client.rng.IntN(4) == 0 {
		over = r.overMQTT
	}
	if err := over(fresh, ctx); err != nil || len(r.client.pending) > 0 {
		wakeup.Sleep(ctx, Retry)
	}
}

// payload returns the next payload, retries first. It returns false when none is pending
// and fresh is done.
func (r *repeater) payload(fresh context.Context) (string, bool) {
	c := r.client
	switch {
	case len(c.pending) > 0:
		payload := c.pending[0]
		c.pending = c.pending[1:]
		return payload, true
	case fresh.Err() != nil:
		return "", false
	case len(r.sent) > 0 && c.rng.IntN(repeats) == 0:
		return r.sent[c.rng.IntN(len(r.sent))], true
	}
	return c.payload(), true
}

// confirmed keeps a sample of confirmed payloads to resend as duplicates.
func (r *repeater) confirmed(payload string) {
	r.client.done.Add(1)
	if len(r.sent) < window {
		r.sent = append(r.sent, payload)
	} else {
		r.sent[r.client.rng.IntN(window)] = payload
	}
}

// idOf is the id of a message: that part of its payload which no other one has.
func idOf(payload string) string {
	id, _, _ := strings.Cut(payload, " ")
	return id
}

func (r *repeater) overAMQP(fresh, ctx context.Context) error {
	conn, err := DialAMQP(r.client.node())
	if err != nil {
		return err
	}
	defer conn.Close()
	if err := conn.Channel.Confirm(false); err != nil {
		return err
	}
	tick := time.NewTicker(r.client.load.pace)
	defer tick.Stop()
	var line []inFlight
	settle := func(most int) {
		for len(line) > most {
			f := line[0]
			line = line[1:]
			wait, cancel := context.WithTimeout(ctx, 10*time.Second)
			stored, err := f.confirm.WaitContext(wait)
			cancel()
			if err == nil && stored {
				f.outcome(history.OK)
				r.confirmed(f.payload)
				continue
			}

			f.outcome(history.Unknown)
			r.client.pending = append(r.client.pending, f.payload)
			if err != nil {
				conn.Close() // a node that neither confirms nor ends
			}
		}
	}
	defer settle(0)
	for n := 100 + r.client.rng.IntN(1000); n > 0 && ctx.Err() == nil && !conn.Conn.IsClosed(); n-- {
		<-tick.C
		payload, ok := r.payload(fresh)
		if !ok {
			return nil
		}
		outcome := publishTo(r.targets, payload, r.client, n2seq(n))
		confirm, err := conn.Channel.PublishWithDeferredConfirm(r.exchange, r.key, false, false, amqp.Publishing{
			Body:         []byte(payload),
			DeliveryMode: amqp.Persistent,
			Headers:      amqp.Table{DedupID: idOf(payload)},
		})

		if err != nil {
			outcome(history.Unknown)
			r.client.pending = append(r.client.pending, payload)
			return err
		}

		line = append(line, inFlight{payload, confirm, outcome})
		settle(window)
	}
	return nil
}

func (r *repeater) overMQTT(fresh, ctx context.Context) error {
	m, broken, err := DialMQTT(ctx, r.client.node(), memberName(r.client), nil)
	if err != nil {
		return err
	}
	defer Leave(m)
	for n := 20 + r.client.rng.IntN(200); n > 0 && ctx.Err() == nil && !IsClosed(broken); n-- {
		payload, ok := r.payload(fresh)
		if !ok {
			return nil
		}
		p := &paho.Publish{
			Topic:      r.key,
			QoS:        byte(1 + r.client.rng.IntN(2)),
			Payload:    []byte(payload),
			Properties: &paho.PublishProperties{},
		}

		p.Properties.User.Add(DedupID, idOf(payload))
		outcome := publishTo(r.targets, payload, r.client, n2seq(n))
		try, cancel := context.WithTimeout(ctx, 10*time.Second)
		answer, err := m.Publish(try, p)
		cancel()
		if err == nil && answer.ReasonCode < 0x80 {
			outcome(history.OK)
			r.confirmed(payload)
		} else {
			outcome(history.Unknown)
			r.client.pending = append(r.client.pending, payload)
		}

		if err != nil {
			return err
		}
		wakeup.Sleep(ctx, r.client.load.pace)
	}
	return nil
}
