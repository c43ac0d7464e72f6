package access

import (
	"strings"

	"github.com/trivium-mq/trivium/kernel"
)

// This file decides requests that read messages.

// ReadTopic decides reading everything that feeds a topic of some kind.
func (c Checker) ReadTopic(kind kernel.TopicKind, name string) Decision {
	r := c.Rights
	if kind == kernel.Filter {
		return r.MQTT(kernel.Read, name)
	}

	d := r.Log(kernel.OpRead, name)
	switch {
	case kind != kernel.Plain:
		return d.and(func() Decision { return r.MQTT(kernel.Read, name) })
	case d.Allowed && c.IsGuardedAsMQTT(name):
		return d.and(func() Decision { return r.UnlessMQTTDenied(kernel.Read, name) })
	}
	return d
}

// Group decides consuming in a share group: by the name that it has as a queue, and the topic under it.
func (c Checker) Group(addr kernel.ShareGroupAddress) Decision {
	return c.Operation(kernel.OpRead, KindQueue, queueName(addr)).
		and(func() Decision { return c.ReadTopic(addr.Kind, addr.Topic) }).
		and(func() Decision { return c.UnlessGroupWithheld(addr) })
}

// ShovelPrefix begins the name of a queue or share group that a shovel declares to read its source.
const ShovelPrefix = "shovel."

// unlessOfShovel refuses to take messages from the share group of a shovel. Rules that let a user read a topic
// in any group must not reach it, so it is left to that shovel, and to those who may delete it anyway.
func (c Checker) unlessOfShovel(addr kernel.ShareGroupAddress) Decision {
	if addr.IsOwn() || !strings.HasPrefix(addr.Group, ShovelPrefix) || addr.Group == c.ShovelGroup {
		return Decision{Allowed: true}
	}
	return c.Rights.namedQueue(kernel.OpDelete, addr.String())
}

// SharedSubscription decides an MQTT subscription that reads a share group.
func (c Checker) SharedSubscription(addr kernel.ShareGroupAddress) Decision {
	d := c.Group(addr)
	if addr.IsOwn() {
		return d
	}
	return d.and(func() Decision { return c.Rights.UnlessMQTTDenied(kernel.Read, addr.Topic) })
}

// UnlessGroupWithheld refuses only if ACLs keep the user from consuming in a share group. Apart from a denial,
// they do if only an ACL on the topic lets the user read it, and only an MQTT rule lets it read the group.
// Otherwise MQTT rules, which permit any group name, would open the share groups of other applications.
func (c Checker) UnlessGroupWithheld(addr kernel.ShareGroupAddress) Decision {
	r := c.Rights
	d := r.UnlessGroupDenied(kernel.OpRead, addr)
	if !d.Allowed || addr.Kind == kernel.Filter || !r.HasMQTTRules() || !r.byKafkaRule(kernel.OpRead, kernel.ResourceTopic, addr.Topic).Allowed {
		return d
	}

	byName := r.namedQueue(kernel.OpRead, queueName(addr))
	if byName.Allowed || r.namedQueue(kernel.OpRead, addr.Topic).Allowed || r.Resource(kernel.OpRead, kernel.ResourceGroup, addr.Group).Allowed {
		return d
	}
	return byName
}

// GroupUse is what a Kafka client does with a share group.
type GroupUse struct {
	Group, Topic kernel.Operation // what ACLs must allow on each
	// Queue is what the user must also be allowed on the group's name as a queue, unless an ACL allows Group.
	// It is zero if reading is enough.
	Queue kernel.Operation
}

// KafkaGroup decides a request of a Kafka client for a share group. isQueue is set for the own group of a queue,
// whose consumers settle messages for everyone, so that Kafka's ACLs only allow describing it.
func (c Checker) KafkaGroup(use GroupUse, addr kernel.ShareGroupAddress, isQueue bool) Decision {
	r := c.Rights
	d := r.Resource(use.Group, kernel.ResourceGroup, addr.Group).and(func() Decision { return r.UnlessGroupDenied(use.Group, addr) })
	if use.Group != kernel.OpDescribe {
		d = d.and(func() Decision { return c.unlessOfShovel(addr) })
	}

	byACL := r.byKafkaRule(use.Group, kernel.ResourceGroup, addr.Group).Allowed && (use.Group == kernel.OpDescribe || !isQueue)
	switch {
	case !d.Allowed:
		return d
	case byACL && use.Topic == kernel.OpRead: // a right on the queue of that name allows no replay
		return r.Resource(kernel.OpRead, kernel.ResourceTopic, addr.Topic).and(func() Decision { return c.ReadTopic(addr.Kind, addr.Topic) })
	case byACL:
		return c.Operation(use.Topic, KindTopic, addr.Topic)
	case use.Queue == 0:
		return c.Group(addr)
	}
	return c.Group(addr).and(func() Decision { return c.Operation(use.Queue, KindQueue, queueName(addr)) })
}

// OnlyDescribes reports whether an ACL or a tag lets the user describe a topic that it may not read.
func (r *Rights) OnlyDescribes(topic string) bool {
	return r.byKafkaRule(kernel.OpDescribe, kernel.ResourceTopic, topic).Allowed && !r.Log(kernel.OpRead, topic).Allowed
}
