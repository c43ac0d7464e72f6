package amqp

import (
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/fieldtable"
	"github.com/trivium-mq/trivium/kernel/rules/queuesettings"
	"github.com/trivium-mq/trivium/protocols/amqp/wire"
)

// This file implements streams over AMQP 0-9-1 (https://www.rabbitmq.com/docs/streams). A consumer of a stream reads
// the log (kernel.Replay) and does not compete with other consumers. The same holds for a consumer of any durable queue
// that sets x-stream-offset.

const (
	argStreamOffset    = "x-stream-offset" // also the header that gives a delivery's offset
	argStreamFilter    = "x-stream-filter"
	argMatchUnfiltered = "x-stream-match-unfiltered"
)

// replayOptions converts validated consumer arguments.
func replayOptions(args wire.Table) *kernel.Replay {
	var r kernel.Replay
	if v, ok := args.Get(argStreamOffset); ok {
		r.From, _ = streamOffset(v)
	}
	if v, ok := args.Get(argStreamFilter); ok {
		r.Filter, _ = streamFilter(v)
	}
	v, _ := args.Get(argMatchUnfiltered)
	r.Unfiltered = v == true
	return &r
}

// streamOffset parses the argument x-stream-offset with queuesettings.ParsePosition. As in RabbitMQ, a negative offset
// means the start of the log.
func streamOffset(v any) (p kernel.Position, problem string) {
	if n, ok := fieldtable.Argument(v).(int64); ok && n < 0 {
		return kernel.Position{Kind: kernel.AtStart}, ""
	}
	return queuesettings.ParsePosition(v)
}

// streamFilter parses a string or an array of strings.
func streamFilter(v any) (values []string, problem string) {
	list, ok := v.(wire.Array)
	if !ok {
		list = wire.Array{v}
	}
	for _, element := range list {
		s, ok := element.(string)
		if !ok {
			return nil, queuesettings.UnacceptableType(element)
		}
		values = append(values, s)
	}
	return values, ""
}

// checkReplay rejects the consume options that RabbitMQ does not allow on streams, and a
// filter on a consumer that competes for messages.
func (ch *channel) checkReplay(c *consumer, replay *kernel.Replay, queue string) error {
	switch kind := c.handle.Type(); {
	case !c.replay && len(replay.Filter) > 0:
		return ch.c.kernelException(queuesettings.NotOfType(argStreamFilter, queue, ch.c.vhost, kind))
	case kind != kernel.Stream:
	case c.noAck:
		return ch.notOnStream("automatic acknowledgement", queue)
	case c.prefetch == 0:
		return exceptionf(wire.PreconditionFailed, "consumer prefetch count is not set for stream queue '%s' in vhost '%s'",
			queue, ch.c.vhost)
	}
	return nil
}

func (ch *channel) notOnStream(what, queue string) error {
	return exceptionf(wire.NotImplemented, "%s not supported by stream queues queue '%s' in vhost '%s'", what, queue, ch.c.vhost)
}
