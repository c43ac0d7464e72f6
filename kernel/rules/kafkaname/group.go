package kafkaname

// EmptyGroup is the name of the consumer group whose ID is empty. Java clients before 2.2 commit to that group if they
// assign their own partitions. The stored keys, permissions, commands and URLs of a group all need a name.
const EmptyGroup = "__empty_group_id"

// ToGroup returns the name of the consumer group with a Kafka ID.
func ToGroup(id string) string {
	if id == "" {
		return EmptyGroup
	}
	return id
}

// FromGroup returns the Kafka ID of a consumer group.
func FromGroup(name string) string {
	if name == EmptyGroup {
		return ""
	}
	return name
}
