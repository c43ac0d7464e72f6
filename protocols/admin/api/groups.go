package api

import "encoding/json"

// The operations for share groups and consumer groups.
var (
	ListGroups = declare[TenantPath, List[Group]](sectionGroups, Declaration{
		Route:   "GET /api/groups[/{vhost}]",
		Summary: "List groups",
		Role:    RoleManagement,
		Tenant:  OwnTenant,
		Audit:   NotAudited,
	})

	GetGroup = declare[ObjectPath, *GroupDetails](sectionGroups, Declaration{
		Route:   "GET /api/groups/{vhost}/{name}",
		Summary: "Get a group",
		Role:    RoleManagement,
		Tenant:  OwnTenant,
		Audit:   NotAudited,
		Columns: true,
	})

	DeleteGroup = declare[ObjectPath, NoContent](sectionGroups, Declaration{
		Route:   "DELETE /api/groups/{vhost}/{name}",
		Summary: "Delete a group",
		Role:    RoleManagement,
		Tenant:  OwnTenant,
		Audit:   AuditChange,

		Discards: true,
	})

	RewindGroup = declare[RewindRequest, NoContent](sectionGroups, Declaration{
		Route:   "POST /api/groups/{vhost}/{name}/rewind",
		Summary: "Move a group to another position",
		Role:    RoleManagement,
		Tenant:  OwnTenant,
		Audit:   AuditChange,

		Discards: true,
	})

	ListKafkaGroups = declare[TenantPath, List[KafkaGroup]](sectionGroups, Declaration{
		Route:   "GET /api/kafka-groups[/{vhost}]",
		Summary: "List Kafka consumer groups",
		Role:    RoleManagement,
		Tenant:  OwnTenant,
		Audit:   NotAudited,
	})

	GetKafkaGroup = declare[ObjectPath, *KafkaGroupDetails](sectionGroups, Declaration{
		Route:   "GET /api/kafka-groups/{vhost}/{name}",
		Summary: "Get a Kafka consumer group",
		Role:    RoleManagement,
		Tenant:  OwnTenant,
		Audit:   NotAudited,
		Columns: true,
	})
)

// Headers of the response to RewindGroup. Its [DiscardedHeader] counts the unsettled or unread messages that are skipped.
const (
	RewoundHeader   = "X-Rewound"    // the number of offsets that the group gets again
	EvictedHeader   = "X-Evicted"    // the number of those that the group's limits drop or dead-letter, or a bound; absent if unknown
	OldestHeader    = "X-Oldest"     // the RFC 3339 time of the oldest stored message, if the rewind was to an earlier time
	GroupKindHeader = "X-Group-Kind" // "kafka" for a Kafka consumer group, else absent
)

// RewindRequest moves a group to another position.
type RewindRequest struct {
	ObjectPath
	LossGuard
	Body RewindSettings
}

// RewindSettings is the body of a RewindRequest.
type RewindSettings struct {
	// To is "start", "end", an offset or an RFC 3339 time. For a queue or share group, a time is that of the arrival.
	To TextOrNumber `json:"to"`
	// Kind "kafka" selects a Kafka consumer group, even if a queue has the same name.
	Kind string `json:"kind,omitempty"`
	// Topic also selects a Kafka consumer group, and moves the group in this topic only.
	Topic string `json:"topic,omitempty"`
	// Discard lets a share group move to an offset or a time even if it has unacknowledged messages before that position.
	Discard bool `json:"discard,omitempty"`
}

// TextOrNumber is a JSON string, or the text of a JSON number.
type TextOrNumber string

// UnmarshalJSON implements json.Unmarshaler.
func (t *TextOrNumber) UnmarshalJSON(b []byte) error {
	if b[0] == '"' {
		return json.Unmarshal(b, (*string)(t))
	}
	return json.Unmarshal(b, (*json.Number)(t))
}

// KafkaGroupDetails describes a single Kafka consumer group.
type KafkaGroupDetails struct {
	KafkaGroup
	MemberDetails []KafkaMember `json:"member_details"`
	Partitions    []Progress    `json:"partitions"`
}

// Group describes a share group or a Kafka consumer group.
type Group struct {
	Name        string   `json:"name"` // queue name, share address or Kafka group ID
	VHost       string   `json:"vhost"`
	Kind        string   `json:"kind"` // queue, share, route or kafka
	State       string   `json:"state"`
	Topic       string   `json:"topic"`
	Topics      []string `json:"topics"` // a Kafka group may read several
	Declared    bool     `json:"declared"`
	*GroupStats          // nil while the state is down
}

// GroupStats holds the fields that a group's leader provides.
type GroupStats struct {
	Members   int   `json:"members"`
	Ready     int64 `json:"messages_ready"`
	Held      int64 `json:"messages_unacknowledged"`
	Delivered int64 `json:"delivered"` // deliveries since the leader's node started
	Settled   int64 `json:"settled"`
	Lag       int64 `json:"lag"` // messages that are not acknowledged or committed
	// Uncommitted is the number of partitions in which a Kafka consumer group has no offset.
	Uncommitted int `json:"partitions_without_commit,omitempty"`
}

// Progress describes a group's position in one partition.
type Progress struct {
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	Start     int64  `json:"start_offset"`
	End       int64  `json:"end_offset"`
	Floor     int64  `json:"committed_offset"` // all earlier offsets are acknowledged or committed
	Lag       int64  `json:"lag"`
	// NoCommit is set if a Kafka consumer group has no offset here. committed_offset is then -1, and all records are lag.
	NoCommit bool `json:"no_commit,omitempty"`
	// Missed counts the offsets that were deleted before a Kafka consumer group had read them. They are not part of the lag.
	Missed int64 `json:"missed,omitempty"`
}

// GroupDetails is the response of GET /api/groups/{vhost}/{name}.
type GroupDetails struct {
	Group
	Partitions []Progress `json:"partitions"`
}

// KafkaGroup is an element of GET /api/kafka-groups.
type KafkaGroup struct {
	Name    string   `json:"name"`
	VHost   string   `json:"vhost"`
	Type    string   `json:"type,omitempty"` // classic or consumer
	Members int      `json:"members"`
	Topics  []string `json:"topics"`
	Lag     int64    `json:"lag"`
	// Uncommitted is the number of partitions without an offset. All their records are in the lag.
	Uncommitted int `json:"partitions_without_commit,omitempty"`
	// Incomplete is set if some topics are down, and are therefore missing from the lag and the partitions.
	Incomplete bool `json:"incomplete,omitempty"`
}

// KafkaMember describes a member of a consumer group.
type KafkaMember struct {
	ID         string             `json:"member_id"`
	ClientID   string             `json:"client_id"`
	Host       string             `json:"peer_host"`
	Assignment map[string][]int32 `json:"assignment"` // partitions by topic
}
