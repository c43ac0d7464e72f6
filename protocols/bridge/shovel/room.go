package shovel

import (
	"cmp"
	"context"
	"errors"
	"math"
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/rules/metacache"
	"github.com/trivium-mq/trivium/kernel/rules/routing"
	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/protocols/bridge/shovel/shovelpb"
)

// boundedQueue is a queue of this cluster at whose length limits a shovel waits.
type boundedQueue struct {
	topic    *kernel.Topic
	group    *catalog.ShareGroup
	maxBytes int64 // negative if there is no such limit
}

// bounded returns a queue if it has limits at which it refuses messages or, with waitForRoom, drops
// its oldest ones. g may be nil.
func bounded(view *metacache.View, topic *kernel.Topic, g *catalog.ShareGroup, waitForRoom bool) (boundedQueue, bool) {
	if g == nil {
		return boundedQueue{}, false
	}
	limits := view.Limits(topic, g)
	if limits == nil || (limits.MaxLength < 0 && limits.MaxBytes < 0) || (limits.Overflow == kernel.DropHead && !waitForRoom) {
		return boundedQueue{}, false
	}
	return boundedQueue{topic, g, limits.MaxBytes}, true
}

// boundedBehind returns the bounded queues to which an exchange routes every message with a key.
func boundedBehind(view *metacache.View, c *topology.Client, exchange, key string, waitForRoom bool) []boundedQueue {
	var m routing.Match
	c.Tenant().Table().Route(&m, exchange, &routing.Message{Key: key})
	if m.Dynamic {
		return nil
	}
	return boundedOf(view, m.Topics, waitForRoom)
}

// boundedOf returns the bounded queues of topics.
func boundedOf(view *metacache.View, topics []*routing.Topic, waitForRoom bool) (list []boundedQueue) {
	for _, t := range topics {
		view.State().ShareGroupsOf(t.ID, func(g *catalog.ShareGroup) {
			if q, ok := bounded(view, t.Topic, g, waitForRoom); ok && t.Kind == kernel.Plain {
				list = append(list, q)
			}
		})
	}
	return list
}

// reachable routes a message firstDraws more times to notice a random choice. If there is one, it routes the message
// allDraws times to find the possible topics.
const (
	firstDraws = 16
	allDraws   = 256
)

// reachable returns the topics that a message reaches through an exchange, or may reach if that chooses at random.
func reachable(table *routing.Table, exchange string, msg *routing.Message) []*routing.Topic {
	var m routing.Match
	table.Route(&m, exchange, msg)
	topics := slices.Clone(m.Topics)

	for draws := uint64(firstDraws); m.Dynamic && msg.Draw < draws; {
		msg.Draw++
		table.Route(&m, exchange, msg)
		for _, t := range m.Topics {
			if !slices.Contains(topics, t) {
				topics = append(topics, t)
				draws = allDraws
			}
		}
	}
	return topics
}

// RefuseTooLarge checks the messages that a queue behind an exchange has rejected as full. A message that would not fit
// even into the empty queue gets a refusal, because waiting cannot help it. c is the client that published the
// messages.
func RefuseTooLarge(view *metacache.View, c *topology.Client, batch []*Message) {
	for _, m := range batch {
		if !errors.Is(m.Err, kernel.ErrQueueFull) {
			continue
		}
		for _, q := range boundedBehind(view, c, m.Exchange, cmp.Or(m.ExactTopic, m.Key), false) {
			if err := q.checkSize(int64(len(m.View.Value))); err != nil {
				m.Err = Refusal(err)
			}
		}
	}
}

// checkSize returns CodeTooLarge if a payload does not fit even into the empty queue.
func (q boundedQueue) checkSize(size int64) error {
	if q.maxBytes >= 0 && size > q.maxBytes {
		return kernel.Errorf(kernel.CodeTooLarge, topology.KindQueue, q.topic.Name,
			"the message is larger than the queue's x-max-length-bytes")
	}
	return nil
}

// errFull returns why a shovel waits. isHalved is that of shovelpb.RoomResponse.
func (q boundedQueue) errFull(isHalved bool) error {
	detail := "it is at its length limit; the shovel waits for room"
	if isHalved {
		detail = "half of its length limit is left to its publishers while it has consumers; the shovel waits for room"
	}
	return &kernel.Error{
		Code:   kernel.CodeLimit,
		Cause:  kernel.CauseNoRoom,
		Object: topology.KindQueue,
		Name:   q.topic.Name,
		Detail: detail,
	}
}

// roomIn asks the leader of a queue how much more it takes. want may be nil.
func (s *Service) roomIn(ctx context.Context, q boundedQueue, want *shovelpb.Reservation) (*shovelpb.RoomResponse, error) {
	req := &shovelpb.RoomRequest{Topic: q.topic.ID[:], Group: []byte(q.group.Address.Group), Reservation: want}
	return s.at(q.topic.Location).Room(ctx, req)
}

// room returns how many messages like sample a target in this cluster can take now. sample may be nil. If the result is
// 0, the error says why.
func (s *Service) room(ctx context.Context, spec *Spec, sample *shovelpb.Sample) (int64, error) {
	queues, certain, err := s.boundedTargets(ctx, spec, sample)
	if err != nil {
		return 0, err
	}

	n := int64(math.MaxInt64)
	for _, q := range queues {
		room, err := s.roomIn(ctx, q, nil)
		if err != nil {
			return 0, err
		}

		n = min(n, room.Messages)
		switch size := sample.GetSize(); {
		case q.maxBytes < 0:
		case size == 0 || size > q.maxBytes:
			n = min(n, room.Bytes, 1) // the first message tells the size
		default:
			n = min(n, room.Bytes/size)
		}
		if n == 0 && certain {
			return 0, q.errFull(false)
		}
	}

	return max(n, 1), nil
}

// boundedTargets returns the bounded queues that a shovel's next message goes to. If the queues depend on the message,
// it returns those of sample, the last message that had to wait, and certain is false unless that message is still
// waiting. It fails if the target is missing or not permitted.
func (s *Service) boundedTargets(
	ctx context.Context,
	spec *Spec,
	sample *shovelpb.Sample,
) (queues []boundedQueue, certain bool, err error) {
	if err := s.authorize(spec); err != nil {
		return nil, false, err
	}

	e := &spec.Target
	c, err := s.client(spec, e.Tenant)
	if err != nil || e.Protocol == MQTT {
		return nil, false, err
	}
	if err := s.declareTarget(ctx, c, e, nil); err != nil {
		return nil, false, err
	}

	if e.Queue != "" || e.Protocol == Kafka {
		topic, g := findQueue(s.cfg.View.State(), e.Tenant, e.Queue+e.Topic)
		if q, ok := bounded(s.cfg.View, topic, g, spec.WaitForRoom); ok {
			queues = append(queues, q)
		}
		return queues, true, nil
	}

	if e.Exchange != nil {
		x, _, ok := c.Tenant().Table().Exchange(*e.Exchange)
		if !ok && *e.Exchange != kernel.ExchangeDefault {
			return nil, false, topology.NoExchange(e.Tenant, *e.Exchange)
		}
		if e.Key != nil || x.Type == kernel.Fanout {
			return boundedBehind(s.cfg.View, c, *e.Exchange, orElse(e.Key, ""), spec.WaitForRoom), true, nil
		}
	}

	if !sample.GetRefused() {
		return nil, false, nil
	}
	return boundedBehind(s.cfg.View, c, orElse(e.Exchange, string(sample.Exchange)),
		orElse(e.Key, string(sample.Key)), spec.WaitForRoom), sample.Waiting, nil
}
