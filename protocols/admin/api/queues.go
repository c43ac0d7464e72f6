package api

import "github.com/trivium-mq/trivium/kernel/rules/fieldtable"

// The operations for queues.
var (
	ListQueues = declare[TenantPath, List[Queue]](sectionQueues, Declaration{
		Route:   "GET /api/queues[/{vhost}]",
		Summary: "List queues",
		Role:    RoleManagement,
		Tenant:  OwnTenant,
		Audit:   NotAudited,
		Lenient: true,
	})

	ListQueuesDetailed = declare[NoParameters, List[Queue]](sectionQueues, Declaration{
		Route:   "GET /api/queues/detailed",
		Summary: "List queues",
		Role:    RoleManagement,
		Audit:   NotAudited,
		Lenient: true,
	})

	GetQueue = declare[ObjectPath, *QueueDetails](sectionQueues, Declaration{
		Route:   "GET /api/queues/{vhost}/{name}",
		Summary: "Get a queue",
		Role:    RoleManagement,
		Tenant:  OwnTenant,
		Audit:   NotAudited,
		Lenient: true,
		Columns: true,
	})

	PutQueue = declare[PutQueueRequest, PutResult](sectionQueues, Declaration{
		Route:   "PUT /api/queues/{vhost}/{name}",
		Summary: "Declare a queue",
		Role:    RoleManagement,
		Tenant:  OwnTenant,
		Audit:   AuditChange,
		Lenient: true,

		Conditional: true,
	})

	DeleteQueue = declare[DeleteQueueRequest, NoContent](sectionQueues, Declaration{
		Route:   "DELETE /api/queues/{vhost}/{name}",
		Summary: "Delete a queue",
		Role:    RoleManagement,
		Tenant:  OwnTenant,
		Audit:   AuditChange,
		Lenient: true,

		Discards: true,
	})

	PurgeQueue = declare[ObjectPath, NoContent](sectionQueues, Declaration{
		Route:   "DELETE /api/queues/{vhost}/{name}/contents",
		Summary: "Purge a queue",
		Role:    RoleManagement,
		Tenant:  OwnTenant,
		Audit:   AuditChange,
		Lenient: true,

		Discards: true,
	})

	PreviewQueueDeletion = declare[ObjectPath, *QueueDeletion](sectionQueues, Declaration{
		Route:   "GET /api/queues/{vhost}/{name}/deletion",
		Summary: "Get what deleting a queue would remove",
		Role:    RoleManagement,
		Tenant:  OwnTenant,
		Audit:   NotAudited,
		Columns: true,
	})

	PauseQueue = declare[ObjectPath, NoContent](sectionQueues, Declaration{
		Route:   "POST /api/queues/{vhost}/{name}/pause",
		Summary: "Pause the deliveries of a queue",
		Role:    RoleManagement,
		Tenant:  OwnTenant,
		Audit:   AuditChange,
	})

	RetryQueue = declare[ObjectPath, *Retried](sectionQueues, Declaration{
		Route:   "POST /api/queues/{vhost}/{name}/retry",
		Summary: "End the delays of the messages that wait for a retry",
		Role:    RoleManagement,
		Tenant:  OwnTenant,
		Audit:   AuditChange,
	})

	ResumeQueue = declare[ObjectPath, NoContent](sectionQueues, Declaration{
		Route:   "POST /api/queues/{vhost}/{name}/resume",
		Summary: "Resume the deliveries of a queue",
		Role:    RoleManagement,
		Tenant:  OwnTenant,
		Audit:   AuditChange,
	})

	GetQueueHistory = declare[ObjectPath, []QueuePoint](sectionQueues, Declaration{
		Route:   "GET /api/queues/{vhost}/{name}/history",
		Summary: "Get a queue's rates and depth of the last hour",
		Role:    RoleManagement,
		Tenant:  OwnTenant,
		Audit:   NotAudited,
	})
)

// PutQueueRequest declares a queue.
type PutQueueRequest struct {
	ObjectPath
	Body QueueSettings
}

// DeleteQueueRequest deletes a queue.
type DeleteQueueRequest struct {
	ObjectPath
	IfUnused bool `query:"if-unused"` // Fails if the queue has consumers.
	IfEmpty  bool `query:"if-empty"`  // Fails if the queue has messages.
}

// Queue is an element of GET /api/queues. Share groups that are not declared queues
// are listed under their share address.
type Queue struct {
	Name         string         `json:"name"`
	VHost        string         `json:"vhost"`
	Type         string         `json:"type"`
	Durable      bool           `json:"durable"`
	AutoDelete   bool           `json:"auto_delete"`
	Exclusive    bool           `json:"exclusive"`
	Arguments    map[string]any `json:"arguments"`
	Policy       *string        `json:"policy"`
	OperatorPol  *string        `json:"operator_policy"`
	EffectivePol map[string]any `json:"effective_policy_definition"`
	Full         bool           `json:"full,omitempty"` // present only while the length limit refuses publishes
	DeliverySettings
	// Placement is "spread" or absent. For the queue of a spread topic, the replica fields describe partition 0.
	Placement string `json:"placement,omitempty"`
	SharedNames
	Replicas
	*QueueStats // nil while the state is down
}

// QueueStats holds the fields that a queue's leader provides.
type QueueStats struct {
	Transaction *OpenTransaction `json:"open_transaction,omitempty"`

	Consumers    int     `json:"consumers"`
	SingleActive *string `json:"single_active_consumer_tag"`
	ExclusiveTag *string `json:"exclusive_consumer_tag"`
	// DeliveryLimit is a number or "unlimited". Only quorum queues have it.
	DeliveryLimit any `json:"delivery_limit,omitempty"`
	// DeadLettering counts the unacknowledged messages whose dead letters wait for a target. A purge discards them.
	DeadLettering int64 `json:"messages_dead_lettering"`
	Depth
	MessageStats MessageStats `json:"message_stats"`
	Backlog
	Space
	Utilisation float64 `json:"consumer_utilisation"`
	Capacity    float64 `json:"consumer_capacity"` // RabbitMQ's newer name for the same value
	IdleSince   string  `json:"idle_since,omitempty"`
}

// Backlog holds the stored size and the age of a queue's messages.
type Backlog struct {
	Bytes           int64  `json:"message_bytes"`
	ReadyBytes      int64  `json:"message_bytes_ready"`
	UnackedBytes    int64  `json:"message_bytes_unacknowledged"`
	RAMBytes        int64  `json:"message_bytes_ram"`
	PersistentBytes int64  `json:"message_bytes_persistent"`
	Memory          int64  `json:"memory"`                 // 0, like message_bytes_ram: all queues share the node's buffers
	Head            *int64 `json:"head_message_timestamp"` // Unix seconds; null if the queue is empty
	OldestAge       int64  `json:"oldest_message_age_ms"`
}

// DeliverySettings holds what a list of queues says about their delivery. The details of a queue have all its settings.
type DeliverySettings struct {
	Paused  bool   `json:"paused"`
	OrderBy string `json:"order_by,omitempty"`
	Retry   *Retry `json:"delayed_retry,omitempty"`
	// LimitIgnored is set if a length limit with reject-publish does not apply, because the group is not the queue's own.
	LimitIgnored bool `json:"length_limit_ignored,omitempty"`
}

// Retry says when a returned or failed message is delivered again.
type Retry struct {
	Type       string `json:"type"`
	Min        int64  `json:"min"` // milliseconds
	Max        int64  `json:"max"`
	Multiplier int64  `json:"multiplier,omitempty"`
}

// QueueDetails is the response of GET /api/queues/{vhost}/{name}.
type QueueDetails struct {
	Queue
	RetentionInForce
	Settings   []EffectiveSetting `json:"effective_settings"`
	Owner      *ConnectionRef     `json:"owner_pid_details,omitempty"`
	Consumers  []Consumer         `json:"consumer_details"`
	Deliveries []struct{}         `json:"deliveries"`
	Incoming   []struct{}         `json:"incoming"`
}

// EffectiveSetting is the value that a setting has for a queue, after its arguments and policies are merged.
type EffectiveSetting struct {
	Name  string `json:"name"`  // the argument without its prefix x-
	Title string `json:"title"` // for people; it may change
	// Value is a number, a string or a boolean. A negative number means no limit.
	Value any    `json:"value"`
	Unit  string `json:"unit,omitempty"` // "ms" or "bytes"
	// Source is "argument", "policy", "operator policy" or "default". It is "adjusted" if the value that was asked for
	// cannot apply.
	Source string `json:"source"`
}

// QueueDeletion describes what deleting a queue would remove.
type QueueDeletion struct {
	Topic        string `json:"topic"`
	DeletesTopic bool   `json:"deletes_topic"`
	Bindings     int    `json:"bindings"`     // the number of bindings that would be deleted
	LogMessages  int64  `json:"log_messages"` // in the topic, including acknowledged ones
	Messages     int64  `json:"messages"`     // ready, delayed and unacknowledged
	Consumers    int    `json:"consumers"`
	// MayHaveScheduled is set if messages are scheduled for the queue, or if that is unknown. They are not in Messages, and
	// a deletion or a purge discards them.
	MayHaveScheduled bool `json:"may_have_scheduled,omitempty"`
	// Scheduled is the number of those messages. It is absent if they could not be counted.
	Scheduled int64 `json:"scheduled,omitempty"`
	// UnboundFrom names the exchanges that would stop feeding a topic that stays.
	UnboundFrom []string `json:"unbound_from,omitempty"`
}

// QueuePoint is an element of GET /api/queues/{vhost}/{name}/history. Rates are messages per
// second since the previous point.
type QueuePoint struct {
	Time        int64   `json:"timestamp"` // Unix milliseconds
	Ready       int64   `json:"messages_ready"`
	Unacked     int64   `json:"messages_unacknowledged"`
	PublishRate float64 `json:"publish_rate"`
	DeliverRate float64 `json:"deliver_rate"`
	AckRate     float64 `json:"ack_rate"`
	RejectRate  float64 `json:"reject_rate"`
}

// ResourceName identifies a queue, a topic or a shovel.
type ResourceName struct {
	Name  string `json:"name"`
	VHost string `json:"vhost"`
}

// Retried is the result of ending the delays of a queue.
type Retried struct {
	Messages int64 `json:"messages"` // that were waiting for a retry
}

// QueueSettings is the part of a definition that is also the body of PUT /api/queues/{vhost}/{name}.
type QueueSettings struct {
	Durable    Bool              `json:"durable"`
	AutoDelete Bool              `json:"auto_delete"`
	Exclusive  Bool              `json:"exclusive,omitempty"`
	Arguments  fieldtable.Object `json:"arguments"`
}
