package pressure

import (
	"fmt"
	"path/filepath"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// historyVolume has files of the full size, and a retention budget of 220 MiB.
const historyVolume = "1100m"

// declareInGroups declares queues with the default retention in the data groups, in turn.
func declareInGroups(t *testing.T, p *producer, count, groups int) (queues []string) {
	for i := range count {
		q, err := p.ch.QueueDeclare(fmt.Sprint("jobs", i), true, false, false, false, amqp.Table{"x-data-group": i%groups + 1})
		harness.Must(t, err)
		queues = append(queues, q.Name)
	}
	return queues
}

// consumeAll acknowledges count messages of each queue.
func (s smallNodes) consumeAll(t *testing.T, count int, queues ...string) {
	t.Helper()
	acknowledged := make(chan error, count*len(queues))
	for _, queue := range queues {
		_, ch := s.DialAMQP(t)
		harness.Must(t, ch.Qos(20, 0, false))
		deliveries, err := ch.Consume(queue, "", false, false, false, false, nil)
		harness.Must(t, err)
		closed := ch.NotifyClose(make(chan *amqp.Error, 1))
		go func() {
			for d := range deliveries {
				acknowledged <- d.Ack(false)
			}
			acknowledged <- fmt.Errorf("the consumer of %s has ended: %v", queue, <-closed)
		}()
	}

	for done := range cap(acknowledged) {
		select {
		case err := <-acknowledged:
			harness.Must(t, err)
		case <-time.After(2 * time.Minute):
			t.Fatalf("got %d messages, want %d", done, cap(acknowledged))
		}
	}
}

func (s smallNodes) awaitNoAlarm(t *testing.T) {
	t.Helper()
	wait.For(wait.Within(t, 2*time.Minute), "the end of the alarm", func() bool { return !s.HasAlarm(t) })
}

// wantWhole checks that no record of some topics has been deleted.
func (s smallNodes) wantWhole(t *testing.T, topics ...string) {
	t.Helper()
	offsets, err := kadm.NewClient(s.DialKafka(t)).ListStartOffsets(t.Context(), topics...)
	harness.Must(t, err)
	harness.Must(t, offsets.Error())
	for _, topic := range topics {
		if got := offsets[topic][0].Offset; got != 0 {
			t.Errorf("start offset of %s: got %d, want 0", topic, got)
		}
	}
}

// wantWholeForAWhile repeats wantWhole for several times as long as a deletion takes to begin.
func (s smallNodes) wantWholeForAWhile(t *testing.T, topics ...string) {
	t.Helper()
	tick := time.Tick(2 * time.Second)
	for range 5 {
		<-tick
		s.wantWhole(t, topics...)
	}
}

// The backlog shares its segments with a queue whose retention is set, and with one that nobody consumes.
func TestConsumingTheBacklogEndsTheDiskAlarm(t *testing.T) {
	slow.Skip(t)
	for _, nodes := range []int{1, 3} {
		t.Run(fmt.Sprint(nodes, " nodes"), func(t *testing.T) {
			const size = 128 << 10
			each := 180 << 20 / size / nodes
			s := startWithGroups(t, nodes, nodes, historyVolume)
			p := newProducer(t, s.Addresses)
			queues := declareInGroups(t, p, nodes, nodes)
			harness.Declare(t, p.ch, "waiting")
			_, err := p.ch.QueueDeclare("kept", true, false, false, false, amqp.Table{"x-retention": "24h"})
			harness.Must(t, err)
			for range each {
				for _, queue := range queues {
					p.publish(t, queue, harness.Incompressible(size))
				}
				p.publish(t, "waiting", nil)
				confirmed(t, p.publish(t, "kept", harness.Incompressible(size+size/4)))
			}
			s.fill(t, 150<<20)

			s.consumeAll(t, each, append(queues, "kept")...)

			s.awaitNoAlarm(t)
			confirmed(t, p.publish(t, "waiting", nil))
			s.wantWhole(t, "kept", "waiting")
		})
	}
}

// The log keeps only totals in memory for the records in old segments. With one queue those totals are large, and with
// forty they are small.
func TestHistoryInManySegmentsEndsTheDiskAlarm(t *testing.T) {
	slow.Skip(t)
	for _, count := range []int{1, 40} {
		t.Run(fmt.Sprint(count, " queues"), func(t *testing.T) {
			const size = 64 << 10
			each := 160 << 20 / size / count
			volume := smallVolume(t, "480m")
			b := harness.Start(t, "--data", filepath.Join(volume, "data"),
				"--disk-low", "160MiB", "--storage-flush-size", "4MiB", "--retention-budget", "200MiB")
			s := smallNodes{Addresses: b.Addresses, kill: b.Kill, volumes: []string{volume}}
			p := newProducer(t, s.Addresses)
			queues := declareInGroups(t, p, count, 1)
			for range each {
				for _, queue := range queues {
					confirmed(t, p.publish(t, queue, harness.Incompressible(size)))
				}
			}
			s.consumeAll(t, each, queues...)

			s.fill(t, 52<<20) // this alarm ends only if about half of the history is deleted

			s.awaitNoAlarm(t)
			confirmed(t, p.publish(t, queues[0], nil))
		})
	}
}

func TestOneLowDiskOfThreeDeletesNoHistory(t *testing.T) {
	slow.Skip(t)
	const mebibytes = 150
	s := startOnVolumes(t, 3, historyVolume)
	p := newProducer(t, s.Addresses)
	harness.Declare(t, p.ch, "jobs")
	for range mebibytes {
		confirmed(t, p.publish(t, "jobs", harness.Incompressible(1<<20)))
	}
	s.consumeAll(t, mebibytes, "jobs")

	s.volumes = s.volumes[:1]
	s.fill(t, 110<<20)

	s.wantWholeForAWhile(t, "jobs")
}

func TestRestartBesideALowDiskDeletesNoHistory(t *testing.T) {
	slow.Skip(t)
	const mebibytes = 150
	s := startOnVolumes(t, 3, historyVolume)
	p := newProducer(t, s.Addresses)
	harness.Declare(t, p.ch, "jobs")
	for range mebibytes {
		confirmed(t, p.publish(t, "jobs", harness.Incompressible(1<<20)))
	}
	s.consumeAll(t, mebibytes, "jobs")

	s.followers[0].Kill()
	s.volumes = []string{filepath.Dir(s.followers[1].Dir)}
	s.fill(t, 110<<20)

	s.wantWholeForAWhile(t, "jobs")
}

// Each due job is stored once in every data group, so the delivered jobs take more space than the waiting ones free.
// The space must come from the history. Without earlier jobs, that is never large enough to end the alarm.
func TestDueJobsThatFanOutPassTheDiskAlarm(t *testing.T) {
	slow.Skip(t)
	for _, c := range []struct{ nodes, groups, queues, earlierJobs int }{{1, 1, 10, 60}, {3, 3, 3, 60}, {3, 3, 3, 0}} {
		t.Run(fmt.Sprint(c.nodes, " nodes with ", c.groups, " groups after ", c.earlierJobs, " jobs"), func(t *testing.T) {
			const jobs = 100
			s := startWithGroups(t, c.nodes, c.groups, historyVolume)
			p := newProducer(t, s.Addresses)
			delayed := amqp.Table{"x-delayed-type": "fanout"}
			harness.Must(t, p.ch.ExchangeDeclare("later", "x-delayed-message", true, false, false, false, delayed))
			queues := declareInGroups(t, p, c.queues, c.groups)
			for _, queue := range queues {
				harness.Must(t, p.ch.QueueBind(queue, "", "later", false, nil))
			}
			for range c.earlierJobs {
				harness.PublishConfirmed(t, p.ch, "later", "", amqp.Publishing{Body: harness.Incompressible(1 << 20)})
			}
			for _, volume := range s.volumes { // filling is slow, and must be done before the jobs are due
				fill(t, volume, 450<<20)
			}
			for range jobs {
				job := amqp.Publishing{Body: harness.Incompressible(1 << 20), Headers: amqp.Table{"x-delay": 40_000}}
				harness.PublishConfirmed(t, p.ch, "later", "", job)
			}

			s.fill(t, 150<<20)

			s.consumeAll(t, c.earlierJobs+jobs, queues...)

			// The deletion of history ends when a majority has space, so one node of three may keep its alarm.
			if c.nodes == 1 {
				s.awaitNoAlarm(t)
			}
			for _, queue := range queues {
				confirmed(t, p.publish(t, queue, nil))
			}

		})
	}
}
