package amqp10

import (
	"fmt"
	"strings"
	"testing"
	"time"

	amqp "github.com/Azure/go-amqp"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/protocols/amqp10/wire"
)

// The expected values in this file are those of RabbitMQ 4.3, as its source gives them.

const deliveryTime = "x-opt-delivery-time"

func retryAt(at any, failed bool) *amqp.ModifyMessageOptions {
	return &amqp.ModifyMessageOptions{DeliveryFailed: failed, Annotations: amqp.Annotations{deliveryTime: at, "x-opt-other": 1}}
}

// after returns a time that a timestamp holds exactly.
func after(d time.Duration) time.Time { return time.Now().Add(d).Truncate(time.Millisecond) }

func wantNotBefore(t *testing.T, due time.Time) {
	t.Helper()
	if early := time.Until(due); early > 0 {
		t.Errorf("the message is %v early", early)
	}
}

func delayedIn(t *testing.T, at harness.Addresses, queue string) func() int {
	return func() int {
		return harness.Get[struct {
			Delayed int `json:"messages_delayed"`
		}](t, at.API(), "queues/%2F/"+queue).Delayed
	}
}

func TestReleasesAndFailuresHaveTheirOwnCounters(t *testing.T) {
	c := dial(t, shared)
	queue := c.declare(map[string]any{"x-queue-type": "quorum"})
	c.publish(queue, &amqp.Message{Data: [][]byte{{1}}, Annotations: amqp.Annotations{"x-acquired-count": 77}})
	r := c.receiver(queueAddress(queue), nil)
	next := func(acquired, failed any) *amqp.Message {
		t.Helper()
		m := c.receive(r)
		want(t, "x-acquired-count", m.Annotations["x-acquired-count"], acquired)
		want(t, "x-delivery-count", m.Annotations["x-delivery-count"], failed)
		return m
	}

	harness.Must(t, r.ReleaseMessage(soon(t), next(nil, nil)))
	harness.Must(t, r.ModifyMessage(soon(t), next(int64(1), nil), &amqp.ModifyMessageOptions{DeliveryFailed: true}))
	next(int64(2), int64(1))
}

func TestPrioritiesZeroAndMissingKeepTheirOrderAlone(t *testing.T) {
	c := dial(t, shared)
	queue := c.declare(map[string]any{"x-queue-type": "quorum"})
	r := c.receiver(queueAddress(queue), &amqp.ReceiverOptions{Credit: -1})
	with := func(body string, priority uint8) *amqp.Message {
		return &amqp.Message{Data: [][]byte{[]byte(body)}, Header: &amqp.MessageHeader{Priority: priority}}
	}
	receive := func(n int) (bodies string) {
		harness.Must(t, r.IssueCredit(uint32(n)))
		for range n {
			m := c.receive(r)
			bodies += string(m.GetData())
			harness.Must(t, r.AcceptMessage(soon(t), m))
		}
		return bodies
	}

	c.publish(queue, with("a", 0), text("b"), with("c", 0))
	want(t, "order without a priority above 0", receive(3), "abc")

	c.publish(queue, with("a", 0), with("b", 1), text("c"))
	want(t, "order with one", receive(3), "cba")
}

func TestModifiedOverridesTheRetryDelay(t *testing.T) {
	hourly := map[string]any{"x-queue-type": "quorum", "x-delayed-retry-type": "all", "x-delayed-retry-min": 3_600_000}
	for name, arguments := range map[string]map[string]any{"no delay": {"x-queue-type": "quorum"}, "an hour": hourly} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := dial(t, shared)
			queue := c.declare(arguments)
			c.publish(queue, text("job"))
			r := c.receiver(queueAddress(queue), nil)

			m, due := c.receive(r), after(700*time.Millisecond)
			harness.Must(t, r.ModifyMessage(soon(t), m, retryAt(due, false)))
			m = c.receive(r)
			wantNotBefore(t, due)
			want(t, "delivery-count", m.Header.DeliveryCount, 0)

			due = after(700 * time.Millisecond)
			harness.Must(t, r.ModifyMessage(soon(t), m, retryAt(due.UnixMilli(), true)))
			m = c.receive(r)
			wantNotBefore(t, due)
			want(t, "delivery-count after a failure", m.Header.DeliveryCount, 1)
			want(t, "another annotation of the outcome", m.Annotations["x-opt-other"], nil)
		})
	}
}

func TestModifiedWithoutAFutureTimeKeepsTheRetryDelay(t *testing.T) {
	c := dial(t, shared)
	queue := c.declare(map[string]any{"x-queue-type": "quorum", "x-delayed-retry-type": "all", "x-delayed-retry-min": 3_600_000})
	values := []any{after(-time.Minute), "soon", true, int64(-1), 1.5, []any{1}}
	c.publish(queue, numbered(len(values))...)
	r := c.receiver(queueAddress(queue), nil)

	for _, value := range values {
		harness.Must(t, r.ModifyMessage(soon(t), c.receive(r), retryAt(value, false)))
	}
	wait.Equal(t, "delayed messages", len(values), delayedIn(t, shared, queue))
}

// The leader dies after the first outcome is committed, and before it has seen the second.
func TestTimeOfModifiedSurvivesAFailover(t *testing.T) {
	slow.Skip(t)
	cluster := harness.StartCluster(t, harness.ClusterConfig{Nodes: 3, Guest: true, DataGroups: 1})
	leader, other := cluster.Nodes[2], cluster.Nodes[0]
	c := dial(t, other.Addresses)
	queue := c.declare(map[string]any{"x-queue-type": "quorum"})
	harness.Must(t, leader.Lead())
	c.publish(queue, numbered(2)...)
	r := c.receiver(queueAddress(queue), &amqp.ReceiverOptions{Credit: 5})
	first, second, due := c.receive(r), c.receive(r), after(12*time.Second)

	harness.Must(t, r.ModifyMessage(soon(t), first, retryAt(due, false)))
	wait.Equal(t, "delayed messages", 1, delayedIn(t, other.Addresses, queue))
	harness.Must(t, leader.Pause())
	harness.Must(t, r.ModifyMessage(soon(t), second, retryAt(due, true)))
	leader.Kill()

	for range 2 {
		m, err := r.Receive(t.Context(), nil)
		harness.Must(t, err)
		wantNotBefore(t, due)
		want(t, "it has x-acquired-count", m.Annotations["x-acquired-count"] != nil, true)
	}
}

// expectActive returns the property rabbitmq:active of the next frame, which must be a flow.
func (c *rawClient) expectActive() any {
	c.t.Helper()
	const propertiesField = 10
	fields := c.expect(wire.KindFlow).List()
	for range propertiesField {
		fields.Next()
	}
	if active, ok := fields.Next().Get("rabbitmq:active").Bool(); ok {
		return active
	}
	return nil
}

func TestSingleActiveConsumerIsToldItsRole(t *testing.T) {
	queue := dial(t, shared).declare(map[string]any{"x-queue-type": "quorum", "x-single-active-consumer": true})
	attach := func(priority int64) *rawClient {
		c := dialRaw(t, 100)
		c.send(wire.KindAttach, "link", uint32(0), true, nil, nil, wire.Composite(wire.KindSource, queueAddress(queue)),
			wire.Composite(wire.KindTarget), nil, nil, nil, nil, nil, nil,
			wire.Map{{Key: wire.Symbol("rabbitmq:priority"), Value: priority}})
		c.expect(wire.KindAttach)
		c.flow(0, 100, 5, false)
		return c
	}

	first := attach(0)
	want(t, "the first consumer", first.expectActive(), true)
	second := attach(0)
	want(t, "the second consumer", second.expectActive(), false)

	first.send(wire.KindDetach, uint32(0), true)
	want(t, "the second consumer after the first has left", second.expectActive(), true)

	urgent := attach(5)
	want(t, "a consumer with a higher priority", urgent.expectActive(), true)
	want(t, "the consumer that it replaces", second.expectActive(), false)
}

func TestRejectionNamesTheFullQueue(t *testing.T) {
	for _, queue := range []string{harness.Name("full"), strings.Repeat("q", 230) + harness.Name("")} {
		c := dial(t, shared, func(o *amqp.ConnOptions) { o.MaxFrameSize = 512 })
		dial(t, shared).expect(201, "PUT", queueAddress(queue), map[string]any{
			"arguments": map[string]any{"x-queue-type": "quorum", "x-max-length": 1, "x-overflow": "reject-publish"},
		})
		s := c.sender("")
		m := &amqp.Message{Data: [][]byte{{1}}, Properties: &amqp.MessageProperties{To: new(queueAddress(queue))}}
		want(t, "first message", c.send(s, m), "accepted")

		receipt, err := s.SendWithReceipt(soon(t), m, nil)
		harness.Must(t, err)
		state, err := receipt.Wait(soon(t))
		harness.Must(t, err)

		rejected, ok := state.(*amqp.StateRejected)
		if !ok {
			t.Fatalf("outcome of the second message: got %T, want rejected", state)
		}
		want(t, "condition", rejected.Error.Condition, amqp.ErrCondResourceLimitExceeded)
		want(t, "queue", rejected.Error.Info["queue"], any(queue))
		want(t, "reason", fmt.Sprint(rejected.Error.Info["reason"]), "maxlen")
	}
}
