package amqp

import (
	"math"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/rules/fieldtable"
	"github.com/trivium-mq/trivium/protocols/amqp/wire"
)

// queueName resolves the empty name to the last queue declared on the channel.
func (ch *channel) queueName(name string) (string, error) {
	name = stripNewlines(name)
	if name != "" {
		return name, nil
	}
	if ch.lastQueue == "" {
		return "", exceptionf(wire.NotFound, "no previously declared queue")
	}
	return ch.lastQueue, nil
}

func (ch *channel) onQueueDeclare(m *wire.QueueDeclare) error {
	name := stripNewlines(m.Queue)
	if isReplyQueue(name) {
		return ch.declareReplyQueue(m, name)
	}

	if m.Passive {
		info, err := ch.c.client.queues.Queue(name)
		if err != nil {
			return ch.c.kernelException(err)
		}
		ch.declared(m.NoWait, name, info)
		return nil
	}

	spec := topology.QueueSpec{
		Name:       name,
		Durable:    m.Durable,
		Exclusive:  m.Exclusive,
		AutoDelete: m.AutoDelete,
		Arguments:  m.Arguments,
	}
	info, err := ch.c.client.queues.DeclareQueue(ch.c.ctx, spec)
	if err != nil {
		return ch.c.kernelException(err)
	}
	ch.declared(m.NoWait, info.Name, info)
	return nil
}

// declared records the queue as the last declared and sends declare-ok.
func (ch *channel) declared(noWait bool, name string, info topology.QueueInfo) {
	ch.lastQueue = name
	ch.respond(noWait, &wire.QueueDeclareOk{
		Queue:         name,
		MessageCount:  count32(info.Ready),
		ConsumerCount: uint32(info.Consumers),
	})
}

// count32 clamps a count to the protocol's 32 bits.
func count32(n int64) uint32 { return uint32(min(max(n, 0), math.MaxUint32)) }

func (ch *channel) binding(queue, exchange, key string, args wire.Table) (kernel.Binding, error) {
	shortcut := queue == "" && key == "" // the key then also defaults to the queue name
	name, err := ch.queueName(queue)
	if err != nil {
		return kernel.Binding{}, err
	}
	if err := checkNotDefault(exchange); err != nil {
		return kernel.Binding{}, err
	}
	if shortcut {
		key = name
	}
	return kernel.Binding{Exchange: exchange, Queue: name, Key: key, Arguments: fieldtable.Arguments(args)}, nil
}

func (ch *channel) onQueueBind(m *wire.QueueBind) error {
	b, err := ch.binding(m.Queue, stripNewlines(m.Exchange), m.RoutingKey, m.Arguments)
	if err != nil {
		return err
	}
	if kernel.IsReply(b.Queue) {
		if _, err := ch.c.client.exchanges.Exchange(b.Exchange); err != nil {
			return ch.c.kernelException(err)
		}
		return ch.checkNotReplyQueue(b.Queue)
	}
	if err := ch.c.client.exchanges.Bind(ch.c.ctx, b); err != nil {
		return ch.c.kernelException(err)
	}
	ch.respond(m.NoWait, &wire.QueueBindOk{})
	return nil
}

func (ch *channel) onQueueUnbind(m *wire.QueueUnbind) error {
	b, err := ch.binding(m.Queue, stripNewlines(m.Exchange), m.RoutingKey, m.Arguments)
	if err != nil {
		return err
	}
	if kernel.IsReply(b.Queue) { // unbinding a missing binding succeeds
		ch.send(&wire.QueueUnbindOk{})
		return nil
	}
	if err := ch.c.client.exchanges.Unbind(ch.c.ctx, b); err != nil {
		return ch.c.kernelException(err)
	}
	ch.send(&wire.QueueUnbindOk{})
	return nil
}

func (ch *channel) onQueuePurge(m *wire.QueuePurge) error {
	name, err := ch.queueName(m.Queue)
	if err != nil {
		return err
	}
	if err := ch.checkNotReplyQueue(name); err != nil {
		return err
	}
	n, err := ch.c.client.queues.PurgeQueue(ch.c.ctx, name)
	if err != nil {
		return ch.c.kernelException(err)
	}
	ch.respond(m.NoWait, &wire.QueuePurgeOk{MessageCount: count32(n)})
	return nil
}

func (ch *channel) onQueueDelete(m *wire.QueueDelete) error {
	name, err := ch.queueName(m.Queue)
	if err != nil {
		return err
	}
	if kernel.IsReply(name) { // deleted with its consumer; deleting a missing queue succeeds
		ch.respond(m.NoWait, &wire.QueueDeleteOk{})
		return nil
	}

	// A client that closes the channel when its consumer is cancelled must get delete-ok first.
	ch.deferCancels()
	defer ch.sendDeferredCancels()

	n, err := ch.c.client.queues.DeleteQueue(ch.c.ctx, name, m.IfUnused, m.IfEmpty)
	if err != nil {
		return ch.c.kernelException(err)
	}
	ch.respond(m.NoWait, &wire.QueueDeleteOk{MessageCount: count32(n)})
	return nil
}
