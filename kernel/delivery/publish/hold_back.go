package publish

import (
	"cmp"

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
	if !ok { // it is created with the first delayed exchange, and is missing only after the deletion of the tenant
		return nil
	}

	now := kernel.Millis() + 1 // rounded up
	e := envelope.Envelope{
		Due:             now + m.Delay,
		Keys:            append([]string{msg.Key}, msg.More...),
		Publisher:       from.User,
		PublisherClient: from.ClientID,
	}
	for _, l := range m.Logs {
		e.Logged = append(e.Logged, l.Topic)
	}

	for i, exchange := range m.Delayed {
		x, _, _ := table.Exchange(exchange)
		e.Exchange = exchange
		e.Created = x.Created
		setSender(&e, m.DelayedSenders[i].(topology.Sender))
		held, level := e.Wrap(msg.Record, now)
		list = append(list, s.ToLevel(topic, level, held))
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
