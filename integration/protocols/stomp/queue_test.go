package stomp

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

func TestQueueKeepsMessagesForALaterSubscriber(t *testing.T) {
	c, queue := dial(t, shared), "/queue/"+harness.Name("a%2Fb")
	bodies := []string{"", "text", "\x00\xff\n\n\x00", strings.Repeat("large", 1<<20), strings.Repeat("\x00", 300_000), "last"}
	for _, body := range bodies {
		c.publish(queue, body)
	}

	c.subscribe(queue, "id", "a:b")

	for i, f := range c.messages(len(bodies)) {
		want(t, "the body is unchanged", f.Body == bodies[i], true)
		want(t, "destination", f.Headers["destination"], queue)
		want(t, "subscription", f.Headers["subscription"], "a:b")
	}
}

func TestTopicReachesEveryMatchingSubscriberAndLeavesNoQueue(t *testing.T) {
	c, name := dial(t, shared), harness.Name("topic")
	for _, pattern := range []string{"a.b", "#", "*"} {
		c.subscribe("/topic/"+name+"."+pattern, "id", pattern, "x-queue-name", name+pattern)
	}

	c.publish("/topic/"+name+".a.b", "x")

	got := []string{c.expect("MESSAGE").Headers["subscription"], c.expect("MESSAGE").Headers["subscription"]}
	want(t, "subscriptions", slices.Sorted(slices.Values(got)), []string{"#", "a.b"})
	c.call("DISCONNECT")
	c.expectClosed()
	awaitReady(t, shared, name+"#", -1)
}

func TestDurableSubscriptionHasRabbitMQsQueueUntilItIsDeleted(t *testing.T) {
	const topic, queue = "/topic/orders.new", "stomp-subscription-3rGvMm_D4jS26VU2LjprKg"
	durable := []string{"id", "billing", "durable", "true", "auto-delete", "false"}
	first := dial(t, shared)
	first.subscribe(topic, durable...)
	first.call("DISCONNECT")

	c := dial(t, shared)
	c.fill(topic, 2)
	want(t, "ready messages", ready(t, shared, queue), 2)
	c.subscribe(topic, durable...)
	want(t, "bodies", c.bodies(2), numbers(2))

	c.call("UNSUBSCRIBE", durable...)
	want(t, "ready messages after UNSUBSCRIBE", ready(t, shared, queue), -1)
}

func TestCumulativeAckLeavesLaterMessagesAndOtherSubscriptions(t *testing.T) {
	c, other, own := dial(t, shared), harness.Name("other"), harness.Name("own")
	c.subscribe(other, "id", "other", "ack", "client")
	c.publish(other, "x")
	c.messages(1)
	c.subscribe(own, "ack", "client")
	c.fill(own, 4)

	c.call("ACK", "id", c.messages(4)[1].Headers["ack"])
	c.call("DISCONNECT")

	awaitReady(t, shared, other, 1)
	next := dial(t, shared)
	next.subscribe(own)
	for i, f := range next.messages(2) {
		want(t, "body and redelivered", f.Body+" "+f.Headers["redelivered"], numbers(4)[2+i]+" true")
	}
}

func TestIndividualAckFreesThePrefetchInEveryVersion(t *testing.T) {
	for version, headers := range map[string][2]string{
		"1.0": {"message-id", "message-id"},
		"1.1": {"message-id", "message-id"},
		"1.2": {"id", "ack"},
	} {
		c, queue := dial(t, shared, "accept-version", version), harness.Name("prefetch")
		c.fill(queue, 5)
		c.subscribe(queue, "ack", "client-individual", "prefetch-count", "2")
		id := c.messages(2)[1].Headers[headers[1]]
		awaitReady(t, shared, queue, 3)

		c.call("ACK", headers[0], id)
		want(t, "the next body", c.bodies(1), []string{"2"})
		awaitReady(t, shared, queue, 2)

		c.send("ACK", "", headers[0], id)
		c.expectError("precondition_failed")
		awaitReady(t, shared, queue, 4)
	}
}

func TestQuorumQueueLimitsASubscriberWithoutAPrefetch(t *testing.T) {
	c, queue := dial(t, shared), harness.Name("quorum")
	c.fill(queue, 2005, "x-queue-type", "quorum")

	c.subscribe("/amq/queue/"+queue, "ack", "client-individual")
	first := c.messages(2000)[0]
	awaitReady(t, shared, queue, 5)

	c.call("NACK", "id", first.Headers["ack"])
	c.messages(1)
	awaitReady(t, shared, queue, 5)
}

func TestNackRequeuesOrDeadLetters(t *testing.T) {
	c, queue, dead := dial(t, shared), harness.Name("jobs"), harness.Name("dead")
	c.subscribe(dead, "id", "dead")
	c.subscribe(queue, "ack", "client", "x-dead-letter-exchange", "", "x-dead-letter-routing-key", dead)
	c.publish(queue, "x") // without the headers of the subscriber

	c.call("NACK", "id", c.expect("MESSAGE").Headers["ack"])
	again := c.expect("MESSAGE")
	c.call("NACK", "id", again.Headers["ack"], "requeue", "false")

	want(t, "redelivered", again.Headers["redelivered"], "true")
	want(t, "reason", c.expect("MESSAGE").Headers["x-first-death-reason"], "rejected")
}

func TestUnsubscribeRequeues(t *testing.T) {
	c, queue := dial(t, shared), harness.Name("jobs")
	c.subscribe(queue, "ack", "client")
	c.publish(queue, "x")
	message := c.expect("MESSAGE")

	c.call("UNSUBSCRIBE", "id", "0")

	awaitReady(t, shared, queue, 1)
	c.send("ACK", "", "id", message.Headers["ack"])
	c.expectError("Subscription not found")
	c.expectNothing()
}

// Each subscriber holds the first two messages when it leaves, so the standby must begin with those.
func TestStandbySubscriberTakesOverInOrder(t *testing.T) {
	queue := harness.Name("ledger")
	arguments := map[string]any{"x-single-active-consumer": true}
	shared.API().Must(t, "PUT", "queues/%2F/"+queue, map[string]any{"durable": true, "arguments": arguments})
	destination := "/amq/queue/" + queue
	dial(t, shared).fill(destination, 100)
	subscribe := func() *client {
		c := dial(t, shared)
		c.subscribe(destination, "ack", "client", "prefetch-count", "2")
		return c
	}

	active := subscribe()
	for turn := range 60 {
		standby := subscribe()
		want(t, fmt.Sprint("first messages of subscriber ", turn), active.bodies(2), numbers(2))

		if turn%2 == 0 {
			active.call("UNSUBSCRIBE", "id", "0")
		} else {
			active.call("DISCONNECT")
		}
		active = standby
	}
}

func TestDeletedQueueCancelsItsSubscriptionWhoseIDCanBeUsedAgain(t *testing.T) {
	c, queue := dial(t, shared), harness.Name("deleted")
	c.subscribe(queue)

	shared.API().Must(t, "DELETE", "queues/%2F/"+queue, nil)

	want(t, "subscription", c.expectError("Server cancelled subscription").Headers["subscription"], "0")
	c.subscribe(queue)
	c.publish(queue, "x")
	want(t, "bodies", c.bodies(1), []string{"x"})
}

func TestRequestThatTheBrokerRefusesEndsTheConnectionWithoutAReceipt(t *testing.T) {
	existing := harness.Name("existing")
	dial(t, shared).publish(existing, "x", "x-max-length", "1", "x-overflow", "reject-publish")

	for _, tc := range []struct{ frame, message string }{
		{"SEND destination /exchange/missing", "not_found"},
		{"SUBSCRIBE destination /exchange/missing/key id 0", "not_found"},
		{"SUBSCRIBE destination /amq/queue/missing id 0", "not_found"},
		{"SUBSCRIBE destination /queue/" + existing + " id 0", "precondition_failed"},
		{"SEND destination /queue/" + existing, "precondition_failed"}, // it is full
		{"SEND destination /topic/a user-id somebody", "precondition_failed"},
	} {
		c, words := dial(t, shared), strings.Fields(tc.frame+" receipt r")
		c.send(words[0], "", words[1:]...)
		want(t, "receipt-id after "+tc.frame, c.expectError(tc.message).Headers["receipt-id"], "r")
		c.expectClosed()
	}
}

func TestStreamIsReadFromAnOffset(t *testing.T) {
	c, stream := dial(t, shared), harness.Name("stream")
	c.fill(stream, 4, "x-queue-type", "stream")

	for _, mode := range []string{"client", "auto"} {
		c.subscribe("/amq/queue/"+stream, "id", mode, "ack", mode, "prefetch-count", "10", "x-stream-offset", "offset=2")
		for i, f := range c.messages(2) {
			want(t, "body and offset", []string{f.Body, f.Headers["x-stream-offset"]}, []string{numbers(4)[2+i], numbers(4)[2+i]})
		}
	}
}

func TestRequestsAndRepliesCrossToAMQP(t *testing.T) {
	c, requests, replies := dial(t, shared), harness.Name("requests"), harness.Name("replies")
	_, ch := shared.DialAMQP(t)
	harness.Must(t, ch.Confirm(false))
	harness.Declare(t, ch, replies)

	c.publish(requests, "ping", "reply-to", "/temp-queue/r", "correlation-id", "7")
	request := get(t, ch, requests)
	harness.PublishConfirmed(t, ch, "", request.ReplyTo, amqp.Publishing{CorrelationId: request.CorrelationId})
	reply := c.expect("MESSAGE")
	want(t, "the reply from AMQP", reply.Headers["subscription"]+" "+reply.Headers["correlation-id"], "/temp-queue/r 7")

	c.subscribe(requests)
	harness.PublishConfirmed(t, ch, "", requests, amqp.Publishing{ReplyTo: replies})
	replyTo := c.expect("MESSAGE").Headers["reply-to"]
	c.publish(replyTo, "pong")
	want(t, "reply-to", replyTo, "/reply-queue/"+replies)
	want(t, "the reply from STOMP", string(get(t, ch, replies).Body), "pong")
}

func TestWorkerAnswersADirectReplyTo(t *testing.T) {
	const replyTo = "amq.rabbitmq.reply-to"
	c, requests := dial(t, shared), harness.Name("requests")
	c.subscribe(requests)
	_, ch := shared.DialAMQP(t)
	replies, err := ch.Consume(replyTo, "", true, false, false, false, nil)
	harness.Must(t, err)

	harness.Must(t, ch.Publish("", requests, false, false, amqp.Publishing{ReplyTo: replyTo}))
	c.publish(c.expect("MESSAGE").Headers["reply-to"], "pong")

	want(t, "reply", string(harness.Receive(t, replies).Body), "pong")
}

func TestStreamFilterSelectsMessages(t *testing.T) {
	c, stream := dial(t, shared), harness.Name("stream")
	for _, fruit := range []string{"apple", "banana", "cherry"} {
		c.publish(stream, fruit, "x-queue-type", "stream", "x-stream-filter-value", fruit)
	}

	c.subscribe("/amq/queue/"+stream, "x-stream-offset", "timestamp=1", "x-stream-filter", "apple,cherry")

	want(t, "bodies", c.bodies(2), []string{"apple", "cherry"})
}

// get takes the next message of a queue over AMQP.
func get(t *testing.T, ch *amqp.Channel, queue string) (d amqp.Delivery) {
	t.Helper()
	wait.For(t, "a message in "+queue, func() (ok bool) {
		var err error
		d, ok, err = ch.Get(queue, true)
		harness.Must(t, err)
		return ok
	})
	return d
}
