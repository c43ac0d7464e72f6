package amqp

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
)

func (s *failoverNode) dial() *amqp.Connection {
	s.t.Helper()
	c, err := amqp.Dial("amqp://guest:guest@" + s.addr)
	harness.Must(s.t, err)
	s.t.Cleanup(func() { _ = c.Close() })
	return c
}

// Twenty leader transfers under load cause no disconnect, nack or message loss.
func TestLeaderTransferFailsNoPublish(t *testing.T) {
	slow.Skip(t)
	s := newFailoverNode(t)
	c := s.dial()

	closed := c.NotifyClose(make(chan *amqp.Error, 1))
	pub, con := channel(t, c), channel(t, c)
	harness.Declare(t, pub, "q")
	harness.Must(t, pub.Confirm(false))
	confirms := pub.NotifyPublish(make(chan amqp.Confirmation, 1<<20))
	harness.Must(t, con.Qos(5, 0, false))
	deliveries, err := con.Consume("q", "", false, false, false, false, nil)
	harness.Must(t, err)

	// Both goroutines end before the connection is closed, so that a failure reports only its cause.
	var clients sync.WaitGroup
	t.Cleanup(clients.Wait)
	publishing, stopPublishing := context.WithCancel(t.Context())
	defer stopPublishing()
	published := make(chan int, 1)
	clients.Go(func() {
		for i := 0; ; i++ {
			if publishing.Err() != nil {
				published <- i
				return
			}
			if err := pub.Publish("", "q", true, false, amqp.Publishing{
				DeliveryMode: amqp.Persistent,
				Body:         fmt.Append(nil, i),
			}); err != nil {
				t.Errorf("publish %d: %v", i, err)
				published <- i
				return
			}
		}
	})

	seen := make(chan map[string]bool, 1)
	wanted := make(chan int, 1)
	clients.Go(func() {
		bodies := map[string]bool{}
		unacked := 0
		want := -1
		defer func() { seen <- bodies }()
		for want < 0 || len(bodies) < want {
			select {
			case <-t.Context().Done():
				return
			case d, ok := <-deliveries:
				if !ok {
					t.Errorf("the consumer ended after %d messages, want it to continue", len(bodies))
					return
				}
				bodies[string(d.Body)] = true
				unacked++
				if unacked == 5 {
					if err := d.Ack(true); err != nil {
						t.Error(err)
					}
					unacked = 0
				}
			case want = <-wanted:
			case <-time.After(harness.Timeout):
				t.Errorf("%d of %d were consumed", len(bodies), want)
				return
			}
		}
	})

	for range 20 {
		s.StepDown()
		s.Lead()
	}

	stopPublishing()
	n := <-published
	for i := range n {
		select {
		case confirm := <-confirms:
			if !confirm.Ack {
				t.Fatalf("%d of %d was refused", confirm.DeliveryTag, n)
			}
		case reason := <-closed:
			t.Fatalf("the connection has ended: %v", reason)
		case <-time.After(harness.Timeout):
			t.Fatalf("%d of %d were confirmed", i, n)
		}
	}

	wanted <- n
	if got := len(<-seen); got != n {
		t.Errorf("%d of %d were consumed", got, n)
	}
	t.Logf("%d messages", n)
}

// Without a leader a publisher gets connection.blocked. Its publishes and requests
// complete once there is one.
func TestAMQPWithoutLeader(t *testing.T) {
	slow.Skip(t)
	s := newFailoverNode(t)
	c := s.dial()

	blocked := c.NotifyBlocked(make(chan amqp.Blocking, 10))
	ch, other := channel(t, c), channel(t, s.dial())
	harness.Declare(t, ch, "q")
	harness.Must(t, ch.Confirm(false))
	s.LoseQuorum()
	confirm, err := ch.PublishWithDeferredConfirm("", "q", false, false, amqp.Publishing{Body: []byte("1")})
	harness.Must(t, err)

	if b := <-blocked; !b.Active || b.Reason != "low on nodes" {
		t.Errorf("notification = %+v, want blocked for lack of a leader", b)
	}

	declared := make(chan error, 1)
	go func() {
		_, err := other.QueueDeclare("later", true, false, false, false, nil)
		declared <- err
	}()

	s.RestoreQuorum()
	if !confirm.Wait() {
		t.Error("the publish was refused")
	}

	harness.Must(t, <-declared)
	if b := <-blocked; b.Active {
		t.Errorf("notification = %+v, want unblocked", b)
	}

	d, ok, err := ch.Get("q", true)
	if err != nil || !ok || string(d.Body) != "1" {
		t.Errorf("basic.get = %q, %v, %v; want message 1", d.Body, ok, err)
	}
}

// No-ack consumers, basic.get and channel prefetch keep working on the next leader.
func TestNoAckDuringLeaderTransfers(t *testing.T) {
	slow.Skip(t)
	s := newFailoverNode(t)
	c := s.dial()

	ch, shared := channel(t, c), channel(t, c)
	for _, q := range []string{"noack", "get", "a", "b"} {
		harness.Declare(t, ch, q)
	}
	noack, err := ch.Consume("noack", "", true, false, false, false, nil)
	harness.Must(t, err)
	harness.Must(t, shared.Qos(3, 0, true))
	a, err := shared.Consume("a", "a", false, false, false, false, nil)
	harness.Must(t, err)
	b, err := shared.Consume("b", "b", false, false, false, false, nil)
	harness.Must(t, err)

	for round := range 3 {
		body := fmt.Append(nil, round)
		for _, q := range []string{"noack", "get", "a", "b"} {
			harness.Must(t, ch.Publish("", q, false, false, amqp.Publishing{DeliveryMode: amqp.Persistent, Body: body}))
		}
		for name, from := range map[string]<-chan amqp.Delivery{"noack": noack, "a": a, "b": b} {
			select {
			case d := <-from:
				if string(d.Body) != string(body) {
					t.Errorf("%s: %s in round %d", name, d.Body, round)
				}
				if name != "noack" {
					harness.Must(t, d.Ack(false))
				}
			case <-time.After(harness.Timeout):
				t.Fatalf("%s: timed out waiting for a delivery", name)
			}
		}

		d, ok, err := ch.Get("get", false)
		if err != nil || !ok || string(d.Body) != string(body) {
			t.Errorf("get: %q, %v, %v", d.Body, ok, err)
		}

		harness.Must(t, d.Ack(false))
		// Ensure that the acks are processed before the leader changes.
		_, err = shared.QueueDeclarePassive("a", true, false, false, false, nil)
		harness.Must(t, err)
		s.StepDown()
		s.Lead()
	}
}
