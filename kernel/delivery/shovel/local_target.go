package shovel

import (
	"context"
	"errors"
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/delivery/publish"
	"github.com/trivium-mq/trivium/kernel/delivery/quota"
	"github.com/trivium-mq/trivium/kernel/delivery/shovel/shovelpb"
	"github.com/trivium-mq/trivium/kernel/rules/fieldtable"
	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/storage/record"
)

// localTarget publishes in this cluster, with the permissions of the shovel's user.
type localTarget struct {
	s         *Service
	spec      *Spec
	client    *topology.Client
	publisher *publish.Publisher
	confirms  *confirms
	throttle  quota.Throttle

	room map[kernel.TopicID]*shovelpb.RoomResponse // what the current batch may still add

	// These are reused for each message.
	record  kernel.Record
	builder record.Builder
}

func (s *Service) openLocalTarget(ctx context.Context, spec *Spec) (*localTarget, error) {
	c, err := s.client(spec, spec.Target.Tenant)
	if err != nil {
		return nil, err
	}
	t := &localTarget{s: s, spec: spec, client: c, room: map[kernel.TopicID]*shovelpb.RoomResponse{}}
	if err := t.declare(ctx, nil); err != nil {
		return nil, err
	}
	t.confirms = newConfirms(t.classify, spec.IsMove())
	t.publisher = s.cfg.Publish.NewShovelPublisher(c, ctx.Done(), t.confirms, true)
	switch {
	case spec.Source.Remote() || spec.Source.Tenant != spec.Target.Tenant:
		t.throttle = s.cfg.Quotas.Throttle(c) // the messages are new to the tenant
	case spec.Consumes():
		t.publisher.Essential() // the tenant's backlog may drain only through this shovel
	}
	return t, nil
}

// declare creates a missing queue. It creates a missing topic once a message, which may be nil,
// tells the number of partitions.
func (t *localTarget) declare(ctx context.Context, m *Message) error {
	e := &t.spec.Target
	if e.Queue != "" {
		if _, _, err := t.s.queueFor(t.client, e.Queue); kernel.CodeOf(err) != kernel.CodeNotFound {
			return err
		}
		return t.s.declareQueue(ctx, t.client, e)
	}
	if _, ok := t.client.Topic(e.Topic); ok || e.Protocol != Kafka || m == nil {
		return nil
	}
	if e.Predeclared {
		return topology.NoTopic(e.Topic)
	}
	_, err := t.client.CreateTopic(ctx, topology.TopicSpec{Name: e.Topic, Partitions: max(m.Partitions, 1), Retention: kernel.RetainWeek})
	return err
}

// Send implements Target.
func (t *localTarget) Send(ctx context.Context, batch []*Message) error {
	if err := t.client.CheckAccess(); err != nil {
		return err
	}
	if err := t.declare(ctx, batch[0]); err != nil {
		return err
	}
	clear(t.room)
	return t.confirms.send(ctx, batch, func(m *Message, token uint64) error {
		if !t.throttle.Wait(ctx.Done(), quota.Publish{Messages: 1, Bytes: m.View.Size}) {
			return ctx.Err()
		}
		switch e := &t.spec.Target; {
		case e.Protocol == MQTT:
			return t.toMQTT(m, token)
		case e.Protocol == Kafka || e.Queue != "" || t.spec.Redrive:
			return t.toQueue(ctx, m, token)
		}
		return t.toExchange(m, token)
	})
}

// Close implements Target.
func (t *localTarget) Close() { t.publisher.Close() }

var errNoSubscribers = Refusal(errors.New("no subscription matches the topic"))

// classify marks the errors that are the fault of one message.
func (t *localTarget) classify(err error) error {
	switch code := kernel.CodeOf(err); {
	case err == error(errUnmatched) && t.spec.Target.Protocol == MQTT && !t.spec.Consumes():
		return nil
	case code == kernel.CodeTooLarge, code == kernel.CodeInvalidName, code == kernel.CodeInvalid, code == kernel.CodeNotFound,
		code == kernel.CodeAccessRefused, code == kernel.CodePrecondition:
		return Refusal(err)
	}
	return err
}

func (t *localTarget) toExchange(m *Message, token uint64) error {
	copyRecord(&t.record, m.View)
	setAddress(&t.record, m.Exchange, m.Key, m.address().ownKey)
	opt := kernel.PublishOptions{Mandatory: true}
	if table, ok := reserved(m.View, kernel.HeaderTable); ok {
		opt.Fields = fieldtable.FieldsOf(table)
	}
	matched, err := t.publisher.ToExchange(m.Exchange, m.Key, &t.record, opt, token)
	if err == nil && matched == 0 {
		return ErrUnroutable
	}
	return err
}

func (t *localTarget) toMQTT(m *Message, token uint64) error {
	r := &t.record
	copyRecord(r, m.View)
	removeHeaders(r, kernel.HeaderExchange, kernel.HeaderOrigin)
	if !slices.ContainsFunc(r.Headers, func(h kernel.Header) bool { return h.Key == kernel.HeaderQoS }) {
		addHeader(r, kernel.HeaderQoS, headerDigits[1])
	}
	setKey(r, m.Key, m.address().ownKey)
	_, retain := reserved(m.View, kernel.HeaderRetain)
	// A copy that nobody wants is as good as delivered, but a message from a queue would be lost.
	if t.spec.Consumes() && !retain && !t.publisher.HasSubscribers(m.Key) {
		return errNoSubscribers
	}
	_, err := t.publisher.Send(m.Key, r, publish.Options{Retain: retain}, token)
	return err
}

// toQueue stores a message in the queue or topic m.Key.
func (t *localTarget) toQueue(ctx context.Context, m *Message, token uint64) error {
	if err := t.client.AllowReply(m.Key); err != nil { // first, so that a refusal reveals nothing
		return err
	}
	topic, g, err := t.s.queueFor(t.client, m.Key)
	if err != nil {
		return err
	}
	if err := t.reserve(ctx, topic, g, int64(len(m.View.Value))); err != nil {
		return err
	}
	isTopic := t.spec.Target.Protocol == Kafka
	switch {
	case isTopic && !m.View.IsBrokerEncoded():
		t.builder.Reset()
		t.builder.Append(new(m.View.Record()))
		return t.publisher.ToPartition(topic, m.PartitionIn(topic.Partitions), t.builder.Bytes(), token)
	case !isTopic && !t.spec.KeepAddress && !kernel.IsShare(m.Key):
		return t.toExchange(m, token)
	}
	copyRecord(&t.record, m.View)
	if t.spec.Redrive {
		t.restoreAddress(m)
	}
	return t.publisher.ToQueue(topic.Name, &t.record, token)
}

// restoreAddress gives t.record the exchange and routing key that it had before it last died.
func (t *localTarget) restoreAddress(m *Message) {
	if d, ok := t.s.lastDeath(m.View); ok && len(d.RoutingKeys) > 0 && max(len(d.Exchange), len(d.RoutingKeys[0])) <= kernel.MaxName {
		setAddress(&t.record, d.Exchange, d.RoutingKeys[0], m.address().ownKey)
	}
}

// reserve takes room for a message within a queue's length limits. A queue would otherwise drop its
// oldest messages, or dead-letter each attempt. g may be nil.
func (t *localTarget) reserve(ctx context.Context, topic *kernel.Topic, g *catalog.ShareGroup, size int64) error {
	if g == nil {
		return nil
	}
	limits := t.s.cfg.View.Limits(topic, g)
	if limits == nil || limits.MaxLength < 0 && limits.MaxBytes < 0 || limits.Overflow == kernel.DropHead && !t.spec.WaitForRoom {
		return nil
	}
	if limits.MaxBytes >= 0 && size > limits.MaxBytes {
		return kernel.Errorf(kernel.CodeTooLarge, topology.KindQueue, topic.Name, "the message is larger than the queue's x-max-length-bytes")
	}
	room := t.room[topic.ID]
	if room == nil {
		var err error
		req := &shovelpb.RoomRequest{Topic: topic.ID[:], Group: []byte(g.Address.Group)}
		if room, err = t.s.at(topic.Location).Room(ctx, req); err != nil {
			return err
		}
		t.room[topic.ID] = room
	}
	if room.Messages < 1 || room.Bytes < size {
		return kernel.Errorf(kernel.CodeLimit, topology.KindQueue, topic.Name, "it is at its length limit; the shovel waits for room")
	}
	room.Messages--
	room.Bytes -= size
	return nil
}
