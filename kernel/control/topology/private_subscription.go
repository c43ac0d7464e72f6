package topology

import (
	"github.com/trivium-mq/trivium/kernel"
)

// A user who has an MQTT allow rule may have a private (non-shared) subscription to any filter, because MayReceive
// checks each of its messages. Anything that others can read too, such as a shared subscription or a binding, needs the
// permission for the whole filter. See "MQTT rules" in docs/reference/access.md.

// AllowPrivateSubscription checks that the user may have an MQTT subscription that is not shared.
// The caller must pass each of its messages to MayReceive.
func (c *Client) AllowPrivateSubscription(kind kernel.TopicKind, filter string) error {
	return c.Enforce(c.Checker().PrivateSubscription(kind, filter))
}

// MaySubscribePrivately reports whether AllowPrivateSubscription would succeed.
func (c *Client) MaySubscribePrivately(kind kernel.TopicKind, filter string) bool {
	return c.Checker().PrivateSubscription(kind, filter).Allowed
}

// ReadCheck caches what MayReceive knows about one subscription. The zero value is ready to use. It
// is not safe for concurrent use.
type ReadCheck struct {
	serial uint64 // of the Permissions from which whole was computed
	whole  bool   // the user may read all that the filter matches
}

// MayReceive reports whether the user may read a message on an MQTT topic that has matched the
// filter of a subscription. It does not block or retain topic, and looks at it only if the filter is
// not wholly permitted.
func (c *Client) MayReceive(check *ReadCheck, filter, topic string) bool {
	p := c.Permissions()
	r := p.rights
	if !c.hadMQTTRules.Load() && !r.Delegated() {
		return true // the whole filter was authorized, and losing that ends the subscription
	}

	if check.serial != p.serial {
		check.serial = p.serial
		check.whole = kernel.IsShare(filter) || r.WholeDelivery(filter)
	}
	if check.whole {
		return true
	}

	// A message from the queue of the filter's name carries its own routing key as the topic.
	if !kernel.HasWildcard(filter) {
		topic = filter
	}
	return r.Delivery(filter, topic)
}
