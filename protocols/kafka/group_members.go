package kafka

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/kafkaname"
	"github.com/trivium-mq/trivium/protocols/kafka/coordinator"
)

// GroupMembers decodes the members of a consumer group from its stored metadata, for
// listings. It returns nil if the metadata is malformed. The result does not alias it.
func GroupMembers(metadata []byte) (members []kernel.GroupMember) {
	coordinator.StoredMembers(metadata, func(protocolType, id, clientID, host string, assignment []byte) {
		m := kernel.GroupMember{ID: id, ClientID: clientID, Host: host, Assignment: map[string][]int32{}}
		var a kmsg.ConsumerMemberAssignment
		if protocolType == coordinator.ConsumerProtocolType && a.ReadFrom(assignment) == nil {
			// Other protocol types, such as "connect", have other assignment formats.
			for _, t := range a.Topics {
				if name, ok := kafkaname.ToTopic(t.Topic); ok {
					m.Assignment[name] = t.Partitions
				}
			}
		}
		members = append(members, m)
	})
	return members
}

// GroupType returns "classic" or "consumer" (KIP-848) for a group's stored metadata, which may be nil.
func GroupType(metadata []byte) string { return coordinator.StoredType(metadata) }
