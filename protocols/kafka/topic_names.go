package kafka

import (
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/rules/kafkaname"
)

// visible returns the Kafka name of t; ok is false if t is hidden from Kafka clients.
func visible(t *kernel.Topic) (k string, ok bool) {
	if !topology.IsLog(t) {
		return "", false
	}
	return kafkaname.FromTopic(t.Name)
}

// isKafkaInternal reports whether Kafka keeps its own state in a topic of this name. Trivium has no such topics, and
// Kafka clients cannot create them. Otherwise a tool that reads group offsets from __consumer_offsets would find it
// empty and conclude that the cluster has no groups.
func isKafkaInternal(name string) bool {
	return name == "__consumer_offsets" || name == "__transaction_state" || name == "__share_group_state"
}
