package queuesettings

import (
	"cmp"
	"slices"

	"github.com/trivium-mq/trivium/kernel"
)

// byPolicyKey has the rows of the table that policies may set.
var byPolicyKey = func() map[string]*Setting {
	rows := map[string]*Setting{}
	for i := range table {
		if s := &table[i]; s.is(byPolicy) {
			rows[cmp.Or(s.policyKey, s.Name)] = s
		}
	}
	return rows
}()

// unsuitableKeys lists the keys that make RabbitMQ 4.2 ignore a whole policy, by the type of the queue. They are its
// "unsupported_policies", and differ from the arguments that a type refuses.
var unsuitableKeys = map[kernel.QueueType][]string{
	kernel.Classic: {
		DeliveryLimit, DeadLetterStrategy, "max-in-memory-length", "max-in-memory-bytes", "target-group-size",
		MaxAge, "stream-max-segment-size-bytes", "initial-cluster-size",
	},
	kernel.Quorum: {
		"ha-mode", "ha-params", "ha-sync-mode", "ha-promote-on-shutdown", "ha-promote-on-failure",
		"queue-mode", "queue-master-locator",
		MaxAge, "stream-max-segment-size-bytes", "initial-cluster-size",
	},
	kernel.Stream: {
		"ha-mode", "ha-params", "ha-sync-mode", "ha-promote-on-shutdown", "ha-promote-on-failure",
		"queue-mode", "queue-master-locator",
		DeliveryLimit, DeadLetterStrategy, "max-in-memory-length", "max-in-memory-bytes", "target-group-size",
		Expires, MessageTTL, DeadLetterExchange, DeadLetterKey, MaxLength, Overflow,
	},
}

// UnsuitableKey returns the first key that makes queues of a type ignore the whole policy, or "". A definition with a
// key that RabbitMQ lacks was not written for RabbitMQ, so that rule does not apply and it suits every type. The keys of
// the log do not count, because adding one to a policy must not put its other keys into effect.
func UnsuitableKey(definition []kernel.Argument, t kernel.QueueType) (key string) {
	for _, a := range definition {
		if s := byPolicyKey[a.Name]; s != nil && s.is(extension) && !s.is(ofLog) {
			return ""
		}
		if key == "" && slices.Contains(unsuitableKeys[t], a.Name) {
			key = a.Name
		}
	}
	return key
}

// Acts reports whether an entry of a policy's definition can have an effect on a queue of a type. Hints such as
// ha-mode have none.
func Acts(a kernel.Argument, t kernel.QueueType) bool {
	s := byPolicyKey[a.Name]
	switch {
	case s == nil || s.is(hint) || !s.accepts(a.Value, t):
		return false
	case t == kernel.Stream: // it has no Limits
		return ConfiguresTopic(a.Name) || a.Name == MaxLengthBytes
	}
	return true
}

// ConfiguresTopic reports whether a policy key is a setting of the topic, and not of one of its share groups.
func ConfiguresTopic(key string) bool {
	s := byPolicyKey[key]
	return s != nil && (s.is(ofLog) || key == DataGroup)
}

// IsExtension reports whether a policy key is one that RabbitMQ rejects.
func IsExtension(key string) bool { return byPolicyKey[key] != nil && byPolicyKey[key].is(extension) }

// ActsOnEveryGroup reports whether a policy key also acts on the share groups of MQTT and Kafka clients.
func ActsOnEveryGroup(key string) bool {
	return byPolicyKey[key] != nil && byPolicyKey[key].Kafka != nil
}

// accepts reports whether queues of a type take a value of the setting from a policy.
func (s *Setting) accepts(v any, t kernel.QueueType) bool {
	deadLettersRefused := s.Name == Overflow && v == overflowModes[kernel.RejectPublishDeadLetter]
	return s.fits(t) && (t != kernel.Quorum || !deadLettersRefused)
}
