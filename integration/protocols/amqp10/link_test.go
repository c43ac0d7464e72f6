package amqp10

import (
	"bytes"
	"crypto/rand"
	"strconv"
	"testing"
	"time"

	amqp "github.com/Azure/go-amqp"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

func TestMessagesBeyondOneCreditArriveInOrder(t *testing.T) {
	const count = 3000
	for name, mode := range map[string]amqp.SenderSettleMode{
		"settled": amqp.SenderSettleModeSettled,
		"mixed":   amqp.SenderSettleModeMixed,
	} {
		t.Run(name, func(t *testing.T) {
			c := dial(t, shared)
			queue := c.declare(nil)
			s := c.sender(queueAddress(queue))
			for i, m := range numbered(count) {
				harness.Must(t, s.Send(soon(t), m, &amqp.SendOptions{Settled: i%1000 != 999}))
			}

			r := c.receiver(queueAddress(queue), &amqp.ReceiverOptions{Credit: 100, RequestedSenderSettleMode: &mode})
			for i := range count {
				m := c.receive(r)
				if got := string(m.GetData()); got != strconv.Itoa(i) {
					t.Fatalf("got message %s, want %d", got, i)
				}
				harness.Must(t, r.AcceptMessage(soon(t), m))
			}

			harness.Must(t, r.Close(soon(t)))
			want(t, "messages after the detach", c.ready(queue), 0)
		})
	}
}

func TestMessageOfManyFramesPassesASmallSessionWindow(t *testing.T) {
	c := dial(t, shared, func(o *amqp.ConnOptions) { o.MaxFrameSize = 512 })
	queue := c.declare(nil)
	body := make([]byte, 4<<20) // more frames than the client's window of 5,000
	rand.Read(body)
	c.publish(queue, amqp.NewMessage(body), text("next"))

	r := c.receiver(queueAddress(queue), &amqp.ReceiverOptions{Credit: 2})
	want(t, "the body is unchanged", bytes.Equal(c.receive(r).GetData(), body), true)
	want(t, "next message", string(c.receive(r).GetData()), "next")
}

func TestOutcomesOfPublishes(t *testing.T) {
	c := dial(t, shared)
	full := c.declare(map[string]any{"x-max-length": 1, "x-overflow": "reject-publish"})
	toFull, anonymous := c.sender(queueAddress(full)), c.sender("")
	to := func(address string) *amqp.Message {
		return &amqp.Message{Data: [][]byte{{1}}, Properties: &amqp.MessageProperties{To: &address}}
	}

	want(t, "first message", c.send(toFull, text("1")), "accepted")
	want(t, "full queue", c.send(toFull, text("2")), "rejected amqp:resource-limit-exceeded")
	want(t, "unroutable", c.send(c.sender("/exchanges/amq.direct/nobody"), text("")), "released")
	want(t, "missing queue", c.send(anonymous, to("/queues/missing")), "released")
	want(t, "missing exchange", c.send(anonymous, to("/exchanges/missing")), "rejected amqp:not-found")
	want(t, "no address", c.send(anonymous, text("")), "rejected amqp:precondition-failed")
	want(t, "anonymous target", c.send(anonymous, to(queueAddress(c.declare(nil)))), "accepted")

	c.expect(200, "DELETE", queueAddress(full)+"/messages", nil)
	want(t, "the link after a rejection", c.send(toFull, text("3")), "accepted")
}

func TestOutcomesOfDeliveries(t *testing.T) {
	c := dial(t, shared)
	dead := c.declare(nil)
	queue := c.declare(map[string]any{"x-queue-type": "quorum", "x-dead-letter-exchange": "", "x-dead-letter-routing-key": dead})
	c.publish(queue, numbered(2)...)
	r := c.receiver(queueAddress(queue), &amqp.ReceiverOptions{Credit: -1})
	next := func(body string) *amqp.Message {
		t.Helper()
		harness.Must(t, r.IssueCredit(1))
		m := c.receive(r)
		want(t, "delivery", string(m.GetData()), body)
		return m
	}

	m := next("0")
	want(t, "first-acquirer", m.Header.FirstAcquirer, true)
	harness.Must(t, r.ModifyMessage(soon(t), m, &amqp.ModifyMessageOptions{DeliveryFailed: true}))
	m = next("0")
	want(t, "first-acquirer after a failure", m.Header.FirstAcquirer, false)
	want(t, "delivery-count", m.Header.DeliveryCount, 1)

	harness.Must(t, r.ReleaseMessage(soon(t), m))
	harness.Must(t, r.RejectMessage(soon(t), next("0"), nil))
	harness.Must(t, r.ModifyMessage(soon(t), next("1"), &amqp.ModifyMessageOptions{UndeliverableHere: true}))

	letters := c.receiver(queueAddress(dead), &amqp.ReceiverOptions{Credit: 2})
	for i := range 2 {
		letter := c.receive(letters)
		want(t, "dead letter", string(letter.GetData()), strconv.Itoa(i))
		want(t, "x-first-death-reason", letter.Annotations["x-first-death-reason"], any("rejected"))
		want(t, "delivery-count of a rejected message", letter.Header.DeliveryCount, 1)
		want(t, "it has x-opt-deaths", letter.Annotations["x-opt-deaths"] != nil, true)
	}
}

func TestReleaseIsNoFailure(t *testing.T) {
	c := dial(t, shared)
	queue := c.declare(map[string]any{"x-queue-type": "quorum", "x-delivery-limit": 1})
	c.publish(queue, text("job"))
	r := c.receiver(queueAddress(queue), nil)

	for i := range 30 {
		m := c.receive(r)
		want(t, "delivery-count", m.Header.DeliveryCount, 0)
		want(t, "first-acquirer", m.Header.FirstAcquirer, i == 0)
		if i%2 == 0 {
			harness.Must(t, r.ReleaseMessage(soon(t), m))
		} else {
			harness.Must(t, r.ModifyMessage(soon(t), m, nil))
		}
	}
}

func TestDeletedExchangeIsNotFound(t *testing.T) {
	c, exchange := dial(t, shared), "/exchanges/"+harness.Name("exchange")
	c.expect(204, "PUT", exchange, nil)
	s := c.sender(exchange)
	c.expect(204, "DELETE", exchange, nil)

	want(t, "condition", condition(s.Send(soon(t), text(""), nil)), amqp.ErrCondNotFound)
}

func TestDetachRequeuesUnsettledMessages(t *testing.T) {
	c := dial(t, shared)
	queue := c.declare(nil)
	c.publish(queue, numbered(3)...)
	r := c.receiver(queueAddress(queue), &amqp.ReceiverOptions{Credit: 3})
	harness.Must(t, r.AcceptMessage(soon(t), c.receive(r)))
	c.receive(r)

	harness.Must(t, r.Close(soon(t)))
	want(t, "ready messages", c.ready(queue), 2)
}

func TestRefusedLinkLeavesItsSessionOpen(t *testing.T) {
	c := dial(t, shared)
	queue := queueAddress(c.declare(nil))
	stream := queueAddress(c.declare(map[string]any{"x-queue-type": "stream"}))
	filter := func(f amqp.LinkFilter) *amqp.ReceiverOptions {
		return &amqp.ReceiverOptions{Filters: []amqp.LinkFilter{f}}
	}

	for name, tc := range map[string]struct {
		address string
		options *amqp.ReceiverOptions
		want    amqp.ErrCond
	}{
		"missing queue":   {"/queues/missing", nil, amqp.ErrCondNotFound},
		"invalid address": {"/queues/a/b", nil, amqp.ErrCondInvalidField},
		"mode second": {queue, &amqp.ReceiverOptions{
			SettlementMode: amqp.ReceiverSettleModeSecond.Ptr(),
		}, amqp.ErrCondNotImplemented},
		"selector":   {stream, filter(amqp.NewSelectorFilter("a = 1")), amqp.ErrCondNotImplemented},
		"SQL filter": {stream, filter(amqp.NewLinkFilter("sql-filter", 0x120, "a = 1")), amqp.ErrCondNotImplemented},
		"filter on a queue": {queue, filter(amqp.NewLinkFilter("amqp:application-properties-filter", 0, map[string]any{"a": 1})),
			amqp.ErrCondNotImplemented},
	} {
		_, err := c.NewReceiver(soon(t), tc.address, tc.options)
		want(t, name, condition(err), tc.want)
	}

	for _, address := range []string{"/queues/missing", "/exchanges/missing"} {
		_, err := c.NewSender(soon(t), address, nil)
		want(t, "sender to "+address, condition(err), amqp.ErrCondNotFound)
	}
	want(t, "outcome afterwards", c.send(c.sender(queue), text("")), "accepted")
}

func TestDeletedQueueDetachesItsLinks(t *testing.T) {
	c := dial(t, shared)
	queue := queueAddress(c.declare(nil))
	s, r := c.sender(queue), c.receiver(queue, nil)
	c.expect(200, "DELETE", queue, nil)

	_, err := r.Receive(soon(t), nil)
	want(t, "receiver", condition(err), amqp.ErrCondResourceDeleted)
	want(t, "sender", condition(s.Send(soon(t), text(""), nil)), amqp.ErrCondResourceDeleted)
}

func TestDeletedQueueDetachesItsSenderAlthoughItsHistoryStays(t *testing.T) {
	c := dial(t, shared)
	name := c.declare(nil)
	shared.API().Must(t, "PUT", "queues/%2F/$share%2Faudit%2F"+name, `{"durable":true}`)
	s := c.sender(queueAddress(name))
	want(t, "outcome before the deletion", c.send(s, text("")), "accepted")

	c.expect(200, "DELETE", queueAddress(name), nil)

	want(t, "sender", condition(s.Send(soon(t), text(""), nil)), amqp.ErrCondResourceDeleted)
}

func TestAddressesOfVersion1(t *testing.T) {
	c := dial(t, shared)
	name := harness.Name("bare")
	want(t, "bare name", c.send(c.sender(name), text("1")), "accepted")
	want(t, "from /amq/queue", string(c.receive(c.receiver("/amq/queue/"+name, nil)).GetData()), "1")

	r := c.receiver("/topic/"+name+".*", nil)
	m := &amqp.Message{Data: [][]byte{[]byte("2")}, Properties: &amqp.MessageProperties{Subject: new(name + ".a")}}
	want(t, "subject as the key", c.send(c.sender("/exchange/amq.topic"), m), "accepted")
	want(t, "routing key", c.receive(r).Annotations["x-routing-key"], any(name+".a"))
}

func TestRequestAndReply(t *testing.T) {
	for _, capability := range []string{"temporary-queue", "rabbitmq:volatile-queue"} {
		t.Run(capability, func(t *testing.T) {
			requester, service := dial(t, shared), dial(t, shared)
			queue := requester.declare(nil)
			replies := requester.receiver("", &amqp.ReceiverOptions{
				DynamicAddress:            true,
				SourceCapabilities:        []string{capability},
				RequestedSenderSettleMode: amqp.SenderSettleModeSettled.Ptr(),
			})

			requester.publish(queue, &amqp.Message{
				Value:      "ping",
				Properties: &amqp.MessageProperties{ReplyTo: new(replies.Address())},
			})

			request := service.receive(service.receiver(queueAddress(queue), nil))
			reply := &amqp.Message{Value: "pong", Properties: &amqp.MessageProperties{To: request.Properties.ReplyTo}}
			anonymous := service.sender("")
			want(t, "outcome of the reply", service.send(anonymous, reply), "accepted")
			want(t, "reply", requester.receive(replies).Value, any("pong"))

			harness.Must(t, replies.Close(soon(t)))
			service.expect(404, "GET", *request.Properties.ReplyTo, nil)
		})
	}
}

func TestStreamOffsetsAndPropertyFilters(t *testing.T) {
	c := dial(t, shared)
	stream := c.declare(map[string]any{"x-queue-type": "stream"})
	messages := numbered(40)
	for i, m := range messages {
		m.ApplicationProperties = map[string]any{"tens": int32(i / 10), "at": int64(5000)}
		m.Properties = &amqp.MessageProperties{Subject: new("s" + strconv.Itoa(i%10) + ".x")}
	}
	c.publish(stream, messages...)

	offset := func(v any) amqp.LinkFilter { return amqp.NewLinkFilter("rabbitmq:stream-offset-spec", 0, v) }
	r := c.receiver(queueAddress(stream), &amqp.ReceiverOptions{Filters: []amqp.LinkFilter{offset(uint64(7))}})
	want(t, "x-stream-offset", c.receive(r).Annotations["x-stream-offset"], any(int64(7)))

	r = c.receiver(queueAddress(stream), &amqp.ReceiverOptions{Filters: []amqp.LinkFilter{
		offset("first"),
		amqp.NewLinkFilter("amqp:application-properties-filter", 0, map[string]any{"tens": int64(3), "at": time.UnixMilli(5000)}),
		amqp.NewLinkFilter("amqp:properties-filter", 0, map[amqp.Symbol]any{"subject": "&p:s4"}),
	}})
	want(t, "first match with a credit of 1", string(c.receive(r).GetData()), "34")
}

func TestEmptyFilterValueCountsAsNone(t *testing.T) {
	c := dial(t, shared)
	stream := c.declare(map[string]any{"x-queue-type": "stream"})
	for _, value := range []string{"pear", "", "apple"} {
		c.publish(stream, &amqp.Message{Value: value, Annotations: amqp.Annotations{"x-stream-filter-value": value}})
	}

	r := c.receiver(queueAddress(stream), &amqp.ReceiverOptions{Filters: []amqp.LinkFilter{
		amqp.NewLinkFilter("rabbitmq:stream-offset-spec", 0, "first"),
		amqp.NewLinkFilter("rabbitmq:stream-filter", 0, "apple"),
		amqp.NewLinkFilter("rabbitmq:stream-match-unfiltered", 0, true),
	}})
	want(t, "first message", c.receive(r).Value, any(""))
}

func TestRefusedFilterLeavesAnAutoDeleteQueue(t *testing.T) {
	c, queue := dial(t, shared), harness.Name("queue")
	c.expect(201, "PUT", queueAddress(queue), map[string]any{"auto_delete": true})
	c.publish(queue, text("kept"))

	filter := amqp.NewLinkFilter("amqp:application-properties-filter", 0, map[string]any{"a": "b"})
	_, err := c.NewReceiver(soon(t), queueAddress(queue), &amqp.ReceiverOptions{Filters: []amqp.LinkFilter{filter}})
	want(t, "condition", condition(err), amqp.ErrCondNotImplemented)
	want(t, "messages", c.ready(queue), 1)
}
