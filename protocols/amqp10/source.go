package amqp10

import (
	"math"
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/fieldtable"
	"github.com/trivium-mq/trivium/protocols/amqp10/wire"
)

const (
	// volatileQueue is the capability with which a dynamic source asks for direct reply-to.
	volatileQueue = "rabbitmq:volatile-queue"
	// priorityProperty is the link property with a consumer's priority.
	priorityProperty = "rabbitmq:priority"
)

// source is what a consumer reads.
type source struct {
	topic   string
	quorum  bool // deliveries carry their count of failures
	replays bool // the consumer reads the log, and deliveries carry their offset
	filter  propertyFilter
}

func (s *session) attachConsumer(a *wire.Attach, charge int64) error {
	l := &consumer{presettled: a.SenderMode == wire.SenderSettled, maxMessage: a.MaxMessage}
	l.s = s
	terminus, err := l.open(a)
	if err != nil {
		l.release()
		return err
	}

	s.addLink(l, a, charge)
	s.answerAttach(a, terminus, a.Target.Encoded)

	out := s.c.out
	out.Lock()
	defer out.UnlockAndWake(len(out.Buf))
	l.attached = true
	if l.endedBy != nil {
		l.abort(asError(l.endedBy))
	} else if l.member != nil {
		l.window.Start(out, l)
	}
	return nil
}

// open connects the consumer to its source, and returns the source for the answer.
func (l *consumer) open(a *wire.Attach) (wire.Value, error) {
	c, t := l.s.c, &a.Source
	replay, filter, err := parseFilters(t.Filter)
	if err != nil {
		return nil, err
	}
	l.source.filter = filter
	filters := t.Filter.Map()
	isReplyAddress := t.Dynamic && slices.Contains(t.Capabilities, volatileQueue)

	switch {
	case t.Kind != wire.KindSource || (!t.Dynamic && !t.HasAddress):
		return nil, errorf(condInvalidField, "the source has no address")
	case filters.More() && (t.Dynamic || t.Address == managementAddress):
		return nil, errNeedsLog
	case t.Address == managementAddress:
		l.management, l.presettled = true, true
		a.SenderMode = wire.SenderSettled
		return t.Encoded, nil
	case isReplyAddress && !l.presettled:
		return nil, errorf(condInvalidField, "direct reply-to needs the sender settle mode settled")
	case isReplyAddress:
		l.replies = c.client.ListenForReplies(l) // Reply does nothing before the attach is answered
		l.source.topic = l.replies.Name()
		return dynamicTerminus(t, l.replies.Name()), nil
	}

	queue, err := l.findQueue(t)
	if err != nil {
		return nil, err
	}
	if err := l.join(queue, a, replay); err != nil {
		return nil, err
	}
	if t.Dynamic {
		return dynamicTerminus(t, queue), nil
	}
	return t.Encoded, nil
}

// findQueue returns the queue behind a source. A dynamic source, and an exchange in an address of version
// 1, get a queue that ends with the link.
func (l *consumer) findQueue(t *wire.Terminus) (name string, err error) {
	c := l.s.c
	if t.Dynamic {
		l.temporary, err = c.declareTemporary()
		return l.temporary, err
	}

	from, err := parseAddress(t.Address)
	switch {
	case err != nil:
		return "", err
	case from.isQueue:
		return from.Key, c.declareIfMissing(from, t)
	case from.Exchange == kernel.ExchangeDefault:
		return "", errorf(condInvalidField, "the address %q names no queue", t.Address)
	}

	l.temporary, err = c.declareTemporary()
	if err != nil {
		return "", err
	}
	return l.temporary, c.client.Bind(c.ctx, kernel.Binding{Exchange: from.Exchange, Key: from.Key, Queue: l.temporary})
}

var errNeedsLog = errorf(condNotImplemented, "filters and the distribution mode copy need a stream, or the filter %s", filterOffset)

// join adds the consumer to the share group of a queue.
func (l *consumer) join(queue string, a *wire.Attach, replay *kernel.Replay) error {
	c := l.s.c
	addr, err := c.client.Address(queue)
	if err != nil {
		return err
	}

	// A consumer that competes would take the messages that it does not want, or only wants to look at. It
	// is refused before it joins, because its leaving would delete an auto-delete queue.
	filters := a.Source.Filter.Map()
	needsLog := filters.More() || a.Source.Distribution == "copy"
	if needsLog && !replay.Applies(kernel.Classic) {
		info, err := c.client.Queue(queue)
		if err != nil {
			return err
		}
		if info.Type != kernel.Stream {
			return errNeedsLog
		}
	}

	opt := kernel.ConsumerOptions{Tag: a.Name, Channel: int(l.s.channel), Replay: replay}
	if kernel.IsShare(queue) {
		_, opt.Create, _ = kernel.ParseShare("", queue) // Address has checked it
	}
	priority, _ := a.Properties.Get(priorityProperty).Decode()
	if n, ok := fieldtable.Argument(toField(priority)).(int64); ok {
		opt.Priority = int(min(max(n, math.MinInt32), math.MaxInt32))
	}

	l.member, err = c.client.Join(c.ctx, addr, opt, l)
	if err != nil {
		return err
	}
	kind := l.member.Type()
	l.source.topic, l.source.quorum, l.source.replays = addr.Topic, kind == kernel.Quorum, replay.Applies(kind)

	if needsLog && !l.source.replays { // the stream was replaced meanwhile
		return errNeedsLog
	}
	return nil
}
