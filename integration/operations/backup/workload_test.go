package backup

import (
	"context"
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	mqtt "github.com/eclipse/paho.mqtt.golang"
	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// Resource names used by the workload.
const (
	queue    = "queue"
	topic    = "topic"
	session  = "session"
	readers  = "readers"
	retained = 40 // names, below retained/
	filler   = 2 << 10
)

// workload publishes numbered messages over each protocol and counts the confirms.
type workload struct {
	amqp, mqtt, kafka atomic.Int64

	stop chan struct{}
	work sync.WaitGroup
}

// body is message i. Its filler is random hexadecimal digits, so compression can at most halve it.
func body(i int64) []byte {
	var seed [32]byte
	binary.BigEndian.PutUint64(seed[:], uint64(i))
	noise := make([]byte, filler/2)
	_, _ = rand.NewChaCha8(seed).Read(noise) // never fails
	return fmt.Appendf(nil, "%d %x", i, noise)
}

// number returns a message's sequence number.
func number(b []byte) int64 {
	text, _, _ := strings.Cut(string(b), " ")
	n, err := strconv.ParseInt(text, 10, 64)
	if err != nil {
		return -1
	}
	return n
}

// prepare creates a queue, a topic and an offline MQTT session.
func prepare(t *testing.T, at harness.Addresses) {
	t.Helper()
	_, ch := at.DialAMQP(t)
	_, err := ch.QueueDeclare(queue, true, false, false, false, nil)
	must(t, err)
	c := at.DialMQTT(t, session, func(o *mqtt.ClientOptions) { o.SetCleanSession(false) })
	harness.WaitToken(t, c.Subscribe("away/#", 1, func(mqtt.Client, mqtt.Message) {}))
	c.Disconnect(100)
}

// startWorkload starts the publishers.
func startWorkload(t *testing.T, at harness.Addresses) *workload {
	t.Helper()
	c := &workload{stop: make(chan struct{})}
	_, ch := at.DialAMQP(t)
	must(t, ch.Confirm(false))
	m := at.DialMQTT(t, harness.Name("publisher"))
	k := at.DialKafka(t, kgo.DefaultProduceTopic(topic), kgo.ProducerLinger(0))
	c.publish(t, &c.amqp, func(i int64) error {
		conf, err := ch.PublishWithDeferredConfirm("", queue, false, false, amqp.Publishing{
			DeliveryMode: amqp.Persistent,
			Body:         body(i),
		})

		if err != nil {
			return err
		}
		if !conf.Wait() {
			return fmt.Errorf("message %d was refused", i)
		}
		return nil
	})

	c.publish(t, &c.mqtt, func(i int64) error {
		for name, keep := range map[string]bool{"away/x": false, fmt.Sprintf("retained/%d", i%retained): true} {
			tok := m.Publish(name, 1, keep, body(i))
			if !tok.WaitTimeout(harness.Timeout) || tok.Error() != nil {
				return fmt.Errorf("publish %d to %s: %w", i, name, tok.Error())
			}
		}
		return nil
	})

	c.publish(t, &c.kafka, func(i int64) error {
		return k.ProduceSync(context.Background(), &kgo.Record{Value: body(i)}).FirstErr()
	})
	t.Cleanup(c.shutdown)
	return c
}

// publish calls send with the next number, again and again.
func (c *workload) publish(t *testing.T, confirmed *atomic.Int64, send func(int64) error) {
	c.work.Go(func() {
		for i := int64(0); ; i++ {
			select {
			case <-c.stop:
				return
			default:
			}
			if err := send(i); err != nil {
				t.Errorf("message %d: %v", i, err)
				return
			}
			confirmed.Store(i + 1)
		}
	})
}

// shutdown ends the work. Idempotent.
func (c *workload) shutdown() {
	select {
	case <-c.stop:
	default:
		close(c.stop)
	}
	c.work.Wait()
}

// counts are how many messages are confirmed.
type counts struct{ amqp, mqtt, kafka int64 }

func (c *workload) confirmed() counts { return counts{c.amqp.Load(), c.mqtt.Load(), c.kafka.Load()} }

// reach waits for more confirms in each protocol.
func (c *workload) reach(t *testing.T, more int64) counts {
	t.Helper()
	was := c.confirmed()
	wait.For(t, "messages are confirmed", func() bool {
		now := c.confirmed()
		return now.amqp >= was.amqp+more && now.mqtt >= was.mqtt+more && now.kafka >= was.kafka+more
	})
	return c.confirmed()
}
