package api

// The operations for MQTT sessions, topics and retained messages.
var (
	ListMQTTSessions = declare[ListMQTTSessionsRequest, List[MQTTSession]](sectionMQTT, Declaration{
		Route:   "GET /api/mqtt/sessions[/{vhost}]",
		Summary: "List MQTT sessions",
		Role:    RoleManagement,
		Tenant:  OwnTenant,
		Audit:   NotAudited,
	})

	GetMQTTSession = declare[MQTTSessionPath, *MQTTSessionDetails](sectionMQTT, Declaration{
		Route:   "GET /api/mqtt/sessions/{vhost}/{client}",
		Summary: "Get an MQTT session",
		Role:    RoleManagement,
		Tenant:  OwnTenant,
		Audit:   NotAudited,
		Columns: true,
	})

	DeleteMQTTSession = declare[MQTTSessionPath, NoContent](sectionMQTT, Declaration{
		Route:   "DELETE /api/mqtt/sessions/{vhost}/{client}",
		Summary: "Delete an MQTT session",
		Role:    RoleManagement,
		Tenant:  OwnTenant,
		Audit:   AuditChange,

		Discards: true,
	})

	WatchTopics = declare[WatchTopicsRequest, *TopicActivityLine](sectionMQTT, Declaration{
		Route:     "GET /api/mqtt/topics/{vhost}",
		Summary:   "Watch MQTT topics, with a line of JSON each second",
		Role:      RoleManagement,
		Tenant:    OwnTenant,
		Audit:     AuditBrowse,
		MediaType: "application/x-ndjson",
	})

	ListRetainedTopics = declare[ListRetainedTopicsRequest, *RetainedTopics](sectionMQTT, Declaration{
		Route:   "GET /api/mqtt/retained-topics/{vhost}",
		Summary: "List the names of the topics that have a retained message",
		Role:    RoleManagement,
		Tenant:  OwnTenant,
		Audit:   AuditBrowse,
	})

	ListRetained = declare[ListRetainedRequest, *RetainedMessages](sectionMQTT, Declaration{
		Route:   "GET /api/mqtt/retained/{vhost}",
		Summary: "List retained messages",
		Role:    RoleManagement,
		Tenant:  OwnTenant,
		Audit:   AuditBrowse,
	})

	DeleteMatchingRetained = declare[RetainedFilter, *RetainedDeletion](sectionMQTT, Declaration{
		Route:   "DELETE /api/mqtt/retained/{vhost}",
		Summary: "Delete the retained messages that match a filter",
		Description: "Publishes an empty retained message to each matching topic that the user may read. " +
			"It stops after the first failure, whose reason says how many messages were deleted.",
		Role:     RoleManagement,
		Tenant:   OwnTenant,
		Audit:    AuditChange,
		Discards: true,
	})

	DeleteRetained = declare[RetainedPath, NoContent](sectionMQTT, Declaration{
		Route:   "DELETE /api/mqtt/retained/{vhost}/{topic}",
		Summary: "Delete a retained message",
		Role:    RoleManagement,
		Tenant:  OwnTenant,
		Audit:   AuditChange,

		Discards: true,
	})
)

// ListMQTTSessionsRequest selects MQTT sessions.
type ListMQTTSessionsRequest struct {
	TenantPath
	Prefix  string  `query:"prefix"` // A prefix of the client ID. This is the fastest filter.
	User    string  `query:"user"`
	Cursor  *string `query:"cursor"`  // Empty for the first page, and then the cursor of the previous page.
	Filters bool    `query:"filters"` // Adds the filters of each session.
}

// MQTTSessionPath names an MQTT session.
type MQTTSessionPath struct {
	TenantPath
	Client string `path:"client"` // A client ID.
}

// WatchTopicsRequest watches the topics of a filter, or the messages of one topic.
type WatchTopicsRequest struct {
	TenantPath
	Seconds *int   `query:"seconds"` // How long to watch: 1 by default, and at most 45.
	Filter  string `query:"filter"`  // An MQTT topic filter; # by default.
	Topic   string `query:"topic"`
	Search  string `query:"search"` // Keeps the topics of the filter that contain this text, ignoring case.
	// Whole gives whole payloads for the topics of the filter that contain this text, up to 256 KiB in a line.
	Whole string `query:"whole"`
}

// ListRetainedTopicsRequest selects the topics of retained messages.
type ListRetainedTopicsRequest struct {
	TenantPath
	Filter string `query:"filter"` // An MQTT topic filter; # by default.
	Search string `query:"search"` // Keeps the topics that contain this text, ignoring case.
	After  string `query:"after"`  // The field after of the previous response.
}

// RetainedTopics holds up to 25,000 topic names.
type RetainedTopics struct {
	Topics []string `json:"topics"`
	After  string   `json:"after,omitempty"` // Continues the list. It is absent at the end.
}

// ListRetainedRequest selects retained messages.
type ListRetainedRequest struct {
	TenantPath
	MessageLimits
	Filter string `query:"filter"` // An MQTT topic filter; # by default.
	After  string `query:"after"`  // The last topic of the previous response.
	// Topics are up to 100 topic names whose messages are listed, in this order, instead of those of a filter.
	Topics []string `query:"topic"`
}

// RetainedPath names a retained message.
type RetainedPath struct {
	TenantPath
	Topic string `path:"topic"`
}

// RetainedFilter selects retained messages for deletion.
type RetainedFilter struct {
	TenantPath
	Filter string `query:"filter"` // An MQTT topic filter, which is required.
}

// RetainedDeletion is the outcome of a deletion by filter.
type RetainedDeletion struct {
	Deleted int64 `json:"deleted"`
}

// RetainedMessages holds retained messages, by topic. Messages must be the last field; see rest.WriteMessages.
type RetainedMessages struct {
	More     bool       `json:"more"`
	Messages []Retained `json:"messages"`
}

// MQTTSessionDetails describes a single MQTT session.
type MQTTSessionDetails struct {
	MQTTSession
	Details []MQTTSubscription `json:"subscription_details"`
}

// MQTTSession is an element of GET /api/mqtt/sessions.
type MQTTSession struct {
	ClientID      string `json:"client_id"`
	VHost         string `json:"vhost"`
	DataGroup     uint32 `json:"data_group"`
	User          string `json:"user"`
	Connected     bool   `json:"connected"`
	Connection    string `json:"connection_name,omitempty"`
	Durable       bool   `json:"durable"`
	Expiry        int64  `json:"expiry_seconds"`          // -1 means never
	ExpiresAt     int64  `json:"expires_at,omitempty"`    // Unix milliseconds
	OfflineSince  int64  `json:"offline_since,omitempty"` // Unix milliseconds
	Subscriptions int    `json:"subscriptions"`
	// Filters has up to 4 KiB of the filters that are not shared, if a list was asked for them.
	Filters []string `json:"filters,omitempty"`
	// Ready and Unacked exclude shared subscriptions. They include the messages that only the connection has.
	Ready   int64 `json:"messages_ready"`
	Unacked int64 `json:"messages_unacknowledged"`
	// UnsentBytes is the size of the packets that wait for the client to read. Those with QoS 0 are in neither count.
	UnsentBytes int64 `json:"unsent_bytes,omitempty"`
	// Incomplete is set if a leader or the client's node did not answer, or could not count the messages.
	Incomplete bool `json:"incomplete,omitempty"`
}

// MQTTSubscription describes a subscription of an MQTT session.
type MQTTSubscription struct {
	Filter string `json:"filter"`
	QoS    uint32 `json:"qos"`
	// Storage is session, share or memory. The messages in memory are counted only for the session as a whole.
	Storage   string `json:"storage"`
	Topic     string `json:"topic,omitempty"` // the log of a shared subscription
	TopicKind string `json:"topic_kind,omitempty"`
	Ready     int64  `json:"messages_ready"`
	Unacked   int64  `json:"messages_unacknowledged"`
	SubscriptionDenial
}

// The values of SubscriptionDenial.Denied.
const (
	DeniedAll  = "all"
	DeniedSome = "some"
)

// SubscriptionDenial says that the user of a subscription may not read its messages. It is empty otherwise.
type SubscriptionDenial struct {
	// Denied is all if the subscription gets none of the messages in question, and some if it may get a part.
	Denied string `json:"denied,omitempty"`
	// Decision names the missing permission and the rule. Only administrators get it.
	Decision string `json:"decision,omitempty"`
}

// Retained describes a retained message.
type Retained struct {
	Topic     string `json:"topic"`
	QoS       int    `json:"qos"`
	Timestamp int64  `json:"timestamp,omitempty"`  // Unix milliseconds
	ExpiresAt int64  `json:"expires_at,omitempty"` // Unix milliseconds

	ContentType     string `json:"content_type,omitempty"`
	ContentEncoding string `json:"content_encoding,omitempty"`
	Excerpt
}

// TopicActivityLine is a line of GET /api/mqtt/topics/{vhost}.
type TopicActivityLine struct {
	Millis  int64           `json:"interval_ms"`
	Topics  []TopicActivity `json:"topics"`
	Omitted int64           `json:"omitted"` // the number of messages that topics leaves out
}

// TopicActivity counts the messages of a topic, and has the last of them.
type TopicActivity struct {
	Topic    string `json:"topic"`
	Messages int64  `json:"messages"`
	// Retain, ContentType and ContentEncoding are those of the last message of the interval.
	Retain          bool   `json:"retain,omitempty"`
	ContentType     string `json:"content_type,omitempty"`
	ContentEncoding string `json:"content_encoding,omitempty"`
	Excerpt
}
