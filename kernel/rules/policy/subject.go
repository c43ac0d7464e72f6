package policy

import (
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/queuesettings"
)

// Subject is a queue, another share group or a topic, as policies see it.
type Subject struct {
	Kind Kind
	Name string
	Type kernel.QueueType // Classic unless it was declared
	// OnlyOperator means that only operator policies apply.
	OnlyOperator bool
	// OnlyAdministrators means that only the policies of administrators apply. It protects the queue of a shovel, which
	// others could otherwise purge with a limit, or read through a dead-letter exchange.
	OnlyAdministrators bool
}

// Kind says which keys of a policy can act on a Subject.
type Kind uint8

// The kinds. RabbitMQ has only Queue, which skips a whole policy if one key does not suit its type; see Set.Choose. The
// other kinds skip no policy, and ignore just the keys that do not suit them.
const (
	None          Kind = iota // no policy applies
	Queue                     // the own share group of a topic
	DeclaredGroup             // an additional share group that was declared as a queue
	KafkaGroup                // a share group that a Kafka consumer has created
	MQTTGroup                 // a shared subscription that was never declared
	Topic                     // a topic that is no queue
)

// IsDeclared reports whether the subject takes the settings of a queue.
func (s Subject) IsDeclared() bool { return s.Kind == Queue || s.Kind == DeclaredGroup }

// IsTargetOf reports whether the apply-to of a policy includes the subject.
func (s Subject) IsTargetOf(p *kernel.Policy) bool {
	if s.Kind == None || (s.OnlyOperator && !p.Operator) {
		return false
	}
	if s.OnlyAdministrators && !p.Operator && p.Author != kernel.Unrestricted {
		return false
	}

	switch p.ApplyTo {
	case kernel.PolicyAll, kernel.PolicyQueues:
		return true
	case kernel.PolicyClassicQueues:
		return s.Type == kernel.Classic
	case kernel.PolicyQuorumQueues:
		return s.Type == kernel.Quorum
	case kernel.PolicyStreams:
		return s.Type == kernel.Stream
	}
	return false
}

// UnsuitableKey returns the key that makes the subject skip the whole policy p, or "" if there is none.
func (s Subject) UnsuitableKey(p *kernel.Policy) string {
	if s.Kind != Queue {
		return ""
	}
	return queuesettings.UnsuitableKey(p.Definition, s.Type)
}

// Takes reports whether an entry of a definition can have an effect on the subject.
func (s Subject) Takes(a kernel.Argument) bool {
	switch s.Kind {
	case Queue:
		return queuesettings.Acts(a, s.Type)
	case DeclaredGroup:
		return s.Type != kernel.Stream && queuesettings.Acts(a, s.Type) && !queuesettings.ConfiguresTopic(a.Name)
	case KafkaGroup:
		isDeadLetterKey := a.Name == queuesettings.DeadLetterExchange || a.Name == queuesettings.DeadLetterKey
		return isDeadLetterKey || queuesettings.ActsOnEveryGroup(a.Name)
	case MQTTGroup:
		return queuesettings.ActsOnEveryGroup(a.Name)
	case Topic:
		return a.Name == queuesettings.DataGroup
	}
	return false
}

// TakesAny reports whether some key of a policy, which may be nil, can have an effect on the subject.
func (s Subject) TakesAny(p *kernel.Policy) bool {
	return p != nil && slices.ContainsFunc(p.Definition, s.Takes)
}
