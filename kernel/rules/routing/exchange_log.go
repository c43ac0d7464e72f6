package routing

import "github.com/trivium-mq/trivium/kernel"

// ExchangeLog names the topic that keeps the messages that reach an exchange. It is the routing table's immutable copy
// of a catalog.ExchangeLog.
type ExchangeLog struct {
	Tenant, Exchange, Topic string
	Owner                   kernel.Owner
}

// ReachedLog is the log of an exchange that a message has reached.
type ReachedLog struct {
	*ExchangeLog
	sender Sender // with which the message reached the exchange
	keyed  bool   // topic permissions apply at the exchange
}

// Reader holds a user's right to read messages. *access.Rights implements it.
type Reader interface {
	MayReceiveKey(exchange, key string) bool
	MayReceive(topic string) bool
}

// SetLog sets the log of an exchange, or removes it if l is nil.
func (t *Table) SetLog(exchange string, l *ExchangeLog) *Table {
	old, ok := t.exchanges.Get(exchange)
	if !ok {
		return t
	}
	e := *old
	e.log = l
	c := *t
	c.exchanges = c.exchanges.Put(exchange, &e)
	return &c
}

// addLog records the log of an exchange that msg has reached. Like a binding with the key "#", the
// log of kernel.ExchangeTopic does not get the broker's own messages.
func (m *Match) addLog(e *exchange, msg *Message) {
	if e.log != nil && (!msg.System || e.Name != kernel.ExchangeTopic) {
		m.Logs = append(m.Logs, ReachedLog{e.log, msg.Sender, e.kind == kernel.Topics})
	}
}

// Readable reports whether r may receive msg from the exchange. msg
// must be the message that was routed.
func (l ReachedLog) Readable(msg *Message, r Reader) bool {
	if !l.keyed {
		return true
	}
	if l.Exchange == kernel.ExchangeTopic && msg.name != "" {
		return r.MayReceive(msg.name)
	}
	for i := range msg.keys() {
		if r.MayReceiveKey(l.Exchange, msg.key(i)) {
			return true
		}
	}
	return false
}

// AddLogSubscribers adds to m the MQTT subscriptions to the name of a log's topic, as a binding to
// that topic would.
func (t *Table) AddLogSubscribers(m *Match, l ReachedLog, topic *Topic, msg *Message) {
	if !topic.Isolated && !msg.forgesSystemKey() {
		t.subscribersOf(m, topic, msg, l.sender)
	}
}
