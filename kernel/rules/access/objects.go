package access

import "github.com/trivium-mq/trivium/kernel"

// This file decides operations on one named object, from the ACLs, the tags and the patterns. An allowing ACL
// applies only to its own kind of object. See "Queues and exchanges" in docs/reference/access.md.

// needOf returns the Need of an operation. The Need names the pattern that would permit the operation.
func needOf(op kernel.Operation, kind, name string) Need {
	n := Need{Permission: op.String(), Kind: kind, Name: name, Operation: op}
	switch actions := actionsFor(op, resourceOf(kind)); len(actions) {
	case 0:
	case 1:
		n.Permission = actions[0].String()
	default:
		n.Permission = "any"
	}
	return n
}

// deny returns a refusal by an ACL. The refusal names the operation, as the ACL does, instead of a pattern.
func (n Need) deny(op kernel.Operation, rule Rule) Decision {
	n.Permission = op.String()
	return Decision{Need: n, Rule: rule}
}

// Exchange decides an operation on an exchange. An MQTT rule that allows reading or writing some topic implies
// that right on kernel.ExchangeTopic, so the caller must also check each key or topic there.
func (r *Rights) Exchange(op kernel.Operation, name string) Decision {
	d := r.WholeExchange(op, name)
	if d.Allowed || d.Rule.Denies() || name != kernel.ExchangeTopic {
		return d
	}

	for _, act := range actionsFor(op, kernel.ResourceExchange) {
		if rule, ok := r.someAllowRule(act); ok {
			return d.Need.decide(rule)
		}
	}
	return d
}

// WholeExchange decides an operation on an exchange, without the right that MQTT rules imply. The destination
// of a binding and an alternate exchange need this stricter check, because they get other users' messages
// with any key.
func (r *Rights) WholeExchange(op kernel.Operation, name string) Decision {
	if name == kernel.ExchangeDefault {
		name = kernel.DefaultExchangeResource
	}

	n := needOf(op, KindExchange, name)
	switch rule, found := r.aclFor(op, kernel.ResourceExchange, name); {
	case rule.Denies():
		return n.deny(op, rule)
	case found:
		return n.decide(rule)
	}
	return r.byPattern(n, ResourceExchange, actionsFor(op, kernel.ResourceExchange)...)
}

// queue decides an operation on a queue, or on a share address under its name as a queue. An MQTT rule that
// allows reading a filter implies reading every share address of that filter, and so does a TopicAuthorizer.
func (r *Rights) queue(op kernel.Operation, name string) Decision {
	d := r.namedQueue(op, name)
	impliable := op == kernel.OpRead || op.Describes()
	if d.Allowed || d.Rule.Denies() || !impliable || !kernel.IsShare(name) {
		return d
	}

	if addr, create, err := kernel.ParseShare("", name); err == nil && create {
		if rule, found := r.mqttRuleFor(kernel.Read, addr.Topic); found {
			return d.Need.decide(rule)
		}
		if r.asksAboutTopics() {
			return r.askAboutTopic(kernel.Read, addr.Topic)
		}
	}
	return d
}

// namedQueue decides an operation on a queue by its name alone, without the right that MQTT rules imply.
func (r *Rights) namedQueue(op kernel.Operation, name string) Decision {
	n := needOf(op, KindQueue, name)
	if rule, denied := r.queueDenial(op, name); denied {
		return n.deny(op, rule)
	}
	if rule, found := r.aclFor(op, kernel.ResourceQueue, name); found {
		return n.decide(rule)
	}
	return r.byPattern(n, ResourceQueue, actionsFor(op, kernel.ResourceQueue)...)
}

// Resource decides an operation on a Kafka topic, a group, a transactional ID or the cluster. It ignores the
// MQTT topic with the name of a Kafka topic; see Checker.Operation.
func (r *Rights) Resource(op kernel.Operation, resource kernel.ResourceType, name string) Decision {
	d := r.byKafkaRule(op, resource, name)
	if d.Allowed || d.Rule.Denies() {
		return d
	}
	return r.byPattern(d.Need, ResourceQueue, actionsFor(op, resource)...)
}

// byKafkaRule decides an operation on a resource of Kafka from the ACLs and the tags, without the patterns.
// The monitoring and administrator tags allow kernel.OpDescribe. byKafkaRule does not block.
func (r *Rights) byKafkaRule(op kernel.Operation, resource kernel.ResourceType, name string) Decision {
	n := needOf(op, KindOf(resource), name)
	rule, found := r.aclFor(op, resource, name)
	if resource == kernel.ResourceTopic {
		if denial, denied := r.logDenial(op, name); denied {
			rule = denial
		}
	}

	switch {
	case r == nil:
		return n.refuse(NoAccess)
	case r.all:
		return n.decide(Rule{Source: Unrestricted})
	case rule.Denies():
		return n.deny(op, rule)
	case found:
		return n.decide(rule)
	case op == kernel.OpDescribe && (r.HasTag(kernel.TagMonitoring) || r.HasTag(kernel.TagAdministrator)):
		return n.decide(Rule{Source: Tag})
	}
	return n.refuse(NoRule)
}

// Log decides reading or writing the messages of a queue or Kafka topic from another protocol. A right on
// either the queue or the topic is enough.
func (r *Rights) Log(op kernel.Operation, name string) Decision {
	d := r.Resource(op, kernel.ResourceTopic, name)
	if rule, found := r.aclFor(op, kernel.ResourceQueue, name); found && !d.Allowed && !d.Rule.Denies() {
		return d.Need.decide(rule)
	}
	return d
}

// UnlessQueueDenied refuses only if an ACL denies an operation on a queue. Callers use it for the further
// effects of a request that is otherwise authorized. It does not block.
func (r *Rights) UnlessQueueDenied(op kernel.Operation, name string) Decision {
	n := Need{Permission: op.String(), Kind: KindQueue, Name: name}
	rule, denied := r.queueDenial(op, name)
	return Decision{Allowed: !denied, Need: n, Rule: rule}
}

// UnlessExchangeDenied refuses only if an ACL denies an operation on an exchange. It does not block.
func (r *Rights) UnlessExchangeDenied(op kernel.Operation, name string) Decision {
	if name == kernel.ExchangeDefault {
		name = kernel.DefaultExchangeResource
	}
	if rule, denied := r.denial(op, kernel.ResourceExchange, name); denied {
		return Need{Kind: KindExchange, Name: name}.deny(op, rule)
	}
	return Decision{Allowed: true}
}

// UnlessGroupDenied refuses only if an ACL denies an operation on a share group, or on the log that the group
// reads. It does not block.
func (r *Rights) UnlessGroupDenied(op kernel.Operation, addr kernel.ShareGroupAddress) Decision {
	if rule, denied := r.groupDenial(op, addr); denied {
		return Need{Kind: KindQueue, Name: queueName(addr)}.deny(op, rule)
	}
	return Decision{Allowed: true}
}

// queueName returns the name under which a share group appears as a queue.
func queueName(addr kernel.ShareGroupAddress) string {
	if addr.IsOwn() {
		return addr.Topic
	}
	return addr.String()
}
