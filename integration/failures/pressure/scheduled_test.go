package pressure

import (
	"crypto/rand"
	"fmt"
	"path/filepath"
	"slices"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire/wiretest"
)

// smallNodes is one node or a cluster, each node with a volume of its own and a disk.low of 192 MiB.
type smallNodes struct {
	harness.Addresses // of the leader
	volumes           []string
	followers         []*harness.Node
	kill              func()
}

func startSmallNodes(t *testing.T, count int) smallNodes { return startOnVolumes(t, count, "512m") }

func startOnVolumes(t *testing.T, count int, size string) smallNodes {
	return startWithGroups(t, count, 1, size)
}

func startWithGroups(t *testing.T, count, groups int, size string) smallNodes {
	return startOnMounts(t, count, groups, func() string { return smallVolume(t, size) })
}

func startOnMounts(t *testing.T, count, groups int, mount func() (dir string)) (s smallNodes) {
	config := harness.ClusterConfig{Nodes: count, Guest: true, DataGroups: groups, Args: []string{"--disk-low", "192MiB"}}
	for i := range count {
		s.volumes = append(s.volumes, mount())
		config.Dirs = append(config.Dirs, filepath.Join(s.volumes[i], "data"))
	}
	if count == 1 {
		b := harness.Start(t, append(config.Args, "--data", config.Dirs[0])...)
		s.Addresses, s.kill = b.Addresses, b.Kill
		return s
	}

	c := harness.StartCluster(t, config)
	harness.Must(t, c.WaitHealthy(3*harness.Timeout))
	leader, err := c.Leader(3 * harness.Timeout)
	harness.Must(t, err)
	s.Addresses, s.kill = leader.Addresses, leader.Kill
	s.followers = slices.DeleteFunc(slices.Clone(c.Nodes), func(n *harness.Node) bool { return n == leader })
	return s
}

// fill leaves so many bytes free on each volume, and waits for the alarm.
func (s smallNodes) fill(t *testing.T, free int64) {
	t.Cleanup(s.kill) // must run first, because a blocked publisher cannot close
	for _, volume := range s.volumes {
		fill(t, volume, free)
	}
	wait.For(t, "the alarm", func() bool { return s.HasAlarm(t) })
}

func declareJobs(t *testing.T, p *producer) <-chan amqp.Delivery {
	_, err := p.ch.QueueDeclare("jobs", true, false, false, false, amqp.Table{"x-queue-type": "quorum", "x-retention": 0})
	harness.Must(t, err)
	harness.Must(t, p.ch.Qos(20, 0, false))
	deliveries, err := p.ch.Consume("jobs", "", false, false, false, false, nil)
	harness.Must(t, err)
	return deliveries
}

// Half of the jobs wait in a delayed exchange. Another publisher has messages in flight when the alarm begins, which in a
// cluster stay in the node's append queue.
func TestWorkersEndTheAlarmOfScheduledJobs(t *testing.T) {
	slow.Skip(t)
	for _, nodes := range []int{1, 3} {
		t.Run(fmt.Sprint(nodes, " nodes"), func(t *testing.T) {
			// At the alarm, 352 MiB of the volume are in use. The status names the jobs as the cause only if the node's
			// own files take more than half of that, so the test stores more than 176 jobs of 1 MiB.
			const jobs, delay = 184, time.Minute
			s := startSmallNodes(t, nodes)
			p, deliveries := newProducer(t, s.Addresses), declareJobs(t, newProducer(t, s.Addresses))
			delayed := amqp.Table{"x-delayed-type": "fanout"}
			harness.Must(t, p.ch.ExchangeDeclare("later", "x-delayed-message", true, false, false, false, delayed))
			harness.Must(t, p.ch.QueueBind("jobs", "", "later", false, nil))
			harness.Declare(t, p.ch, "other")

			body := make([]byte, 1<<20)
			_, _ = rand.Read(body) // never fails
			for range jobs / 2 {
				at := amqp.Table{"x-opt-delivery-time": time.Now().Add(delay + time.Second).UnixMilli()}
				harness.PublishConfirmed(t, p.ch, "", "jobs", amqp.Publishing{Body: body, Headers: at})
				after := amqp.Table{"x-delay": delay.Milliseconds()}
				harness.PublishConfirmed(t, p.ch, "later", "", amqp.Publishing{Body: body, Headers: after})
			}
			go func() {
				for len(p.blocked) == 0 && !p.ch.IsClosed() {
					_ = p.ch.Publish("", "other", false, false, amqp.Publishing{}) // an error closes the channel
				}
			}()

			s.fill(t, 160<<20)

			wait.Contains(t, "the problems", "of scheduled or delayed messages", func() string {
				problems, err := s.API().Problems()
				return fmt.Sprint(problems, err)
			})
			for done := range jobs {
				select {
				case d := <-deliveries:
					harness.Must(t, d.Ack(false))
				case <-time.After(2 * delay):
					t.Fatalf("got %d jobs, want %d", done, jobs)
				}
			}
			wait.For(wait.Within(t, 2*delay), "the end of the alarm", func() bool { return !s.HasAlarm(t) })
		})
	}
}

// From a volume of 1 GiB on, segments and the files of the write-ahead log have their full size. The queue keeps the jobs, so
// the space for them can come only from the waiting copies, which are in segments together with jobs that are not due.
func TestDueJobsOfSeveralTimesTheReserveReachTheirQueue(t *testing.T) {
	slow.Skip(t)
	for _, nodes := range []int{1, 3} {
		t.Run(fmt.Sprint(nodes, " nodes"), func(t *testing.T) {
			const jobs, delay = 200, time.Minute
			s := startOnVolumes(t, nodes, "1100m")
			p, worker := newProducer(t, s.Addresses), newProducer(t, s.Addresses)
			_, err := p.ch.QueueDeclare("jobs", true, false, false, false, amqp.Table{"x-queue-type": "quorum"})
			harness.Must(t, err)

			body := harness.Incompressible(1 << 20)
			schedule := func(after time.Duration) {
				_, _ = rand.Read(body) // never fails
				at := amqp.Table{"x-opt-delivery-time": time.Now().Add(after).UnixMilli()}
				harness.PublishConfirmed(t, p.ch, "", "jobs", amqp.Publishing{Body: body, Headers: at})
			}
			for i := range jobs {
				schedule(delay)
				if i%4 == 0 {
					schedule(time.Hour)
				}
			}

			s.fill(t, 176<<20)

			harness.Must(t, worker.ch.Qos(20, 0, false))
			deliveries, err := worker.ch.Consume("jobs", "", false, false, false, false, nil)
			harness.Must(t, err)
			for done := range jobs {
				select {
				case d := <-deliveries:
					harness.Must(t, d.Ack(false))
				case <-time.After(2 * delay):
					t.Fatalf("got %d jobs, want %d", done, jobs)
				}
			}
		})
	}
}

func TestDueMessagesLeaveHalfOfTheReserve(t *testing.T) {
	slow.Skip(t)
	s := startSmallNodes(t, 1)
	p := newProducer(t, s.Addresses)
	deliveries := declareJobs(t, p)
	at := amqp.Table{"x-opt-delivery-time": time.Now().Add(15 * time.Second).UnixMilli()}
	harness.PublishConfirmed(t, p.ch, "", "jobs", amqp.Publishing{Headers: at})

	s.fill(t, 150<<20)
	freeReserve := fill(t, s.volumes[0], 90<<20)

	wait.Contains(wait.Within(t, 2*time.Minute), "the problems", "Delayed messages are stuck", func() string {
		return s.API().Must(t, "GET", "problems", nil)
	})
	freeReserve()
	drain(t, deliveries, 1)
}

// Like Mosquitto, the bridge has 20 publishes in flight, and its acknowledgements follow them.
func TestBridgeWithLargePublishesDrainsItsBacklog(t *testing.T) {
	slow.Skip(t)
	for _, size := range []int{4000, 400_000} {
		t.Run(fmt.Sprint(size, " bytes"), func(t *testing.T) {
			const backlog, inFlight = 2000, 20
			s := startSmallNodes(t, 1)
			login := wiretest.ConnectRequest{Version: wire.V5, ClientID: "edge", SessionExpiry: 3600, ReceiveMaximum: inFlight}
			bridge := wiretest.Open(t, s.MQTT, login)
			bridge.Subscribe(wire.Filter{Name: "down", QoS: 1, Options: wire.OptionNoLocal})
			device := wiretest.Open(t, s.MQTT, wiretest.ConnectRequest{Version: wire.V5, Clean: true})
			for range backlog {
				device.Publish("down", "x")
			}
			empty := fill(t, s.volumes[0], 150<<20)
			wait.For(t, "the alarm", func() bool { return s.HasAlarm(t) })

			for id := range uint16(inFlight) {
				frame := wire.Frame{Version: wire.V5, Topic: []byte("up"), QoS: 1, ID: id + 1, Payload: harness.Incompressible(size)}
				packet, _, _ := frame.Append(nil)
				bridge.Send(packet)
			}

			for range backlog {
				bridge.WantMessages(true, "x")
			}
			empty()
			for range inFlight {
				bridge.Want(wire.Puback)
			}
			bridge.Ping()
		})
	}
}

// The small messages exceed the number of packets that may wait, and the large ones their memory.
func TestBridgeThatKeepsSendingQoS0DrainsItsBacklog(t *testing.T) {
	slow.Skip(t)
	for _, size := range []int{10, 4000} {
		t.Run(fmt.Sprint(size, " bytes"), func(t *testing.T) {
			const backlog = 200
			volume := smallVolume(t, "512m")
			b := harness.Start(t, "--data", volume, "--disk-low", "192MiB", "--memory-limit", "256MiB")
			login := wiretest.ConnectRequest{Version: wire.V5, ClientID: "edge", SessionExpiry: 3600, ReceiveMaximum: 20}
			bridge := wiretest.Open(t, b.MQTT, login)
			bridge.Subscribe(wire.Filter{Name: "down", QoS: 1, Options: wire.OptionNoLocal})
			device := wiretest.Open(t, b.MQTT, wiretest.ConnectRequest{Version: wire.V5, Clean: true})
			for range backlog {
				device.Publish("down", "x")
			}
			empty := fill(t, volume, 150<<20)
			wait.For(t, "the alarm", func() bool { return b.HasAlarm(t) })

			blocked, _, _ := (&wire.Frame{Version: wire.V5, Topic: []byte("up"), QoS: 1, ID: 1}).Append(nil)
			reading, _, _ := (&wire.Frame{Version: wire.V5, Topic: []byte("up"), Payload: harness.Incompressible(size)}).Append(nil)
			bridge.Send(blocked)
			for range 20_000 {
				bridge.Send(reading)
			}

			for range backlog {
				bridge.WantMessages(true, "x")
			}
			empty()
			bridge.Want(wire.Puback)
			bridge.Ping()
		})
	}
}
