package api

import (
	"encoding/json"

	"github.com/trivium-mq/trivium/kernel"
)

// The operations for reading logs without consuming.
var (
	GetLog = declare[LogPath, *Log](sectionMessages, Declaration{
		Route:   "GET /api/logs/{vhost}/{name}",
		Summary: "Get a log and its groups",
		Role:    RoleManagement,
		Tenant:  OwnTenant,
		Audit:   NotAudited,
		Columns: true,
	})

	BrowseMessages = declare[BrowseRequest, *BrowsedMessages](sectionMessages, Declaration{
		Route:   "GET /api/logs/{vhost}/{name}/messages",
		Summary: "Read a log without consuming",
		Role:    RoleManagement,
		Tenant:  OwnTenant,
		Audit:   AuditBrowse,
	})

	SearchMessages = declare[SearchRequest, *SearchResult](sectionMessages, Declaration{
		Route:   "GET /api/logs/{vhost}/{name}/search",
		Summary: "Search a log",
		Role:    RoleManagement,
		Tenant:  OwnTenant,
		Audit:   AuditBrowse,
	})

	GetMessageStates = declare[MessageStatesRequest, map[string]string](sectionMessages, Declaration{
		Route:       "GET /api/logs/{vhost}/{name}/states",
		Summary:     "Get the present states of some messages of a queue",
		Description: "The response has the state for each position, as in a search. It lacks those that have none, as in a topic.",
		Role:        RoleManagement,
		Tenant:      OwnTenant,
		Audit:       NotAudited,
	})

	FindMessages = declare[FindRequest, *FindResult](sectionMessages, Declaration{
		Route:   "GET /api/find/{vhost}",
		Summary: "Find the copies of a message in a tenant",
		Role:    RoleManagement,
		Tenant:  OwnTenant,
		Audit:   AuditBrowse,
	})
)

// LogPath names a log. The name is a share address or a topic name.
type LogPath struct {
	ObjectPath
	Kind string `query:"kind"` // plain, linked or filter. By default the first of these that exists.
}

// MessageLimits bounds a response with messages.
type MessageLimits struct {
	Count    *int `query:"count"`    // The maximum number of messages: 50 by default, and at most 500.
	Truncate *int `query:"truncate"` // Payload bytes per message. 64 KiB by default, and at most 16 MiB.
}

// BrowseRequest reads a log without consuming.
type BrowseRequest struct {
	LogPath
	MessageLimits
	From      string `query:"from"`      // last (the default), start, end, an offset or an RFC 3339 time.
	Partition *int   `query:"partition"` // Reads one partition. By default all are merged by timestamp.
	Cursor    string `query:"cursor"`    // The cursor of the previous response. It replaces from and partition.
}

// Conditions select messages. A message must meet all that are given.
type Conditions struct {
	Text        string   `query:"text"` // Text in the payload, a key or a header value.
	IgnoreCase  bool     `query:"ignore_case"`
	Key         string   `query:"key"`         // The whole record key or routing key.
	Topic       string   `query:"topic"`       // An MQTT filter for the topic that the message was published to.
	TraceParent string   `query:"traceparent"` // A W3C traceparent or its trace ID.
	Headers     []string `query:"header"`      // name or name=value.
	Fields      []string `query:"field"`       // path or path=value in a JSON payload.
	Where       string   `query:"where"`       // An expression as in SQL's WHERE, such as value > 80 or kind = 'vibration'.
	Since       string   `query:"since"`       // An RFC 3339 time.
	Until       string   `query:"until"`       // An RFC 3339 time, which is exclusive.
}

// SearchRequest searches a log.
type SearchRequest struct {
	LogPath
	MessageLimits
	Conditions
	ByArrival bool `query:"by_arrival"` // since and until refer to the arrival in this log, not to the timestamp.
	StateCondition
	Cursor string `query:"cursor"` // The cursor of the previous response. Send the same conditions again.
}

// StateCondition selects the messages of a queue or share group by their state in it.
type StateCondition struct {
	Unsettled bool `query:"unsettled"` // Only the messages that the queue has not settled.
	Settled   bool `query:"settled"`   // Only the messages that the queue has settled.
}

// MessageStatesRequest asks for the states of messages.
type MessageStatesRequest struct {
	LogPath
	At string `query:"at"` // Up to 500 positions, each a partition and an offset, as in 0:17,2:5.
}

// FindRequest searches all logs of a tenant that the user may read.
type FindRequest struct {
	TenantPath
	MessageLimits
	Conditions
	MessageID     string `query:"message_id"`
	CorrelationID string `query:"correlation_id"`
	Cursor        string `query:"cursor"` // The cursor of the previous response. Send the same conditions again.
}

// The messages of a response, and the payload of a message, must be the last field; see rest.WriteMessages.

// BrowsedMessages is a part of a log, oldest first.
type BrowsedMessages struct {
	Cursor   string           `json:"cursor"` // continues after the last message
	Messages []BrowsedMessage `json:"messages"`
}

// SearchResult holds the matches in a part of a log.
type SearchResult struct {
	SearchProgress
	Position int64 `json:"position"`
	// BehindTransaction is at least the number of messages that could not be searched, because they are in or behind an open
	// Kafka transaction. Add it up over the responses of a search.
	BehindTransaction int64            `json:"behind_transaction,omitempty"`
	Messages          []MatchedMessage `json:"messages"`
}

// MatchedMessage is a message that a search has found.
type MatchedMessage struct {
	// Arrived is when it was stored in this log, in Unix milliseconds. A message that is moved or dead-lettered keeps its
	// timestamp.
	Arrived int64 `json:"arrived"`
	BrowsedMessage
}

// FindResult holds the copies in some of a tenant's logs.
type FindResult struct {
	SearchProgress
	Position float64        `json:"position"` // the number of logs searched, including a fraction of the current log
	Skipped  []SkippedPlace `json:"skipped"`
	Denied   int            `json:"denied"` // the logs that this request has passed over, because the user may not read them
	Messages []FoundCopy    `json:"messages"`
}

// SearchProgress says how far a search has come.
type SearchProgress struct {
	Cursor       string `json:"cursor,omitempty"` // absent if the search is complete
	Scanned      int64  `json:"scanned"`          // the number of records examined
	ScannedBytes int64  `json:"scanned_bytes"`
	Undecoded    int64  `json:"undecoded"` // the payloads that were no JSON for a field, or gzip that could not be read whole
	Total        int64  `json:"total"`     // the value of position when the search is complete
}

// Excerpt is a payload, which may be truncated.
type Excerpt struct {
	Bytes     int    `json:"payload_bytes"`    // the size of the payload before truncation
	Encoding  string `json:"payload_encoding"` // "string", or "base64" if the payload is not UTF-8
	Truncated bool   `json:"truncated"`
	Payload   string `json:"payload"`
}

// BrowsedMessage is a message that was read without consuming it.
type BrowsedMessage struct {
	Partition  int32           `json:"partition"`
	Offset     int64           `json:"offset"`
	Timestamp  int64           `json:"timestamp"` // Unix milliseconds
	Protocol   string          `json:"protocol"`  // the publisher's protocol; HTTP publishes count as AMQP
	Exchange   string          `json:"exchange"`
	RoutingKey string          `json:"routing_key"`
	Key        string          `json:"key"`                  // Kafka record key, up to 64 KiB; invalid UTF-8 is replaced
	MQTTTopic  string          `json:"mqtt_topic,omitempty"` // the topic that it was first published to
	Properties json.RawMessage `json:"properties"`
	// Exact has the originals of the key, properties and headers that JSON cannot express. `trivium pub --json` reads it.
	Exact json.RawMessage `json:"exact,omitempty"`
	// State is ready, delayed, unacked or settled. A settled message was acknowledged, rejected, expired or purged.
	// State and Settled are absent for a topic that is not a queue.
	State   string `json:"state,omitempty"`
	Settled *bool  `json:"settled,omitempty"`
	Excerpt
}

// Place is where a copy is stored.
type Place struct {
	Kind string `json:"kind"`
	// Name is the name of the queue, topic, topic filter, MQTT topic or exchange.
	Name string `json:"name"`
	// TopicKind is the kind in /api/logs, for the places that are listed there.
	TopicKind string `json:"topic_kind,omitempty"`
}

// FoundCopy is a message of GET /api/find/{vhost}.
type FoundCopy struct {
	Place
	Arrived int64 `json:"arrived"`       // Unix milliseconds
	Due     int64 `json:"due,omitempty"` // when a delayed message is routed
	// Fingerprint is equal for the copies of one message that have been dead-lettered equally often.
	Fingerprint string      `json:"fingerprint"`
	DeadLetter  *DeadLetter `json:"dead_letter,omitempty"`
	Groups      []CopyState `json:"groups"`
	Incomplete  bool        `json:"incomplete,omitempty"` // there may be more groups
	BrowsedMessage
}

// DeadLetter is the newest entry of a dead letter's x-death.
type DeadLetter struct {
	Queue  string             `json:"queue"`
	Reason kernel.DeathReason `json:"reason"`
	Count  int64              `json:"count"`
	// Fingerprint is the fingerprint of the copy that was dead-lettered.
	Fingerprint string `json:"fingerprint"`
}

// SkippedPlace is a place that could not be searched completely.
type SkippedPlace struct {
	Place
	Reason string `json:"reason"`
	// BehindTransaction is set if the place was searched up to an open Kafka transaction. It is at least the number of
	// messages in or behind that transaction.
	BehindTransaction int64 `json:"behind_transaction,omitempty"`
}

// CopyState is the state of a copy for one of its readers.
type CopyState struct {
	// Kind is the kind of a group in /api/logs (queue, share, route, kafka or replay), or "session" for a subscription
	// of an MQTT session.
	Kind string `json:"kind"`
	Name string `json:"name"`
	// State is ready, unacked, delayed or settled, as in a BrowsedMessage.
	State    string `json:"state"`
	RetryAt  int64  `json:"retry_at,omitempty"` // Unix milliseconds
	Failures int32  `json:"failed_deliveries,omitempty"`
	Filter   string `json:"filter,omitempty"`  // the topic filter of a session's subscription
	Offline  bool   `json:"offline,omitempty"` // the session has no connection
	// MayBeDeadLettered is set for a settled copy in a queue with a dead-letter exchange. The queue does not remember
	// how a message has left it, so only the copy of a dead letter can tell.
	MayBeDeadLettered bool `json:"may_be_dead_lettered,omitempty"`
	// Consumer is the consumer that holds an unacked copy. For a Kafka group that has not committed the copy, it is the
	// member that is assigned the copy's partition. It is absent if the user may not see the consumer's connection.
	Consumer *LogConsumer `json:"consumer,omitempty"`
}

// Log is the response of GET /api/logs/{vhost}/{name}: the log behind a queue or
// topic, and the groups of all protocols that read it.
type Log struct {
	Topic
	Bounds  []Partition `json:"partition_details"`
	Groups  []LogGroup  `json:"group_details"`
	Omitted int         `json:"omitted_groups"` // the groups that are down, and those beyond 100 share groups or 100 Kafka groups
}

// LogGroup describes a share group or Kafka consumer group on one log.
type LogGroup struct {
	Name string `json:"name"` // as in /api/groups
	Kind string `json:"kind"` // queue, share, route, kafka, or replay for one stream consumer
	// TopicKind differs from the log's kind for shared MQTT subscriptions to the same name. They
	// read a log of their own, with other offsets.
	TopicKind  string        `json:"topic_kind"`
	Lag        int64         `json:"lag"` // includes unacknowledged messages
	Unacked    int64         `json:"messages_unacknowledged"`
	Members    int           `json:"members"`
	Partitions []Progress    `json:"partitions"`
	Consumers  []LogConsumer `json:"consumers"`
}

// LogConsumer describes a consumer of any protocol.
type LogConsumer struct {
	Protocol   kernel.Protocol `json:"protocol"`
	Name       string          `json:"name"` // client ID or consumer tag
	Host       string          `json:"peer_host"`
	Connection string          `json:"connection_name,omitempty"`
	GivenName  string          `json:"user_provided_name,omitempty"` // the name that the client gave its connection
	User       string          `json:"user,omitempty"`
	Prefetch   int             `json:"prefetch_count,omitempty"`
	Unacked    *int            `json:"messages_unacknowledged,omitempty"` // absent for consumers that only track offsets
	Waiting    bool            `json:"waiting,omitempty"`                 // another consumer is the single active consumer
	Partitions []int32         `json:"partitions,omitempty"`              // assigned by a Kafka consumer group
}
