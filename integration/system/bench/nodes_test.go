package bench

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"golang.org/x/sync/errgroup"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/system/bench/results"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire/wiretest"
)

// The load is the same for each size of cluster, and divides evenly among 3, 5 and 9 nodes.
const (
	spreadPublishers  = 45 // each has a queue, or commands its own devices
	devicesPerBackend = 10
	spreadWindow      = 30 // unconfirmed messages of a publisher
	spreadBodyBytes   = 100
)

// BenchmarkNodes shows whether more nodes add capacity. For 3, 5 and 9 nodes, it reports the CPU time and the sent bytes of
// the busiest node: while the cluster is idle, for a message to a queue, and for a command to one persistent device.
func BenchmarkNodes(b *testing.B) {
	harness.NeedProgram(b, "ss")
	seconds := cmp.Or(*runSeconds, 5)
	for _, size := range []int{3, 5, 9} {
		row := fmt.Sprint(size, " nodes")
		if !selected(b, row) {
			continue
		}

		isolate(b, row, func(b *testing.B) {
			c := harness.StartCluster(b, harness.ClusterConfig{Nodes: size, Guest: true})
			harness.Must(b, c.WaitHealthy(clusterTimeout))
			pause := func() { <-time.After(time.Duration(seconds * float64(time.Second))) }
			pause()

			var idle usage
			for range *runs {
				idle = measureUsage(c, pause)
				record(b, row, results.Idle, results.Figures{
					results.CPUShare: 100 * slices.Max(idle.cpu) / idle.seconds,
					results.SentRate: slices.Max(idle.bytes) / 1000 / idle.seconds,
				})
			}

			measure := func(scenario string, each int, send func(each int) error) {
				harness.Must(b, send(spreadWindow)) // opens the streams between the nodes
				for range *runs {
					used := measureUsage(c, func() { harness.Must(b, send(each)) })
					record(b, row, scenario, used.perMessage(idle, each*spreadPublishers))
				}
			}
			measure(results.QueuedMessage, int(300*seconds), openQueues(b, c.Nodes))
			measure(results.Command, int(100*seconds), openDevices(b, c.Nodes))
		})
	}
}

// usage holds the CPU seconds and the sent bytes of each node in a period.
type usage struct {
	seconds    float64
	cpu, bytes []float64
}

func measureUsage(c *harness.Cluster, work func()) usage {
	u := usage{cpu: make([]float64, len(c.Nodes)), bytes: make([]float64, len(c.Nodes))}
	add := func(sign float64) time.Time {
		for i, sent := range c.SentBytes() {
			u.bytes[i] += sign * float64(sent)
			u.cpu[i] += sign * c.Nodes[i].CPU().Seconds()
		}
		return time.Now()
	}

	began := add(-1)
	work()
	u.seconds = add(1).Sub(began).Seconds()
	return u
}

// perMessage returns what the busiest node has used for each message, beyond what it uses when it is idle.
func (u usage) perMessage(idle usage, messages int) results.Figures {
	var cpu, bytes float64
	for i := range u.cpu {
		cpu = max(cpu, u.cpu[i]-idle.cpu[i]*u.seconds/idle.seconds)
		bytes = max(bytes, u.bytes[i]-idle.bytes[i]*u.seconds/idle.seconds)
	}
	return results.Figures{results.CPUPerMessage: 1e6 * cpu / float64(messages), results.BytesSent: bytes / float64(messages)}
}

// openQueues gives each publisher a queue and a consumer. It returns a function that passes messages through each queue.
func openQueues(b *testing.B, nodes []*harness.Node) (send func(each int) error) {
	var publishers []*amqp.Channel
	var deliveries []<-chan amqp.Delivery
	for i := range spreadPublishers {
		_, consumer := nodes[i%len(nodes)].DialAMQP(b)
		harness.Declare(b, consumer, fmt.Sprint("jobs", i))
		harness.Must(b, consumer.Qos(1000, 0, false))
		from, err := consumer.Consume(fmt.Sprint("jobs", i), "", false, false, false, false, nil)

		_, publisher := nodes[i*len(nodes)/spreadPublishers].DialAMQP(b)
		harness.Must(b, errors.Join(err, publisher.Confirm(false)))
		publishers, deliveries = append(publishers, publisher), append(deliveries, from)
	}

	return func(each int) error {
		var clients errgroup.Group
		for i := range publishers {
			clients.Go(func() error { return publishJobs(publishers[i], fmt.Sprint("jobs", i), each) })
			clients.Go(func() error { return consumeJobs(deliveries[i], each) })
		}
		return clients.Wait()
	}
}

func publishJobs(ch *amqp.Channel, queue string, count int) error {
	job := amqp.Publishing{DeliveryMode: amqp.Persistent, Body: make([]byte, spreadBodyBytes)}
	for left := count; left > 0; left -= spreadWindow {
		var confirms []*amqp.DeferredConfirmation
		for range min(left, spreadWindow) {
			confirm, err := ch.PublishWithDeferredConfirm("", queue, false, false, job)
			if err != nil {
				return err
			}
			confirms = append(confirms, confirm)
		}
		if slices.ContainsFunc(confirms, func(c *amqp.DeferredConfirmation) bool { return !c.Wait() }) {
			return fmt.Errorf("got a nack for %s, want a confirm", queue)
		}
	}
	return nil
}

func consumeJobs(from <-chan amqp.Delivery, count int) (err error) {
	for left := count - 1; left >= 0 && err == nil; left-- {
		select {
		case d, isOpen := <-from:
			if !isOpen {
				return amqp.ErrClosed
			}
			if left%spreadWindow == 0 {
				err = d.Ack(true)
			}
		case <-time.After(clusterTimeout):
			return fmt.Errorf("got %d jobs, want %d", count-1-left, count)
		}
	}
	return err
}

// openDevices connects backends, and persistent devices that subscribe under their own client IDs. It returns a function
// with which each backend sends commands to its devices in turn.
func openDevices(b *testing.B, nodes []*harness.Node) (send func(each int) error) {
	var backends, devices []*wiretest.Client
	for i := range spreadPublishers {
		backends = append(backends, wiretest.Open(b, nodes[i%len(nodes)].MQTT, wiretest.ConnectRequest{Version: wire.V311, Clean: true}))
	}
	for i := range spreadPublishers * devicesPerBackend {
		device := wiretest.Open(b, nodes[i%len(nodes)].MQTT, wiretest.ConnectRequest{Version: wire.V311, ClientID: fmt.Sprint("d", i)})
		device.Subscribe(wire.Filter{Name: commandTopic(i), QoS: 1})
		devices = append(devices, device)
	}

	return func(each int) error {
		var clients errgroup.Group
		perDevice := max(each/devicesPerBackend, 1)
		for i, backend := range backends {
			clients.Go(func() error { return publishCommands(backend, i*devicesPerBackend, perDevice*devicesPerBackend) })
		}
		for _, device := range devices {
			clients.Go(func() error { return receiveCommands(device, perDevice) })
		}
		return clients.Wait()
	}
}

func commandTopic(device int) string { return fmt.Sprint("dev/d", device, "/cmd") }

func publishCommands(backend *wiretest.Client, firstDevice, count int) error {
	frame := wire.Frame{Version: wire.V311, QoS: 1, Payload: make([]byte, spreadBodyBytes)}
	sent := 0
	for confirmed := range count {
		var packets []byte
		for ; sent < min(count, confirmed+spreadWindow); sent++ {
			frame.ID = uint16(sent%spreadWindow + 1)
			frame.Topic = []byte(commandTopic(firstDevice + sent%devicesPerBackend))
			packets, _, _ = frame.Append(packets)
		}

		if err := write(backend, packets); err != nil {
			return err
		}
		if first, _, err := backend.ReadPacket(); err != nil || first>>4 != wire.Puback {
			return cmp.Or(err, fmt.Errorf("got the packet %#x, want a PUBACK", first))
		}
	}
	return nil
}

func receiveCommands(device *wiretest.Client, count int) error {
	for range count {
		first, body, err := device.ReadPacket()
		if err != nil {
			return err
		}

		var m wire.Message
		if err := m.Parse(wire.V311, first, body); err != nil {
			return err
		}
		if err := write(device, wire.AppendAck(nil, wire.Puback, wire.V311, m.ID, wire.Success)); err != nil {
			return err
		}
	}
	return nil
}

// write is like Client.Send, but returns its error, so that any goroutine may call it.
func write(c *wiretest.Client, packets []byte) error {
	err := c.SetWriteDeadline(time.Now().Add(c.Timeout))
	if err == nil && len(packets) > 0 {
		_, err = c.Write(packets)
	}
	return err
}
