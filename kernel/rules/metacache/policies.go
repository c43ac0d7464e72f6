package metacache

import (
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/policy"
	"github.com/trivium-mq/trivium/kernel/rules/queuesettings"
	"github.com/trivium-mq/trivium/metasvc/catalog"
)

// GroupSubject returns a share group of topic t as policies see it.
func GroupSubject(t *kernel.Topic, g *catalog.ShareGroup) policy.Subject {
	subject, q := policy.Subject{Name: QueueName(g.Address), Type: kernel.Classic}, queueOf(t, g)
	subject.OnlyAdministrators = t.IsCollector()
	switch {
	case g.Route != nil:
	case CreatedByKafka(g):
		subject.Kind = policy.KafkaGroup
	case q != nil:
		subject.Kind = policy.DeclaredGroup
		if !isReader(t, g) {
			subject.Kind = policy.Queue
		}
		subject.Type = q.Type
		subject.OnlyOperator = copiesLog(t, g) // a policy for all queues must not shorten the copy of a log
	case !g.Address.IsPrivate():
		subject.Kind = policy.MQTTGroup
	}
	return subject
}

// TopicSubject returns a topic as policies see it. The topic of a queue, also of a provisional one, has the
// policies of that queue.
func TopicSubject(t *kernel.Topic) policy.Subject {
	subject := policy.Subject{Kind: policy.Topic, Name: t.Name, Type: kernel.Classic, OnlyAdministrators: t.IsCollector()}
	if t.Queue != nil {
		subject.Type = t.Queue.Type
	}

	// A provisional queue that a reader has made permanent still has the default retention of a queue, or settings.
	wasProvisional := (t.Retention.Evictable || len(t.Config) > 0) && !t.Auto && !t.KeepsHistory()
	if t.Queue != nil || !t.ExpiresAt.IsZero() || wasProvisional {
		subject.Kind = policy.Queue
	}
	return subject
}

// QueuePolicies returns the policies that listings show for a share group of topic. A group that is not a queue
// has a policy only if one of its keys acts on the group.
func (t *Tenant) QueuePolicies(topic *kernel.Topic, g *catalog.ShareGroup) policy.Effective {
	subject := GroupSubject(topic, g)
	effective := t.Policies().For(subject)
	if subject.IsDeclared() {
		return effective
	}

	if !subject.TakesAny(effective.Policy) {
		effective.Policy = nil
	}
	if !subject.TakesAny(effective.Operator) {
		effective.Operator = nil
	}
	return effective
}

// ActingKeys returns the entries of a share group's policies that have an effect on it. effective is the result
// of QueuePolicies.
func (t *Tenant) ActingKeys(topic *kernel.Topic, g *catalog.ShareGroup, effective policy.Effective) []kernel.Argument {
	acting := restrictOperatorRetention(effective, topic).Acting(GroupSubject(topic, g))
	if !t.IgnoresLengthLimit(topic, g) {
		return acting
	}

	lengthKeys := []string{queuesettings.MaxLength, queuesettings.MaxLengthBytes, queuesettings.Overflow}
	return slices.DeleteFunc(acting, func(a kernel.Argument) bool { return slices.Contains(lengthKeys, a.Name) })
}
