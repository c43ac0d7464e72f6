package sites

import (
	"context"
	"encoding/json"
	"fmt"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	mqtt "github.com/eclipse/paho.mqtt.golang"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

const (
	sendInterval  = 200 * time.Millisecond
	answerTimeout = 10 * time.Second
)

// A sender publishes numbered messages with QoS 1. It repeats each one until it is confirmed, so the first deliveries must
// be 0, 1, 2 and so on.
type sender struct {
	topic     string // to which it publishes
	name      string // its topic in the centre, which each payload has too
	value     string // JSON
	confirmed atomic.Int64
	stop      func() // waits for the end

	arrived, repeated int64
}

// start publishes in the background until stop is called. After a failure, it goes on with the next broker.
func (s *sender) start(t *testing.T, brokers ...harness.Addresses) {
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() {
		for i := 0; pause(ctx); i++ {
			id := strings.ReplaceAll(s.name, "/", "-")
			if client, socket, err := brokers[i%len(brokers)].OpenMQTT(id); err == nil {
				s.publish(ctx, client, socket)
			}
		}
	})

	s.stop = func() {
		cancel()
		running.Wait()
	}
	t.Cleanup(s.stop)
}

func (s *sender) publish(ctx context.Context, client mqtt.Client, socket net.Conn) {
	defer socket.Close()
	for pause(ctx) {
		payload := fmt.Sprintf(`{"sender": %q, "number": %d, "value": %s}`, s.name, s.confirmed.Load(), s.value)
		token := client.Publish(s.topic, 1, false, payload)
		if !token.WaitTimeout(answerTimeout) || token.Error() != nil {
			return
		}
		s.confirmed.Add(1)
	}
}

// pause waits for the time between two messages, and reports whether the sender goes on.
func pause(ctx context.Context) bool {
	select {
	case <-ctx.Done():
		return false
	case <-time.After(sendInterval):
		return true
	}
}

// senders are those whose messages end in one queue, by name.
type senders map[string]*sender

// collect empties their queue, and fails the test if a message has overtaken an earlier one or arrived in its place.
func (all senders) collect(t *testing.T, at harness.Addresses, queue string) {
	t.Helper()
	connection, channel := at.DialAMQP(t)
	defer connection.Close()

	for {
		delivery, ok, err := channel.Get(queue, true)
		harness.Must(t, err)
		if !ok {
			return
		}

		var m struct {
			Sender string
			Number int64
		}
		harness.Must(t, json.Unmarshal(delivery.Body, &m))
		topic := delivery.Headers["x-mqtt-topic"]
		if topic == nil && delivery.Exchange == "amq.topic" { // a message in an otherwise queue keeps its address
			topic = strings.ReplaceAll(delivery.RoutingKey, ".", "/")
		}

		s := all[m.Sender]
		switch {
		case s == nil:
			t.Fatalf("queue %s: got %s, want only messages of its own senders", queue, delivery.Body)
		case strings.HasPrefix(s.name, "up/") && topic != s.name:
			t.Fatalf("queue %s: got the topic %v, want %s", queue, topic, s.name)
		case m.Number > s.arrived:
			t.Fatalf("queue %s: got message %d of %s, want %d first", queue, m.Number, s.name, s.arrived)
		case m.Number < s.arrived:
			s.repeated++
		default:
			s.arrived++
		}
	}
}

// missing returns an error that names a sender of which a confirmed message has not been collected.
func (all senders) missing() error {
	for _, s := range all {
		if s.arrived < s.confirmed.Load() {
			return fmt.Errorf("%s: got %d messages, want the %d that were confirmed", s.name, s.arrived, s.confirmed.Load())
		}
	}
	return nil
}

func (all senders) String() string {
	var confirmed, repeated int64
	for _, s := range all {
		confirmed += s.confirmed.Load()
		repeated += s.repeated
	}
	return fmt.Sprintf("%d confirmed, %d repeated", confirmed, repeated)
}
