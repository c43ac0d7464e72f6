package stomp

import (
	"cmp"
	"strconv"
	"strings"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/rules/fieldtable"
	"github.com/trivium-mq/trivium/kernel/rules/queuesettings"
	"github.com/trivium-mq/trivium/protocols/flow"
	"github.com/trivium-mq/trivium/protocols/stomp/wire"
)

// A subscription's tag identifies it within its connection, and is its consumer tag in listings. As in RabbitMQ, the tag
// is a prefix and the ID. In STOMP 1.0 the ID is optional, and the tag is then another prefix and the destination.
const (
	idTag          = "T_"
	destinationTag = "Q_"
	maxTag         = 1024 // bytes
)

func tagOf(f *wire.Frame) (string, error) {
	id, hasID := f.Lookup("id")
	switch {
	case len(id) > maxTag:
		return "", badRequest("Invalid id", "The id is longer than %d bytes.\n", maxTag)
	case strings.HasPrefix(id, tempQueuePrefix):
		return "", badRequest("Invalid id", "The id of %s must not begin with %s.\n", f.Command, tempQueuePrefix)
	case hasID:
		return idTag + id, nil
	case f.Has("destination"):
		return destinationTag + f.Get("destination"), nil
	}
	return "", badRequest("Missing destination or id", "%s needs the header id or destination.\n", f.Command)
}

func (c *conn) onSubscribe(f *wire.Frame) error {
	from, err := parseDestination(f)
	if err != nil {
		return err
	}
	opt, mode, err := consumerOptions(f)
	if err != nil {
		return err
	}

	earlier := c.subscriptions[opt.Tag]
	switch {
	case earlier != nil && !earlier.isStopped():
		return violation("Duplicated subscription identifier", "A subscription identified by '%s' already exists.", opt.Tag)
	case from.prefix == topicPrefix && isDurable(f) && f.Get("id") == "":
		return badRequest("Missing Header", "Header 'id' is required for durable subscriptions")
	}

	s := &subscription{mode: mode, ownsQueue: from.isExchange()}
	if s.queue, err = c.prepareQueue(f, from); err != nil {
		return err
	}
	if err := c.join(s, opt); err != nil {
		return err
	}
	if len(opt.Replay.Filter) > 0 && !s.replays { // the filter would be ignored
		return queuesettings.NotOfType("x-stream-filter", s.queue, c.Who.Tenant, s.consumer.Type())
	}

	c.sendReceipt(f) // before any message: there is no credit yet
	s.start()
	return nil
}

// consumerOptions converts the headers of a SUBSCRIBE frame.
func consumerOptions(f *wire.Frame) (opt kernel.ConsumerOptions, mode ackMode, err error) {
	mode = ackMode(cmp.Or(f.Get("ack"), string(ackAuto)))
	if mode != ackAuto && mode != ackCumulative && mode != ackIndividual {
		return opt, mode, badRequest("Invalid header", "ack must be auto, client or client-individual.\n")
	}

	// Like RabbitMQ, these ignore a value that is not a number. A number out of range becomes the nearest valid one.
	prefetch, _ := strconv.ParseUint(strings.TrimSpace(f.Get("prefetch-count")), 10, 16)
	priority, _ := strconv.ParseInt(strings.TrimSpace(f.Get("x-priority")), 10, 32)
	opt = kernel.ConsumerOptions{AutoSettle: mode == ackAuto, Prefetch: int(prefetch), Priority: int(priority)}

	if opt.Tag, err = tagOf(f); err != nil {
		return opt, mode, err
	}
	opt.Replay, err = replayOptions(f)
	return opt, mode, err
}

// replayOptions converts the headers for streams.
func replayOptions(f *wire.Frame) (*kernel.Replay, error) {
	replay := &kernel.Replay{Unfiltered: f.Bool("x-stream-match-unfiltered", false)}
	if filter := f.Get("x-stream-filter"); filter != "" {
		replay.Filter = strings.Split(strings.Clone(filter), ",")
	}
	text, ok := f.Lookup("x-stream-offset")
	if !ok {
		return replay, nil
	}

	var position any = text
	kind, digits, _ := strings.Cut(text, "=")
	switch n, err := strconv.ParseInt(digits, 10, 64); {
	case err == nil && kind == "offset":
		position = n
	case err == nil && kind == "timestamp":
		position = fieldtable.Timestamp(n)
	}

	var problem string
	replay.From, problem = queuesettings.ParsePosition(position)
	if problem != "" {
		return nil, badRequest("Invalid header", "x-stream-offset: %.300s\n", problem)
	}
	return replay, nil
}

// prepareQueue declares and binds the queue that a SUBSCRIBE frame needs, and returns its name.
func (c *conn) prepareQueue(f *wire.Frame, from destination) (queue string, err error) {
	declares := from.isExchange() || (from.prefix == queuePrefix && !kernel.IsShare(from.Key))
	if !declares {
		return from.Key, nil
	}

	q, err := queueSpec(f, from)
	if err != nil {
		return "", err
	}
	if from.prefix == exchangePrefix { // checked first, so that a missing exchange leaves no queue behind
		if _, err := c.Client.Exchange(from.Exchange); kernel.CodeOf(err) == kernel.CodeNotFound {
			return "", err
		}
	}

	queue, err = c.declare(q)
	if err != nil || !from.isExchange() {
		return queue, err
	}
	binding := kernel.Binding{Exchange: from.Exchange, Key: from.Key, Queue: queue}
	return queue, c.UntilAnswered(func() error { return c.Client.Bind(c.Context, binding) })
}

// declare declares a queue and returns its name, which the broker chooses if q has none.
func (c *conn) declare(q topology.QueueSpec) (name string, err error) {
	err = c.UntilAnswered(func() error {
		info, err := c.Client.DeclareQueue(c.Context, q)
		name = info.Name
		return err
	})
	return name, err
}

// tempQueue returns the private queue behind a reply-to with tempQueuePrefix. On first use it declares the queue and
// subscribes to it, with replyTo as the subscription's ID.
func (c *conn) tempQueue(replyTo string) (name string, err error) {
	if len(replyTo) > fieldtable.MaxName {
		return "", badRequest("Invalid header", "reply-to is longer than %d bytes.\n", fieldtable.MaxName)
	}
	tag := idTag + replyTo
	if s := c.subscriptions[tag]; s != nil && !s.isStopped() {
		return s.queue, nil
	}

	s := &subscription{mode: ackAuto}
	if s.queue, err = c.declare(topology.QueueSpec{Exclusive: true, AutoDelete: true}); err != nil {
		return "", err
	}
	if err := c.join(s, kernel.ConsumerOptions{AutoSettle: true, Tag: tag}); err != nil {
		return "", err
	}
	s.start()
	return s.queue, nil
}

// join adds s to the share group of its queue and to the connection. It replaces a stopped subscription with the same tag.
func (c *conn) join(s *subscription, opt kernel.ConsumerOptions) error {
	if stopped := c.subscriptions[opt.Tag]; stopped != nil {
		c.unsubscribe(stopped)
	}
	if kernel.IsShare(s.queue) {
		_, opt.Create, _ = kernel.ParseShare("", s.queue) // Address reports an error
	}

	s.conn = c
	s.tag = opt.Tag
	err := c.UntilAnswered(func() error {
		address, err := c.Client.Address(s.queue)
		if err != nil {
			return err
		}
		s.topic = address.Topic
		s.consumer, err = c.Client.Join(c.Context, address, opt, s)
		return err
	})
	if err != nil {
		return err
	}

	s.replays = opt.Replay.Applies(s.consumer.Type())
	if s.mode != ackAuto {
		s.prefetch = cmp.Or(opt.Prefetch, flow.DefaultPrefetch(s.consumer.Type(), &opt))
	}
	c.subscriptions[s.tag] = s
	return nil
}

func (c *conn) onUnsubscribe(f *wire.Frame) error {
	tag, err := tagOf(f)
	if err != nil {
		return err
	}
	s := c.subscriptions[tag]
	if s == nil {
		return badRequest("No subscription found", "This connection has no subscription %.100q.\n", tag[len(idTag):])
	}

	c.unsubscribe(s)
	if s.ownsQueue && isDurable(f) {
		err = c.UntilAnswered(func() error {
			_, err := c.Client.DeleteQueue(c.Context, s.queue, false, false)
			return err
		})
	}
	if err == nil {
		c.sendReceipt(f)
	}
	return err
}

// unsubscribe ends a subscription and requeues its unacknowledged messages. RabbitMQ keeps those until the connection
// ends, although it refuses their acks.
func (c *conn) unsubscribe(s *subscription) {
	delete(c.subscriptions, s.tag)
	s.unsubscribed = true
	s.stop()
	if s.taken == 0 {
		s.consumer.Leave()
		return
	}

	// A held commit keeps the consumer from leaving. Drain ends the role of a single active consumer, so it comes last.
	s.requeueOpen()
	s.consumer.Drain()
}

// unsubscribeAll is unsubscribe for all subscriptions, which leave together.
func (c *conn) unsubscribeAll() {
	for _, s := range c.subscriptions {
		s.stop()
	}

	var leaving []flow.Leaver
	for _, s := range c.subscriptions {
		if s.taken > 0 {
			c.unsubscribe(s)
			continue
		}
		s.unsubscribed = true
		leaving = append(leaving, s.leaver())
	}
	clear(c.subscriptions)
	flow.LeaveAll(leaving)
}
