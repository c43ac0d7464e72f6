package amqp

import (
	"strings"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/topology"
	"github.com/trivium-mq/trivium/protocols/amqp/wire"
)

// Direct reply-to (https://www.rabbitmq.com/docs/direct-reply-to). A client consumes
// from replyToQueue and publishes requests with that reply_to on the same channel. The
// server replaces it with the random name of an exclusive in-memory queue, which is
// redeclared after failover and deleted with its consumer. The errors and their order
// follow RabbitMQ (rabbit_channel.erl).

// replyToQueue is the pseudo-queue that stands for the channel's reply queue.
const replyToQueue = "amq.rabbitmq.reply-to"

// consumeReplyQueue starts the channel's reply consumer. All flags and arguments
// except no_ack are ignored.
func (ch *channel) consumeReplyQueue(m *wire.BasicConsume) error {
	tag := m.ConsumerTag
	if tag == "" {
		tag = newTag()
	}
	if err := ch.checkTag(tag); err != nil {
		return err
	}
	switch {
	case !m.NoAck:
		return exceptionf(wire.PreconditionFailed, "reply consumer cannot acknowledge")
	case ch.hasReplyConsumer():
		return exceptionf(wire.PreconditionFailed, "reply consumer already set")
	}
	// Generated permits the reserved name.
	spec := topology.QueueSpec{Name: kernel.ReplyName(), Exclusive: true, AutoDelete: true, Generated: true}
	if _, err := ch.c.client.DeclareQueue(ch.c.ctx, spec); err != nil {
		return ch.c.kernelException(err)
	}
	k := &consumer{ch: ch, tag: tag, noAck: true, avgBytes: assumedBytes}
	opt := kernel.ConsumerOptions{AutoSettle: true, Tag: tag, Channel: int(ch.id)}
	if err := ch.join(k, spec.Name, opt); err != nil {
		_, _ = ch.c.client.DeleteQueue(ch.c.ctx, spec.Name, false, false)
		return err
	}
	ch.reply = k
	ch.respond(m.NoWait, &wire.BasicConsumeOk{ConsumerTag: tag}) // before any delivery, as in onConsume
	ch.start(k)
	return nil
}

// hasReplyConsumer reports whether the channel has an active reply consumer.
func (ch *channel) hasReplyConsumer() bool {
	if ch.reply == nil {
		return false
	}
	ch.c.out.mu.Lock()
	defer ch.c.out.mu.Unlock()
	return !ch.reply.stopped && !ch.reply.ended
}

// replyTo returns the replacement for a message's reply_to, or nil to keep it. Without
// a reply consumer, checkProperties then rejects replyToQueue.
func (ch *channel) replyTo(p *wire.Properties) []byte {
	if !p.Has(wire.HasReplyTo) || string(p.ReplyTo) != replyToQueue || !ch.hasReplyConsumer() {
		return nil
	}
	return bytesOf(ch.reply.topic)
}

// declareReplyQueue answers queue.declare, passive or not, with whether the reply
// queue exists. Any connection may ask. The message count is always 0.
func (ch *channel) declareReplyQueue(m *wire.QueueDeclare, name string) error {
	switch {
	case name == replyToQueue: // always exists
	case !kernel.IsReply(name):
		return ch.checkNotReplyQueue(name)
	default:
		if _, err := ch.c.client.Queue(name); err != nil && kernel.CodeOf(err) != kernel.CodeLocked {
			return ch.c.kernelException(err)
		}
	}
	ch.declared(m.NoWait, name, topology.QueueInfo{Consumers: 1})
	return nil
}

// isReplyQueue reports whether name is in the direct reply-to namespace.
func isReplyQueue(name string) bool { return strings.HasPrefix(name, replyToQueue) }

// checkNotReplyQueue returns 404 for a reply queue, which other methods cannot use.
func (ch *channel) checkNotReplyQueue(name string) error {
	if !isReplyQueue(name) {
		return nil
	}
	return exceptionf(wire.NotFound, "no queue '%s' in vhost '%s'", name, ch.c.vhost)
}
