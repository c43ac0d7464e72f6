package kafka

import (
	"context"
	"fmt"
	"net/http"
	"sync"
	"testing"
	"time"

	mqtt "github.com/eclipse/paho.mqtt.golang"
	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trivium-mq/trivium/integration/failures/cluster/clustertest"
	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

const (
	telemetryTopic   = "telemetry"
	telemetryQueue   = "$share/workers/" + telemetryTopic
	telemetryDevices = 48
)

// telemetry publishes numbered readings of devices over MQTT, and checks what the workers get.
type telemetry struct {
	t         *testing.T
	c         *harness.Cluster
	publisher mqtt.Client
	published int // readings of each device

	mu        sync.Mutex
	receivers [telemetryDevices][]string // the protocol that first got each reading
	shares    map[string]int             // first deliveries by protocol
}

// MQTT telemetry goes into a topic of 12 partitions. AMQP, MQTT and Kafka workers share it in key order
// through a leader kill, and a Kafka consumer replays all of it.
func TestWorkersShareSpreadTopic(t *testing.T) {
	slow.Skip(t)
	for name, tc := range map[string]struct {
		placement       string
		subscribedFirst bool
	}{
		"spread while in use":                {placement: "single"},
		"created spread":                     {placement: "spread"},
		"subscribed before the topic exists": {placement: "single", subscribedFirst: true},
	} {
		t.Run(name, func(t *testing.T) {
			if tc.subscribedFirst {
				clustertest.RequireNemeses(t)
			}
			s := &telemetry{
				t:      t,
				c:      harness.StartCluster(t, harness.ClusterConfig{Nodes: 3, Guest: true}),
				shares: map[string]int{},
			}

			harness.Must(t, s.c.WaitHealthy(clustertest.RecoveryTimeout))
			api, victim := s.c.Nodes[0].API(), s.c.Nodes[2]
			if tc.subscribedFirst {
				s.subscribe()
			}
			api.Must(t, http.MethodPut, "/api/topics/%2F/"+telemetryTopic,
				map[string]any{"partitions": 12, "placement": tc.placement})
			s.start()
			if !tc.subscribedFirst {
				s.subscribe()
			}
			s.publishUntil("all protocols get readings", s.allWork)

			api.Must(t, http.MethodPut, "/api/topics/%2F/"+telemetryTopic+"/config",
				map[string]any{"config": map[string]string{"placement": "spread"}})
			s.publishUntil("each node leads partitions", func() bool {
				return len(clustertest.PartitionLeaders(t, s.c.Nodes[0], telemetryTopic)) == 3
			})
			s.publishUntil("all protocols get readings of the spread topic", s.allWork)

			for range 5 { // so that the workers have a backlog
				s.publish()
			}
			victim.Kill()
			s.publish()
			s.publishUntil("all protocols get readings after the kill", s.allWork)
			s.waitEmpty()
			s.replay()
		})
	}
}

// start declares the queue, and connects the publisher and the AMQP and Kafka workers to the first node.
func (s *telemetry) start() {
	t, nodes := s.t, s.c.Nodes[:2]
	_, ch := nodes[0].DialAMQP(t)

	harness.Must(t, ch.QueueBind(telemetryTopic, "sensors.#", "amq.topic", false, nil))
	_, err := ch.QueueDeclare(telemetryQueue, true, false, false, false, amqp.Table{"x-order-by": "key"})
	harness.Must(t, err)
	harness.Must(t, ch.Qos(3, 0, false))
	deliveries, err := ch.Consume(telemetryQueue, "", false, false, false, false, nil)
	harness.Must(t, err)
	go func() {
		for d := range deliveries {
			s.work("amqp", d.Body)
			_ = d.Ack(false) // it fails only at the end of the test
		}
	}()

	member := nodes[0].DialKafka(t, kgo.ShareGroup("workers"), kgo.ConsumeTopics(telemetryTopic),
		kgo.FetchMaxWait(fetchWait*time.Millisecond), kgo.MetadataMinAge(100*time.Millisecond))
	go func() {
		for t.Context().Err() == nil {
			member.PollFetches(t.Context()).EachRecord(func(r *kgo.Record) {
				s.work("kafka", r.Value)
				r.Ack(kgo.AckAccept)
			})
		}
	}()
	s.publisher = nodes[0].DialMQTT(t, "devices")
}

// subscribe connects the MQTT worker to the second node.
func (s *telemetry) subscribe() {
	subscriber := s.c.Nodes[1].DialMQTT(s.t, "worker", func(o *mqtt.ClientOptions) { // the readings keep their own topic names
		o.SetDefaultPublishHandler(func(_ mqtt.Client, m mqtt.Message) { s.work("mqtt", m.Payload()) })
	})
	harness.WaitToken(s.t, subscriber.Subscribe(telemetryQueue, 1, nil))
}

// work checks a reading before its worker acknowledges it. Only Kafka's deliveries may be repeated,
// because a share consumer does not keep its records over a leader change.
func (s *telemetry) work(protocol string, payload []byte) {
	var device, reading int
	_, _ = fmt.Sscan(string(payload), &device, &reading) // a wrong payload fails the checks below
	s.mu.Lock()
	defer s.mu.Unlock()
	switch got := s.receivers[device]; {
	case s.t.Context().Err() != nil:
	case reading == len(got):
		s.receivers[device] = append(got, protocol)
		s.shares[protocol]++
	case reading > len(got):
		s.t.Errorf("device %d: %s got reading %d, want %d", device, protocol, reading, len(got))
	case protocol != "kafka" && got[reading] != "kafka":
		s.t.Errorf("device %d: %s got reading %d, which %s had got", device, protocol, reading, got[reading])
	}
}

// allWork reports whether each protocol has got readings since it last returned true.
func (s *telemetry) allWork() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.shares) < 3 {
		return false
	}
	clear(s.shares)
	return true
}

// publish sends one reading of each device.
func (s *telemetry) publish() {
	var tokens []mqtt.Token
	for device := range telemetryDevices {
		tokens = append(tokens, s.publisher.Publish(fmt.Sprint("sensors/", device), 1, false, fmt.Sprint(device, s.published)))
	}
	for _, token := range tokens {
		clustertest.Done(s.t, token)
	}
	s.published++
}

func (s *telemetry) publishUntil(what string, ok func() bool) {
	s.t.Helper()
	wait.For(wait.Within(s.t, clustertest.RecoveryTimeout), what, func() bool {
		s.publish()
		return ok()
	})
}

// waitEmpty waits until the workers have got and acknowledged all readings.
func (s *telemetry) waitEmpty() {
	wait.For(wait.Within(s.t, clustertest.RecoveryTimeout), "the queue is empty, and shows its three consumers", func() bool {
		q := clustertest.Listed[struct {
			Messages, Consumers int
			Placement           string
		}](s.t, s.c.Nodes[1], "/api/queues/%2F/$share%2Fworkers%2F"+telemetryTopic)
		return q.Messages == 0 && q.Consumers == 3 && q.Placement == "spread"
	})

	s.mu.Lock()
	defer s.mu.Unlock()
	for device, got := range s.receivers {
		if len(got) != s.published {
			s.t.Errorf("device %d: the workers got %d readings, want %d", device, len(got), s.published)
		}
	}
}

// replay reads the whole log, which must have each reading once and in order.
func (s *telemetry) replay() {
	ctx, cancel := context.WithTimeout(s.t.Context(), clustertest.RecoveryTimeout)
	defer cancel()
	records, err := harness.Records(ctx,
		s.c.Nodes[0].DialKafka(s.t, kgo.ConsumeTopics(telemetryTopic)), s.published*telemetryDevices)
	harness.Must(s.t, err)
	var next [telemetryDevices]int
	for _, r := range records {
		var device, reading int
		if _, err := fmt.Sscan(string(r.Value), &device, &reading); err != nil || reading != next[device] {
			s.t.Fatalf("partition %d, offset %d: got %q, want reading %d", r.Partition, r.Offset, r.Value, next[device])
		}
		next[device]++
	}
}
