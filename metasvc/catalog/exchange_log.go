package catalog

import (
	"github.com/trivium-mq/trivium/kernel"
	pb "github.com/trivium-mq/trivium/metasvc/catalogpb"
)

// ExchangeLog makes a plain topic keep the messages that reach an exchange. An exchange has at
// most one. It is dropped with the exchange and with the topic.
type ExchangeLog struct {
	Tenant, Exchange, Topic string
	// Owner's permissions apply to each message.
	Owner kernel.Owner
}

// PutExchangeLog sets or replaces the log of an exchange. It fails with CodeNotFound if the
// exchange or the topic is missing.
type PutExchangeLog struct{ Log ExchangeLog }

// DropExchangeLog ends the log of an exchange and keeps its topic. A missing log is not an error.
type DropExchangeLog struct{ Tenant, Exchange string }

func (op PutExchangeLog) apply(s *State, res *Result) error {
	l := op.Log
	if !s.hasExchange(l.Tenant, l.Exchange) {
		return kernel.Errorf(kernel.CodeNotFound, "exchange", l.Exchange, "not found")
	}
	if _, ok := s.Topic(l.Tenant, kernel.Plain, l.Topic); !ok {
		return kernel.Errorf(kernel.CodeNotFound, "topic", l.Topic, "not found")
	}
	if old, ok := s.ExchangeLog(l.Tenant, l.Exchange); ok {
		s.logsByTopic = s.logsByTopic.Delete(old.topicKey())
	}
	s.logs = s.logs.Put(join(l.Tenant, l.Exchange), &l)
	s.logsByTopic = s.logsByTopic.Put(l.topicKey(), &l)
	return res.changed(op)
}

func (op DropExchangeLog) apply(s *State, res *Result) error {
	if l, ok := s.ExchangeLog(op.Tenant, op.Exchange); ok {
		s.logsByTopic = s.logsByTopic.Delete(l.topicKey())
	}
	return remove(&s.logs, join(op.Tenant, op.Exchange), op, res)
}

func (l *ExchangeLog) topicKey() string { return join(l.Tenant, l.Topic, l.Exchange) }

// ExchangeLog returns the log of an exchange.
func (s *State) ExchangeLog(tenant, exchange string) (*ExchangeLog, bool) {
	return s.logs.Get(join(tenant, exchange))
}

// ExchangeLogs calls fn for every exchange log, by tenant and exchange.
func (s *State) ExchangeLogs(fn func(*ExchangeLog)) { s.logs.Each(fn) }

// ExchangeLogsTo calls fn for the exchange logs that write to a topic, by exchange.
func (s *State) ExchangeLogsTo(tenant, topic string, fn func(*ExchangeLog)) {
	each(s.logsByTopic, join(tenant, topic, ""), fn)
}

func encodeExchangeLog(l *ExchangeLog) *pb.ExchangeLog {
	return &pb.ExchangeLog{
		Tenant:   []byte(l.Tenant),
		Exchange: []byte(l.Exchange),
		Topic:    []byte(l.Topic),
		Owner:    []byte(l.Owner.Encode()),
	}
}

func decodeExchangeLog(m *pb.ExchangeLog) ExchangeLog {
	return ExchangeLog{
		Tenant:   string(m.Tenant),
		Exchange: string(m.Exchange),
		Topic:    string(m.Topic),
		Owner:    decodeOwner(m.Owner),
	}
}
