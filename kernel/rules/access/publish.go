package access

import (
	"strings"

	"github.com/trivium-mq/trivium/kernel"
)

// This file decides requests that publish, or that make messages go somewhere.

// Publisher decides whether the user may publish anything to an exchange. Each key must also pass Keys. A rule
// that allows writing to some queue is enough for the default exchange.
func (c Checker) Publisher(exchange string) Decision {
	d := c.Rights.Exchange(kernel.OpWrite, exchange)
	writesQueue := func(acl kernel.ACL) bool { return acl.Resource == kernel.ResourceQueue && implies(acl, kernel.OpWrite) }
	if exchange == kernel.ExchangeDefault && !d.Allowed && !d.Rule.Denies() && c.Rights != nil {
		d.Allowed = c.Rights.hasAllowACL(writesQueue)
	}
	return d
}

// Keys decides routing keys of a publish to an exchange that has passed Publisher.
func (c Checker) Keys(exchange string, keys ...string) Decision {
	d := Decision{Allowed: true}
	x, _, exists := c.Table.Exchange(exchange)
	for i := 0; i < len(keys) && d.Allowed; i++ {
		switch key := keys[i]; {
		case exchange == kernel.ExchangeDefault:
			d = c.queueKey(key)
		case exchange == kernel.ExchangeTopic && kernel.IsSystem(key):
			d = Need{Permission: kernel.Write.String(), Kind: KindMQTT, Name: key}.refuse(Reserved)
		case exists && x.RoutingType() == kernel.Topics:
			d = c.Rights.RoutingKey(exchange, key)
		}
	}
	return d
}

// queueKey decides a routing key at the default exchange. An ACL on a queue allows just the key with that
// queue's name, which no pattern can express. A direct reply-to address and the address of an MQTT reply are
// not queues, so denials on queues do not apply to them.
func (c Checker) queueKey(key string) Decision {
	r := c.Rights
	_, toMQTT := kernel.TopicOfReplyKey(key)
	if d := r.UnlessQueueDenied(kernel.OpWrite, key); !d.Allowed && !toMQTT && !kernel.IsReply(key) {
		return d
	}

	whole := r.WholeExchange(kernel.OpWrite, kernel.ExchangeDefault)
	if whole.Allowed || whole.Rule.Denies() || r == nil || len(r.acls) == 0 {
		return whole
	}

	n := Need{Permission: kernel.Write.String(), Kind: KindQueue, Name: key}
	if rule, found := r.aclFor(kernel.OpWrite, kernel.ResourceQueue, key); found {
		return n.decide(rule)
	}
	if whole.IsUnanswered() {
		return whole
	}
	return n.refuse(NoRule)
}

// Publish decides a publish to an exchange with some routing keys.
func (c Checker) Publish(exchange string, keys ...string) Decision {
	d := c.Publisher(exchange)
	if !d.Allowed {
		switch {
		case len(keys) != 1:
		case exchange == kernel.ExchangeDefault:
			d.Narrower = &Need{Permission: kernel.Write.String(), Kind: KindQueue, Name: keys[0]}
		case exchange == kernel.ExchangeTopic:
			d.Narrower = &Need{Permission: kernel.Write.String(), Kind: KindKey, Name: keys[0]}
		}
		return d
	}
	if byKeys := c.Keys(exchange, keys...); !byKeys.Allowed || byKeys.Rule.Source != NoRule {
		return byKeys
	}
	return d
}

// Retain decides whether a message to kernel.ExchangeTopic may also be retained, if its key has passed Keys.
func (c Checker) Retain(key string) Decision {
	if kernel.KeyIsName(key) { // Keys also accepts it if it is permitted as a routing key
		return c.MQTTName(key)
	}
	return Decision{Allowed: true}
}

// MQTTName decides a publish to an MQTT topic.
func (c Checker) MQTTName(name string) Decision {
	if kernel.IsSystem(name) || kernel.IsShare(name) {
		return Need{Permission: kernel.Write.String(), Kind: KindMQTT, Name: name}.refuse(Reserved)
	}
	return c.Rights.MQTT(kernel.Write, name)
}

// MQTTPublish decides a publish to an MQTT topic, as MQTTName does. If the topic is the address of a queue,
// the publish must also pass Reply.
func (c Checker) MQTTPublish(name string) Decision {
	d := c.MQTTName(name)
	if queue, isReply := strings.CutPrefix(name, kernel.QueueAddressPrefix); isReply {
		return d.and(func() Decision { return c.Reply(queue) })
	}
	return d
}

// WriteLog decides writing to a queue or Kafka topic by a right on its name.
func (c Checker) WriteLog(name string) Decision {
	return c.leftByMQTT(c.Rights.Log(kernel.OpWrite, name), kernel.Write)
}

// Reply decides a write to a queue from another protocol, such as an MQTT reply. Write on the queue is enough,
// so that responders need not have write on the default exchange, which reaches every queue.
func (c Checker) Reply(queue string) Decision {
	if closed := c.collector(queue); closed != nil && closed.Filter != "" {
		return needOf(kernel.OpWrite, KindQueue, queue).refuse(ShovelQueue)
	}
	if d := c.WriteLog(queue); d.Allowed {
		return d
	}
	return c.Publish(kernel.ExchangeDefault, queue)
}

// Bind decides adding or removing a binding, and returns the binding to store; see Rights.BindingKey. The
// user needs write on the destination, read on the source and, for a topic exchange, read on the key.
func (c Checker) Bind(b kernel.Binding) (kernel.Binding, Decision) {
	var d Decision
	if b.ToExchange {
		d = c.Rights.WholeExchange(kernel.OpWrite, b.Queue)
	} else {
		d = c.Operation(kernel.OpWrite, KindQueue, b.Queue)
	}
	if !d.Allowed {
		return b, d
	}
	return c.bindingSource(b)
}

// bindingSource is the part of Bind that concerns the source and the key.
func (c Checker) bindingSource(b kernel.Binding) (kernel.Binding, Decision) {
	d := c.Rights.Exchange(kernel.OpRead, b.Exchange)
	if x, _, ok := c.Table.Exchange(b.Exchange); d.Allowed && ok && x.RoutingType() == kernel.Topics {
		return c.Rights.BindingKey(b)
	}
	return b, d
}

// DeadLetterTarget decides naming a dead-letter exchange, with a routing key that may be nil.
func (c Checker) DeadLetterTarget(exchange string, key *string) Decision {
	d := c.Rights.Exchange(kernel.OpWrite, exchange)
	if !d.Allowed && exchange == kernel.ExchangeDefault && key != nil {
		return c.Publish(exchange, *key)
	}
	return d
}

// ExchangeLog decides whether the log of an exchange stores anything. Each message must also pass
// routing.ReachedLog.Readable.
func (r *Rights) ExchangeLog(exchange, topic string) Decision {
	d := r.Exchange(kernel.OpRead, exchange).and(func() Decision {
		return r.Resource(kernel.OpWrite, kernel.ResourceTopic, topic)
	})
	if HasLevels(topic) {
		return d.and(func() Decision { return r.UnlessMQTTDenied(kernel.Write, topic) })
	}
	return d
}
