package amqp10

import (
	"context"
	"strconv"
	"sync"
	"testing"
	"time"

	amqp "github.com/Azure/go-amqp"
	mqtt "github.com/eclipse/paho.mqtt.golang"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// tally counts the messages of a queue's consumers.
type tally struct {
	mu         sync.Mutex
	byBody     map[string]int
	byProtocol map[string]int
}

func (c *tally) add(protocol string, body []byte) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.byBody[string(body)]++
	c.byProtocol[protocol]++
}

func (c *tally) counts() (bodies, protocols int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.byBody), len(c.byProtocol)
}

// consumeOverAllProtocols starts four consumers of a queue that never reconnect by themselves, except for
// Kafka's.
func consumeOverAllProtocols(t *testing.T, at harness.Addresses, queue string, got *tally) {
	r := dial(t, at).receiver(queueAddress(queue), &amqp.ReceiverOptions{Credit: 2})
	go func() {
		for m, err := r.Receive(t.Context(), nil); err == nil; m, err = r.Receive(t.Context(), nil) {
			got.add("AMQP 1.0", m.GetData())
			_ = r.AcceptMessage(t.Context(), m) // the final depth shows a failure
		}
	}()

	_, ch := at.DialAMQP(t)
	harness.Must(t, ch.Qos(2, 0, false))
	deliveries, err := ch.Consume(queue, "", false, false, false, false, nil)
	harness.Must(t, err)
	go func() {
		for d := range deliveries {
			got.add("AMQP 0-9-1", d.Body)
			_ = d.Ack(false)
		}
	}()

	device := at.DialMQTT(t, harness.Name("worker"))
	harness.WaitToken(t, device.Subscribe("$queue/"+queue, 1, func(_ mqtt.Client, m mqtt.Message) {
		got.add("MQTT", m.Payload())
	}))

	k := at.DialKafka(t, kgo.ShareGroup(queue), kgo.ConsumeTopics(queue), kgo.MetadataMinAge(100*time.Millisecond))
	go func() {
		for f := k.PollFetches(t.Context()); t.Context().Err() == nil && !f.IsClientClosed(); f = k.PollFetches(t.Context()) {
			f.EachRecord(func(r *kgo.Record) { got.add("Kafka", r.Value) })
		}
	}()
}

func TestFourProtocolsShareAQueueThroughALeaderKill(t *testing.T) {
	c := harness.StartCluster(t, harness.ClusterConfig{Nodes: 3, Guest: true})
	leader, other := c.Nodes[2], c.Nodes[0]
	publisher := dial(t, other.Addresses)
	queue := publisher.declare(map[string]any{"x-queue-type": "quorum"})
	harness.Must(t, leader.Lead())

	got := &tally{byBody: map[string]int{}, byProtocol: map[string]int{}}
	consumeOverAllProtocols(t, c.Nodes[1].Addresses, queue, got)
	s, sent := publisher.sender(queueAddress(queue)), 0
	publishUntilAllConsume := func(when string) {
		wait.Equal(wait.Within(t, 2*harness.Timeout), "protocols that get messages "+when, 4, func() int {
			for range 20 {
				harness.Must(t, harness.SendAccepted(soon(t), s, text(strconv.Itoa(sent))))
				sent++
			}
			_, protocols := got.counts()
			return protocols
		})
	}

	publishUntilAllConsume("before the kill")
	leader.Kill()
	got.mu.Lock()
	clear(got.byProtocol)
	got.mu.Unlock()
	publishUntilAllConsume("after the kill")

	wait.Equal(wait.Within(t, 2*harness.Timeout), "different messages consumed", sent, func() int {
		bodies, _ := got.counts()
		return bodies
	})
	wait.Equal(wait.Within(t, 2*harness.Timeout), "messages left", 0, func() int {
		return harness.Get[struct{ Messages int }](t, other.API(), "queues/%2F/"+queue).Messages
	})

	ctx, cancel := context.WithTimeout(t.Context(), harness.Timeout)
	defer cancel()
	records, err := harness.Records(ctx,
		other.DialKafka(t, kgo.ConsumeTopics(queue), kgo.MetadataMinAge(100*time.Millisecond)), sent)
	harness.Must(t, err)
	for i, r := range records {
		want(t, "replayed value", string(r.Value), strconv.Itoa(i))
	}
}
