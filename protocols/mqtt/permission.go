package mqtt

import (
	"fmt"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker/clientevent"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire"
)

// withholds reports whether a message on topic must not be sent to sub because the user may not read it. It counts such
// a message as discarded. The caller holds mu.
func (s *sender) withholds(sub *subscriber, topic string) bool {
	if s.conn.client.MayReceive(&sub.readCheck, sub.filter, topic) {
		return false
	}
	s.discard(kernel.DiscardReadDenied, topic)
	s.conn.recordDeniedDelivery(sub, topic)
	return true
}

// recordDeniedDelivery adds a client event for the first message that a subscription is denied, and shows the later
// ones in a trace. The event does not name the topic, because the user can read its own events. Only a subscription
// that can get no message at all counts as a problem. The caller holds sender.mu.
func (c *conn) recordDeniedDelivery(sub *subscriber, topic string) {
	if sub.wasDenied {
		if c.tap.On() {
			reason := fmt.Sprintf("the user may not read the topic '%.*s'", maxEventTopic, topic)
			c.tap.Event(c.who(), c.net.RemoteAddr(), clientevent.DeliveryDenied, reason)
		}
		return
	}

	sub.wasDenied = true
	reason := fmt.Sprintf("the subscription '%.*s' misses the messages on topics that the user may not read", maxEventTopic, sub.filter)
	var cause error
	if !kernel.HasWildcard(sub.filter) {
		reason = fmt.Sprintf(
			"the subscription '%.*s' gets no messages, because the user may not read that topic",
			maxEventTopic,
			sub.filter,
		)
		cause = &kernel.Error{Code: kernel.CodeAccessRefused, Cause: kernel.CauseDenied, Detail: reason}
	}
	c.record(clientevent.DeliveryDenied, reason, cause)
}

// isDenial reports whether an MQTT 3 publish failed for a permission that the user definitely lacks,
// so that a retry would fail too.
func (c *conn) isDenial(topic string, err error) bool {
	return c.version != wire.V5 && c.lacksPermission(topic, err)
}

// lacksPermission reports whether a publish of any MQTT version failed for a permission that the user definitely lacks.
func (c *conn) lacksPermission(topic string, err error) bool {
	code := kernel.CodeOf(err)
	refused := code == kernel.CodeAccessRefused || (code == kernel.CodeInvalidName && reservedTopic(topic))
	return refused && c.client.IsDeniedName(topic)
}

// acknowledgeDenial drops and acknowledges an MQTT 3 publish without permission, as Mosquitto does. If the connection
// were closed instead, the client would resend the message forever.
func (c *conn) acknowledgeDenial(token uint64, topic string, err error) {
	c.discardDenied(topic, err)
	c.acks.complete(token, nil)
}

// discardDenied counts a publish without permission whose client cannot be told.
func (c *conn) discardDenied(topic string, err error) {
	c.recordRefusal(clientevent.PublishRefused, topic, err)
	c.out.discards.Add(kernel.DiscardPublishDenied, 1, kernel.DiscardSource{
		Tenant: c.out.tenant,
		Client: c.clientID,
		User:   c.identity.User,
		Topic:  topic,
		Err:    err,
	})
}
