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

	d := c.unlessClosed(r.Log(kernel.OpRead, name), name)
	switch {
	case kind != kernel.Plain:
		return d.and(func() Decision { return r.MQTT(kernel.Read, name) })
	case d.Allowed && c.IsGuardedAsMQTT(name):
		return d.and(func() Decision { return r.UnlessMQTTDenied(kernel.Read, name) })
	}
	return d
}

// Group decides consuming in a share group. The user must be allowed to read both the group, under its name
// as a queue, and the group's topic.
func (c Checker) Group(addr kernel.ShareGroupAddress) Decision {
	return c.Operation(kernel.OpRead, KindQueue, queueName(addr)).
		and(func() Decision { return c.ReadTopic(addr.Kind, addr.Topic) }).
		and(func() Decision { return c.UnlessGroupWithheld(addr) })
}

// ShovelPrefix begins the name of a queue or share group that a shovel declares to read its source.
const ShovelPrefix = "shovel."

// unlessOfShovel refuses to take messages from the share group of a shovel. A rule that lets a user read a
// topic in any group must not open a shovel's group. Only that shovel may read the group, and users who may
// delete the group anyway.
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

// UnlessSubscriptionDenied refuses a shared subscription only if a rule denies it. It does not block.
func (r *Rights) UnlessSubscriptionDenied(addr kernel.ShareGroupAddress) Decision {
	d := r.unlessReadDenied(addr.Topic)
	// As in SharedSubscription, a group on a queue or Kafka topic needs no right on kernel.ExchangeTopic.
	exempt := addr.IsOwn() || (addr.Kind == kernel.Plain && d.Rule.Source == ACL)
	if !d.Allowed && !exempt {
		return d
	}
	return r.UnlessGroupDenied(kernel.OpRead, addr)
}

// UnlessGroupWithheld refuses only if ACLs keep the user from consuming in a share group. A denial does so.
// The group is also refused if only an ACL on the topic allows reading the topic, and only an MQTT rule
// allows reading the group. MQTT rules permit any group name, so they would otherwise open the share groups
// of other applications.
//
// For example, "allow read topic t" together with "allow read mqtt t" does not open the group "billing" on t.
// Adding "allow read group billing" does.
func (c Checker) UnlessGroupWithheld(addr kernel.ShareGroupAddress) Decision {
	r := c.Rights
	d := r.UnlessGroupDenied(kernel.OpRead, addr)
	opensAnyGroup := r.HasMQTTRules() || r.asksAboutTopics()
	if !d.Allowed || addr.Kind == kernel.Filter || !opensAnyGroup ||
		!r.byKafkaRule(kernel.OpRead, kernel.ResourceTopic, addr.Topic).Allowed {
		return d
	}

	byName := r.namedQueue(kernel.OpRead, queueName(addr))
	if byName.Allowed || r.namedQueue(kernel.OpRead, addr.Topic).Allowed ||
		r.Resource(kernel.OpRead, kernel.ResourceGroup, addr.Group).Allowed {
		return d
	}
	if r.Err() != nil {
		return byName.Need.refuse(Unanswered)
	}
	return byName
}

// GroupUse is what a Kafka client does with a share group.
type GroupUse struct {
	Group, Topic kernel.Operation // what ACLs must allow on the group and on the topic
	// Queue is the operation that the user must also be allowed on the group's name as a queue, unless an ACL
	// allows Group. Queue is zero if reading is enough.
	Queue kernel.Operation
}

// KafkaGroup decides a Kafka client's request for a share group. isQueue is set if the group is a queue's
// own. The consumers of that group settle messages for everyone, so Kafka's ACLs can only allow describing
// the group.
func (c Checker) KafkaGroup(use GroupUse, addr kernel.ShareGroupAddress, isQueue bool) Decision {
	r := c.Rights
	d := r.Resource(use.Group, kernel.ResourceGroup, addr.Group).and(func() Decision {
		return r.UnlessGroupDenied(use.Group, addr)
	})
	if use.Group != kernel.OpDescribe {
		d = d.and(func() Decision { return c.unlessOfShovel(addr) })
	}

	byACL := r.byKafkaRule(use.Group, kernel.ResourceGroup, addr.Group).Allowed && (use.Group == kernel.OpDescribe || !isQueue)
	switch {
	case !d.Allowed:
		return d
	case byACL && use.Topic == kernel.OpRead: // a right on the queue of that name allows no replay
		return r.Resource(kernel.OpRead, kernel.ResourceTopic, addr.Topic).and(func() Decision {
			return c.ReadTopic(addr.Kind, addr.Topic)
		})
	case byACL:
		return c.Operation(use.Topic, KindTopic, addr.Topic)
	case use.Queue == 0:
		return c.Group(addr)
	}
	return c.Group(addr).and(func() Decision { return c.Operation(use.Queue, KindQueue, queueName(addr)) })
}

// OnlyDescribes reports whether an ACL or a tag lets the user describe a topic that the user may not read.
func (r *Rights) OnlyDescribes(topic string) bool {
	return r.byKafkaRule(kernel.OpDescribe, kernel.ResourceTopic, topic).Allowed && !r.Log(kernel.OpRead, topic).Allowed
}
