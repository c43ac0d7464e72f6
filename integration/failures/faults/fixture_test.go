// Package faults tests malformed input and unresponsive clients. A healthy publisher
// and consumer run alongside each test.
package faults

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
)

var must = harness.Must

const (
	kept     = "kept" // queue of messages confirmed before the fault
	keptSize = 20
	// maxHealthyLatency bounds the healthy clients' wait for a message. It allows for a
	// busy machine.
	maxHealthyLatency = 5 * time.Second
	fewest            = 10 // messages of the pair beside a short test
)

// fixture is a node with confirmed messages and a healthy client pair.
type fixture struct {
	*harness.Broker
	t *testing.T
}

// newFixture starts a node. Cleanup checks that the healthy clients were served, memory
// growth stayed within the limit, no errors were logged, and confirmed messages survive
// a kill.
func newFixture(t *testing.T, growth int64, args ...string) *fixture {
	t.Helper()
	slow.Skip(t)

	s := &fixture{Broker: harness.Start(t, args...), t: t}
	_, ch := s.DialAMQP(t)
	harness.Declare(t, ch, kept)
	must(t, ch.Confirm(false))
	for i := range keptSize {
		harness.PublishConfirmed(t, ch, "", kept, amqp.Publishing{DeliveryMode: 2, Body: []byte(strconv.Itoa(i))})
	}
	p := newPair(t, s.Addresses)
	s.ResetPeak()
	before, _, measured := s.Memory()
	t.Cleanup(func() {
		_, peak, _ := s.Memory()
		p.finish(t)
		if grown := peak - before; measured {
			t.Logf("%d KiB of memory, at most %d KiB more; %d messages beside, the slowest after %v",
				before>>10, grown>>10, p.n, p.slowest)
			if grown > growth {
				t.Errorf("memory grew by %d bytes, more than %d", grown, growth)
			}
		}

		s.checkNoErrorLogs()
		s.Kill()
		s.Run()
		s.still(kept, keptSize)
	})
	return s
}

// checkNoErrorLogs verifies that client errors are not logged as broker errors.
func (s *fixture) checkNoErrorLogs() {
	s.t.Helper()
	if out := s.Output(); strings.Contains(out, "panic") || strings.Contains(out, " ERR ") {
		s.t.Errorf("the node complains:\n%s", out)
	}
}

// still checks that a queue holds the numbers below n, in order.
func (s *fixture) still(queue string, n int) {
	s.t.Helper()
	_, ch := s.DialAMQP(s.t)

	for i := range n {
		d, ok, err := ch.Get(queue, true)
		if err != nil || !ok || string(d.Body) != strconv.Itoa(i) {
			s.t.Fatalf("%s: message %d is %q, %v, %v", queue, i, d.Body, ok, err)
		}
	}

	if d, ok, err := ch.Get(queue, true); err != nil || ok {
		s.t.Fatalf("%s: one message more: %q, %v", queue, d.Body, err)
	}
}

// count is how many messages are ready.
func (s *fixture) count(queue string) int {
	s.t.Helper()
	_, ch := s.DialAMQP(s.t)
	q, err := ch.QueueDeclarePassive(queue, true, false, false, false, nil)
	must(s.t, err)
	return q.Messages
}

// pair publishes a message, waits for its confirm and for its delivery, and so
// on. Its counts are valid after finish.
type pair struct {
	stop, done chan struct{}
	err        error
	n          int
	slowest    time.Duration
}

func newPair(t *testing.T, at harness.Addresses) *pair {
	t.Helper()
	const queue = "beside"
	_, out := at.DialAMQP(t)
	harness.Declare(t, out, queue)
	must(t, out.Confirm(false))
	_, in := at.DialAMQP(t)
	deliveries, err := in.Consume(queue, "", false, false, false, false, nil)
	must(t, err)
	p := &pair{stop: make(chan struct{}), done: make(chan struct{})}
	go func() {
		defer close(p.done)
		tick := time.NewTicker(5 * time.Millisecond)
		defer tick.Stop()

		for ; p.err == nil; p.n++ {
			select {
			case <-p.stop:
				if p.n >= fewest {
					return
				}
				<-tick.C
			case <-tick.C:
			}

			began := time.Now()
			p.err = p.turn(out, queue, deliveries)
			p.slowest = max(p.slowest, time.Since(began))
		}
	}()
	return p
}

func (p *pair) turn(out *amqp.Channel, queue string, deliveries <-chan amqp.Delivery) error {
	c, err := out.PublishWithDeferredConfirm("", queue, false, false, amqp.Publishing{
		DeliveryMode: 2,
		Body:         []byte(strconv.Itoa(p.n)),
	})

	if err != nil {
		return err
	}
	late := time.NewTimer(2 * harness.Timeout)
	defer late.Stop()
	select {
	case <-c.Done():
		if !c.Acked() {
			return errors.New("not confirmed")
		}
	case <-late.C:
		return errors.New("no confirm came")
	}

	select {
	case d := <-deliveries:
		if string(d.Body) != strconv.Itoa(p.n) || d.Redelivered {
			return fmt.Errorf("delivery %q, redelivered %v", d.Body, d.Redelivered)
		}
		return d.Ack(false)
	case <-late.C:
		return errors.New("no delivery came")
	}
}

func (p *pair) finish(t *testing.T) {
	t.Helper()
	close(p.stop)
	<-p.done
	if p.err != nil {
		t.Errorf("the pair beside: message %d: %v", p.n, p.err)
	}
	if p.slowest > maxHealthyLatency {
		t.Errorf("the pair beside waited %v", p.slowest)
	}
}
