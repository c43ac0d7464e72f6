package mqtt

import (
	"fmt"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/protocolstate/mqtt/session"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire"
)

// subscriber connects one subscription to its connection. It implements kernel.Receiver
// for shared subscriptions and kernel.TransientSubscriber for transient ones; the others receive
// through the inbox. sender.mu guards number and the fields after it.
type subscriber struct {
	conn       *conn
	filter     string
	topic      string // topic name for records that have no address of their own
	qos        byte   // granted
	noLocal    bool
	asRetained bool
	identifier uint32

	number      int32    // of a subscription in the inbox, otherwise 0
	consumer    consumer // its own or the inbox's; nil for a transient subscription
	credit      int      // granted to its own consumer, not delivered
	needsCredit bool     // queued for credit in the window
	isHolder    bool     // listed in window.holders
	gone        bool     // unsubscribed, replaced or ended
	replaced    bool     // gone, but messages already assigned to it are still sent (3.8.4-3)
	// reserved is the memory reserved for the next Deliver. throttled means that a
	// reservation failed; no credit is granted until memory is available.
	reserved  int
	throttled bool
	// superseded holds the topics with a retained publish since the subscription began, while
	// awaitsRetained says that the initial retained messages are not sent yet.
	awaitsRetained bool
	superseded     map[string]struct{}
	readCheck      topology.ReadCheck
}

func newSubscriber(c *conn, sub kernel.Subscription) *subscriber {
	f := &subscriber{
		conn: c, filter: sub.Filter, topic: sub.Filter, qos: sub.QoS, identifier: sub.Identifier,
		noLocal:    sub.Options&wire.OptionNoLocal != 0,
		asRetained: sub.Options&wire.OptionRetainAsPublished != 0,
	}
	if kernel.IsShare(sub.Filter) {
		if addr, _, err := kernel.ParseShare("", sub.Filter); err == nil {
			f.topic = addr.Topic
		}
	}
	return f
}

// withoutConsumer returns a stand-in for f in the window, for deliveries that need no
// settlement.
func (f *subscriber) withoutConsumer() *subscriber {
	return &subscriber{conn: f.conn, filter: f.filter, topic: f.topic, qos: f.qos, noLocal: f.noLocal, identifier: f.identifier}
}

func (f *subscriber) inInbox() bool { return f.number > 0 }

// is reports whether other is f.
func (f *subscriber) is(other *subscriber) bool { return f == other }

// usesWindow reports whether the subscriber has its own consumer, which takes credit from the
// in-flight window.
func (f *subscriber) usesWindow() bool { return f.consumer != nil && f.qos > 0 && !f.inInbox() }

// settles reports whether the connection must settle the subscriber's deliveries. The consumer of
// a shared subscription with QoS 0 does that itself.
func (f *subscriber) settles() bool { return f.inInbox() || f.usesWindow() }

// ended reports whether the subscriber's unsent messages must be dropped.
func (f *subscriber) ended() bool { return f.gone && !f.replaced }

// Deliver implements kernel.Receiver.
func (f *subscriber) Deliver(batch []kernel.Delivery) {
	now := kernel.Millis()
	s := &f.conn.out
	s.mu.Lock()
	s.memory.reserved -= f.reserved // the batch replaces the reservation
	f.reserved = 0
	for i := 0; i < len(batch) && !s.closed && !f.ended(); i++ { // a consumer that closes releases its records
		s.win.delivered(f, batch[i].Record.Size)
		s.deliver(f, &batch[i], now)
	}
	if f.consumer != nil && !s.closed {
		for _, r := range s.win.recall(f, s.total.Over() && s.backlog() >= s.capped(lowMark)) {
			r.to.Credit(r.n)
		}
	}
	s.unlock()
}

// Ended implements kernel.Receiver.
func (f *subscriber) Ended(reason error) {
	f.conn.endSubscription("subscription "+f.filter+" ended", reason)
}

// endSubscription closes the connection, because an MQTT server cannot cancel a single
// subscription.
func (c *conn) endSubscription(what string, reason error) {
	code := wire.AdministrativeAction
	switch kernel.CodeOf(reason) {
	case kernel.CodeAccessRefused:
		code = wire.NotAuthorized
	case kernel.CodeFenced:
		code = wire.SessionTakenOver
	}
	c.end(code, what+": "+reasonString(reason), reason)
}

// Offer implements kernel.TransientSubscriber.
func (f *subscriber) Offer(m *kernel.TransientMessage, _ uint64) bool {
	if f.noLocal && m.Origin == f.conn.client.ID() {
		return true
	}
	s := &f.conn.out
	s.mu.Lock()
	defer s.unlock()
	if s.closed || s.overflowed.Load() {
		s.discardUnsent(f)
		return true
	}
	if s.withholds(f, m.Name) {
		return true
	}
	if f.maySupersede() && isRetained(m.Record) {
		f.supersede(bytesOf(m.Name))
	}
	return s.sendTransient(f, m)
}

// Writable implements kernel.TransientSubscriber.
func (f *subscriber) Writable() <-chan struct{} {
	s := &f.conn.out
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.space == nil {
		return alwaysWritable
	}
	return s.space
}

// Overflow implements kernel.TransientSubscriber.
func (f *subscriber) Overflow() {
	s := &f.conn.out
	s.overflowed.Store(true)
	text := fmt.Sprintf("subscriber too slow: buffer full (mqtt.subscriber_buffer is %d bytes, max-memory leaves the vhost %d bytes)", s.bufferBytes, s.total.Limit())
	f.conn.end(wire.QuotaExceeded, text, newError(wire.QuotaExceeded, text))
}

var alwaysWritable = func() chan struct{} {
	c := make(chan struct{})
	close(c)
	return c
}()

// activate connects the subscriber to the source of its messages.
func (f *subscriber) activate(r session.Subscribed) {
	s := &f.conn.out
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case r.Number > 0:
		f.number = r.Number
		f.consumer = s.inbox.consumer
		f.gone = r.Err != nil
		s.inbox.put(f)
	case r.Consumer != nil:
		f.consumer = r.Consumer
		s.win.join(f)
	}
}

// deactivate returns the subscriber's credit. In-flight deliveries can still be
// acknowledged.
func (f *subscriber) deactivate(replaced bool) {
	s := &f.conn.out
	s.mu.Lock()
	if !f.gone {
		s.win.leave(f)
		f.gone, f.replaced = true, replaced
		if f.inInbox() {
			s.inbox.remove(f)
		}
	}
	s.mu.Unlock()
}
