package api

import "encoding/json"

// The operations for topics.
var (
	ListTopics = declare[TenantPath, List[Topic]](sectionQueues, Declaration{
		Route:   "GET /api/topics[/{vhost}]",
		Summary: "List topics",
		Role:    RoleManagement,
		Tenant:  OwnTenant,
		Audit:   NotAudited,
	})

	GetTopic = declare[ObjectPath, *TopicDetails](sectionQueues, Declaration{
		Route:   "GET /api/topics/{vhost}/{name}",
		Summary: "Get a topic",
		Role:    RoleManagement,
		Tenant:  OwnTenant,
		Audit:   NotAudited,
		Columns: true,
	})

	PutTopic = declare[PutTopicRequest, PutResult](sectionQueues, Declaration{
		Route:   "PUT /api/topics/{vhost}/{name}",
		Summary: "Create or change a topic",
		Role:    RoleManagement,
		Tenant:  OwnTenant,
		Audit:   AuditChange,

		Conditional: true,
	})

	DeleteTopic = declare[ObjectPath, NoContent](sectionQueues, Declaration{
		Route:   "DELETE /api/topics/{vhost}/{name}",
		Summary: "Delete a topic",
		Role:    RoleManagement,
		Tenant:  OwnTenant,
		Audit:   AuditChange,

		Discards: true,
	})

	GetTopicConfig = declare[ObjectPath, []TopicSetting](sectionQueues, Declaration{
		Route:   "GET /api/topics/{vhost}/{name}/config",
		Summary: "Get the settings of a topic",
		Role:    RoleManagement,
		Tenant:  OwnTenant,
		Audit:   NotAudited,
	})

	PutTopicConfig = declare[PutTopicConfigRequest, NoContent](sectionQueues, Declaration{
		Route:   "PUT /api/topics/{vhost}/{name}/config",
		Summary: "Change the settings of a topic",
		Role:    RoleManagement,
		Tenant:  OwnTenant,
		Audit:   AuditChange,

		Conditional: true,
	})

	ReceiveMQTT = declare[ObjectPath, NoContent](sectionQueues, Declaration{
		Route:   "PUT /api/topics/{vhost}/{name}/receive-mqtt",
		Summary: "Let a queue or topic receive the MQTT topic of its name",
		Role:    RoleAdministrator,
		Tenant:  OwnTenant,
		Audit:   AuditChange,
	})

	GetSettled = declare[ObjectPath, *SettledRecords](sectionQueues, Declaration{
		Route:   "GET /api/topics/{vhost}/{name}/settled",
		Summary: "Get the records that all share groups have settled",
		Role:    RoleManagement,
		Tenant:  OwnTenant,
		Audit:   NotAudited,
		Columns: true,
	})

	DeleteSettled = declare[DeleteSettledRequest, *SettledRecords](sectionQueues, Declaration{
		Route:   "DELETE /api/topics/{vhost}/{name}/settled",
		Summary: "Delete the records that all share groups have settled",
		Role:    RoleManagement,
		Tenant:  OwnTenant,
		Audit:   AuditChange,

		Discards: true,
	})
)

// PutTopicRequest creates a topic, or changes the retention and the config of an existing one.
type PutTopicRequest struct {
	ObjectPath
	LossGuard
	Body TopicSettings
}

// TopicSettings is the body of a PutTopicRequest. It takes a topic as definitions describe it.
type TopicSettings struct {
	TopicConfig
	Retention      *int64 `json:"retention_ms,omitempty"`    // -1 is unlimited; 0 deletes messages once they are acknowledged
	RetentionBytes *int64 `json:"retention_bytes,omitempty"` // the same as the setting retention.bytes
	Placement      string `json:"placement,omitempty"`       // single or spread; cannot be changed for an existing topic
	Compacted      *bool  `json:"compacted,omitempty"`       // whether cleanup.policy includes compact
}

// PutTopicConfigRequest changes settings of a topic, and adds partitions.
type PutTopicConfigRequest struct {
	ObjectPath
	LossGuard
	Body  TopicConfig
	Items []TopicSetting
}

// TopicConfig holds the partitions and the settings of a topic.
type TopicConfig struct {
	Partitions *Int `json:"partitions,omitempty"`
	// Config has settings by their Kafka names. A value is a string, a number or a boolean, or null for the default.
	Config map[string]json.RawMessage `json:"config,omitempty"`
}

// DeleteSettledRequest deletes the records that all share groups have settled.
type DeleteSettledRequest struct {
	ObjectPath
	Force bool `query:"force"` // Deletes the records even if a reader loses records.
}

// TopicDetails describes a single topic.
type TopicDetails struct {
	Topic
	Parts []Partition `json:"partition_details"`
}

// SettledRecords describes the oldest records of a topic, up to the first that one of its share groups
// has not settled. A topic without share groups has none.
type SettledRecords struct {
	Records int64          `json:"records"`        // the number of settled records, counted as offsets
	Readers []BehindReader `json:"unread_by"`      // the readers that would lose records if the settled records were deleted
	Kept    *KeptRecords   `json:"kept,omitempty"` // absent if no settled record stays
}

// KeptRecords describes the settled records that cannot be deleted, because they follow an unacknowledged message.
type KeptRecords struct {
	// Records is their number in all partitions. It is an upper bound if the topic has several share groups.
	Records     int64  `json:"records"`
	Group       string `json:"group"`       // the share group that has not acknowledged the message
	Partition   int32  `json:"partition"`   // of the message that keeps the most records
	Offset      int64  `json:"offset"`      // of that message
	Explanation string `json:"explanation"` // the same in sentences, and what removes the records
}

// Topic describes a topic.
type Topic struct {
	Name       string `json:"name"`
	VHost      string `json:"vhost"`
	ID         string `json:"id"`
	Kind       string `json:"kind"` // plain, filter or linked
	Partitions int32  `json:"partitions"`
	Durable    bool   `json:"durable"`
	Queue      bool   `json:"queue"` // declared as a queue
	Auto       bool   `json:"auto"`  // deleted with its last consumer
	Groups     int    `json:"groups"`
	RetentionInForce
	Compacted bool `json:"compacted"` // cleanup.policy includes compact
	// Placement is "spread" or absent. For a spread topic, the replica fields describe partition 0.
	Placement string `json:"placement,omitempty"`
	Migrating bool   `json:"migrating,omitempty"` // a read-only copy of a Kafka topic
	SharedNames
	Replicas
	*TopicStats // nil while the state is down
}

// RetentionInForce has a topic's limits, each with its source: default, argument, setting, policy or inherited.
type RetentionInForce struct {
	Retention      int64  `json:"retention_ms"` // -1 is unlimited; 0 deletes messages once they are acknowledged
	AgeSource      string `json:"retention_ms_source"`
	AgePolicy      string `json:"retention_ms_policy,omitempty"` // the policy or operator policy that is the source
	RetentionBytes int64  `json:"retention_bytes"`               // for each partition; -1 is unlimited
	BytesSource    string `json:"retention_bytes_source"`
	BytesPolicy    string `json:"retention_bytes_policy,omitempty"`
}

// TopicStats holds the fields that a topic's leader provides.
type TopicStats struct {
	Transaction *OpenTransaction `json:"open_transaction,omitempty"`

	Published   int64   `json:"published"` // records published since the leader's node started
	PublishRate float64 `json:"publish_rate"`
	RateUnknown bool    `json:"publish_rate_unknown,omitempty"` // the topic is too new to have a rate
	Messages    int64   `json:"messages"`                       // offsets in the log, including acknowledged messages
	Space
}

// Partition describes a partition.
type Partition struct {
	Partition int   `json:"partition"`
	Start     int64 `json:"start_offset"`
	End       int64 `json:"end_offset"`
	*Replicas       // nil unless the topic is spread
}

// Replicas says where a queue or topic is stored. The node fields are those of RabbitMQ's
// quorum queues.
type Replicas struct {
	State     string   `json:"state"`
	Leader    string   `json:"leader"` // empty while the state is down
	Node      string   `json:"node"`   // the leader, or the first member while there is none
	Members   []string `json:"members"`
	Online    []string `json:"online"`
	DataGroup uint32   `json:"data_group,omitempty"` // absent for a topic in a node's memory
}

// SharedNames says how each protocol reaches a queue or topic.
type SharedNames struct {
	Names NamesByProtocol `json:"names"`
	// ReceivesMQTT reports whether the queue or topic stores the messages that are published to its MQTT name.
	ReceivesMQTT bool `json:"receives_mqtt"`
}

// NamesByProtocol holds the names of a queue or topic. The name is absent for a protocol that cannot reach it.
type NamesByProtocol struct {
	AMQP         string `json:"amqp,omitempty"`
	MQTT         string `json:"mqtt,omitempty"`              // the topic or filter
	Subscription string `json:"mqtt_subscription,omitempty"` // the filter that consumes the queue
	Kafka        string `json:"kafka,omitempty"`
}

// TopicSetting is an element of GET /api/topics/{vhost}/{name}/config.
type TopicSetting struct {
	Name     string `json:"name"`
	Value    string `json:"value"`
	Default  string `json:"default"`
	Explicit bool   `json:"explicit"`
	Policy   string `json:"policy,omitempty"` // the policy that gives the value, even if the setting is explicit
}

// BehindReader is a reader that has not read all settled records. A Kafka group that the user may not see
// has no name.
type BehindReader struct {
	Name    string `json:"name"`
	Kind    string `json:"kind"` // kafka for a consumer group, stream, or replay for the replay consumers of a queue
	Records int64  `json:"records"`
}
