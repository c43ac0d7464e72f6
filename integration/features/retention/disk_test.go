package retention

import (
	"bytes"
	"strings"
	"testing"
	"time"

	mqtt "github.com/eclipse/paho.mqtt.golang"
	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// longJob returns a case in which a worker holds the stuck message of a queue with these arguments.
func longJob(args amqp.Table) func(*site) [][]byte {
	return func(s *site) [][]byte {
		s.declare("jobs", args)
		s.hold("")
		s.work(traffic, "", amqp.Publishing{})
		return [][]byte{stuckBody}
	}
}

// stuckCases each leave messages unacknowledged in the queue "jobs", settle much traffic, and return those messages.
var stuckCases = map[string]func(*site) [][]byte{
	"long job":                   longJob(nil),
	"long job without retention": longJob(amqp.Table{"x-retention": 0}),
	"long job with a size limit": longJob(amqp.Table{"x-queue-type": "quorum", "x-retention-bytes": 4 * mib}),
	"long job with an age limit": longJob(amqp.Table{"x-retention": 2000}),
	"one queue of a fan-out": func(s *site) [][]byte {
		for _, queue := range []string{"jobs", "audit"} {
			s.declare(queue, nil)
			harness.Must(s.t, s.ch.QueueBind(queue, "", "amq.fanout", false, nil))
		}
		s.hold("amq.fanout")
		harness.Must(s.t, s.get(s.ch, "audit").Ack(false))
		s.work(traffic, "amq.fanout", amqp.Publishing{}, "jobs", "audit")
		return [][]byte{stuckBody}
	},
	"poison message": func(s *site) [][]byte {
		s.declare("jobs", nil)
		d := s.hold("")
		worker := s.channel()
		for range 32 {
			s.work(traffic/32, "", amqp.Publishing{})
			harness.Must(s.t, d.Nack(false, true))
			d = s.get(worker, "jobs")
		}
		return [][]byte{stuckBody}
	},
	"starved priority": func(s *site) [][]byte {
		s.declare("jobs", amqp.Table{"x-max-priority": 9})
		s.publish("", amqp.Publishing{Body: stuckBody})
		s.work(traffic, "", amqp.Publishing{Priority: 9})
		return [][]byte{stuckBody}
	},
	"blocked key": func(s *site) [][]byte {
		s.declare("jobs", amqp.Table{"x-order-by": "header:account"})
		blocked := []byte("waits for the stuck job")
		for _, body := range [][]byte{stuckBody, blocked} {
			s.publish("", amqp.Publishing{Body: body, Headers: amqp.Table{"account": "a"}})
		}
		s.get(s.channel(), "jobs")
		s.work(traffic, "", amqp.Publishing{Headers: amqp.Table{"account": "b"}})
		return [][]byte{stuckBody, blocked}
	},
	"storage quota": func(s *site) [][]byte {
		s.command("quota", "set", "--tenant", "/", "max-stored-bytes=32MiB")
		s.declare("jobs", nil)
		s.hold("")
		pace := time.NewTicker(500 * time.Millisecond) // the quota is measured from time to time
		defer pace.Stop()
		for range traffic / mib {
			s.work(mib, "", amqp.Publishing{})
			<-pace.C
		}
		return [][]byte{stuckBody}
	},
}

func TestStuckMessageKeepsOnlyItself(t *testing.T) {
	slow.Skip(t)
	for name, prepare := range stuckCases {
		t.Run(name, func(t *testing.T) {
			onOneAndThreeNodes(t, func(_ *testing.T, s *site) {
				stuck := prepare(s)

				s.awaitSmall()
				s.restart()

				s.wantOnly("jobs", stuck...)
			})
		})
	}
}

func TestDelayedRetryKeepsOnlyItself(t *testing.T) {
	slow.Skip(t)
	onOneAndThreeNodes(t, func(t *testing.T, s *site) {
		s.declare("jobs", amqp.Table{"x-queue-type": "quorum", "x-delayed-retry-type": "all", "x-delayed-retry-min": 3_600_000})
		harness.Must(t, s.hold("").Reject(true))
		s.work(traffic, "", amqp.Publishing{})

		s.awaitSmall()
		s.restart()
		s.wantOnly("jobs")
		s.command("group", "rewind", "jobs", "start") // ends the delay

		if d := s.get(s.ch, "jobs"); !bytes.Equal(d.Body, stuckBody) {
			t.Errorf("the first message has %d bytes, want the stuck one", len(d.Body))
		}
	})
}

func TestExclusiveQueueKeepsOnlyTheStuckMessage(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	s := startSite(t, 1)
	_, err := s.ch.QueueDeclare("jobs", false, false, true, false, nil)
	harness.Must(t, err)
	s.publish("", amqp.Publishing{Body: stuckBody})
	stuck := s.get(s.ch, "jobs")

	s.work(3*traffic, "", amqp.Publishing{})
	s.awaitSmall()
	harness.Must(t, stuck.Nack(false, true))

	s.wantOnly("jobs", stuckBody)
}

// The subscriber has not answered one QoS 2 delivery when the history behind it is removed.
func TestSharedSubscriptionKeepsOnlyItsOpenQoS2Delivery(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	s := startSite(t, 1)
	got := make(chan mqtt.Message, 16)
	connect := func() mqtt.Client {
		return s.DialMQTT(t, "worker", func(o *mqtt.ClientOptions) {
			o.SetCleanSession(false).SetAutoAckDisabled(true).SetAutoReconnect(false)
			o.SetDefaultPublishHandler(func(_ mqtt.Client, m mqtt.Message) { got <- m })
		})
	}
	harness.WaitToken(t, connect().Subscribe("$share/workers/tasks", 2, nil))
	writer := s.DialMQTT(t, "writer")

	harness.WaitToken(t, writer.Publish("tasks", 2, false, stuckBody))
	harness.Receive(t, got)
	for range traffic / messageSize {
		harness.WaitToken(t, writer.Publish("tasks", 2, false, harness.Incompressible(messageSize)))
		harness.Receive(t, got).Ack()
	}
	s.awaitSmall()
	s.restart()

	connect()
	wait.For(t, "the stuck message", func() bool { return bytes.Equal(harness.Receive(t, got).Payload(), stuckBody) })
}

// More passes the queue than the volume holds.
func TestStuckMessageDoesNotFillASmallVolume(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	dir := t.TempDir()
	harness.MountVolume(t, dir, "400m")
	c := harness.StartCluster(t, harness.ClusterConfig{Nodes: 1, Guest: true, Dirs: []string{dir}, Args: smallLimits})
	s := &site{Cluster: c, Addresses: c.Nodes[0].Addresses, t: t}
	s.ch = s.channel()
	s.declare("jobs", amqp.Table{"x-retention": 0})
	s.hold("")

	s.work(8*traffic, "", amqp.Publishing{})
	s.awaitSmall()
	s.restart()

	s.wantOnly("jobs", stuckBody)
}

func TestStatusNamesTheMessageThatStopsKeyCompaction(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	s := startSite(t, 1)
	s.command("topic", "create", "jobs", "--config", "cleanup.policy=compact")
	s.declare("jobs", nil)
	stuck := s.hold("")
	s.work(traffic/4, "", amqp.Publishing{})

	p := s.awaitProblem("kept_history")
	if !strings.Contains(p.Object, "jobs") || !strings.Contains(p.Message, "offset 0 of partition 0") {
		t.Errorf("got the problem %+v, want one that names the queue and the message", p)
	}

	harness.Must(t, stuck.Ack(false))
	wait.Equal(t, "the problem after the ack", "", func() string { return s.problem("kept_history").Kind })
}
