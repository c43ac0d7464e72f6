package publish

import (
	"cmp"
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/datagroup"
	"github.com/trivium-mq/trivium/kernel/delivery/delay/envelope"
	"github.com/trivium-mq/trivium/kernel/rules/routing"
)

// holdBack returns an append for each delayed exchange that holds back a message. Their records
// alias that of msg.
func (s *Service) holdBack(table *routing.Table, m *routing.Match, msg *routing.Message, from Identity) (list []Append) {
	topic, ok := table.Topic(kernel.Delay, routing.DelayTopic)
	if !ok { // it is created with the first delayed exchange, and deleted only with the tenant
		return nil
	}

	now := kernel.Millis() + 1 // rounded up
	e := envelope.Envelope{
		Due:             now + m.Delay,
		Keys:            append([]string{msg.Key}, msg.More...),
		Publisher:       from.User,
		PublisherClient: from.ClientID,
	}
	level := e.Enter(now)
	for _, l := range m.Logs {
		e.Logged = append(e.Logged, l.Topic)
	}

	r := msg.Record
	headers := e.Strip(r.Headers, now, m.Delay)
	for i, exchange := range m.Delayed {
		if i > 0 {
			headers = slices.Clone(headers)
		}
		x, _, _ := table.Exchange(exchange)
		e.Exchange = exchange
		e.Created = x.Created
		setSender(&e, m.DelayedSenders[i].(topology.Sender))
		headers[0] = kernel.Header{Key: envelope.Header, Value: e.Encode()}
		list = append(list, s.ToLevel(topic, level, &kernel.Record{
			Key:       r.Key,
			Value:     r.Value,
			Timestamp: r.Timestamp,
			Headers:   headers,
		}))
	}
	return list
}

func setSender(e *envelope.Envelope, from topology.Sender) {
	e.Owner, e.Client = cmp.Or(from.Rights, from.Limits).Owner()
	if from.DeadLetter {
		e.Owner = from.Declarer
	}
	e.DeadLetter = from.DeadLetter
	e.Authors = from.Authors
}

// ToLevel returns the append of a waiting message to a level of a tenant's delay topic.
func (s *Service) ToLevel(topic *routing.Topic, level int, r *kernel.Record) Append {
	cached, ok := s.delayTargets.Load(topic.ID)
	if !ok {
		levels := make([]target, topic.Partitions)
		for i := range levels {
			levels[i] = s.newTarget(topic.Location, topic.Created, datagroup.Partition{Topic: topic.ID, Index: int32(i)})
		}
		cached, _ = s.delayTargets.LoadOrStore(topic.ID, levels)
	}
	return Append{target: new(cached.([]target)[level]), record: r} // copied, because target.isBounded writes to it
}
