package api

import (
	"encoding/json"

	"github.com/trivium-mq/trivium/kernel/rules/fieldtable"
)

// The operations for publishing and getting messages.
var (
	Publish = declare[PublishRequest, *Published](sectionMessages, Declaration{
		Route:            "POST /api/publish/{vhost}",
		Summary:          "Publish the body to an MQTT topic, a queue, an exchange or a Kafka topic",
		Description:      publishDescription,
		Role:             RoleAnyUser,
		Tenant:           AnyTenant,
		Audit:            NotAudited,
		Unmetered:        true,
		HandlerReadsBody: true,
	})

	PublishToExchange = declare[PublishToExchangeRequest, *Published](sectionMessages, Declaration{
		Route:            "POST /api/exchanges/{vhost}/{name}/publish",
		Summary:          "Publish a message",
		Role:             RoleManagement,
		Tenant:           OwnTenant,
		Audit:            NotAudited,
		Lenient:          true,
		HandlerReadsBody: true,
	})

	GetMessages = declare[GetMessagesRequest, []Message](sectionMessages, Declaration{
		Route:   "POST /api/queues/{vhost}/{name}/get",
		Summary: "Get messages from a queue",
		Role:    RoleManagement,
		Tenant:  OwnTenant,
		Audit:   AuditBrowse,
		Lenient: true,
	})
)

const publishDescription = "It needs the permission that the same publish needs in its own protocol. " +
	"The query has exactly one of mqtt_topic, queue, exchange and kafka_topic. " +
	"Errors have the statuses 400, 401, 403, 404, 408, 413, 429 and 503."

// PublishRequest publishes its body as one message.
type PublishRequest struct {
	TenantPath
	Destination

	ContentType     string   `header:"Content-Type"`
	ContentEncoding []string `header:"Content-Encoding"` // becomes the content encoding of the message
	IdempotencyKey  string   `header:"Idempotency-Key"`  // forms the deduplication ID, with the user and the destination
	TraceParent     string   `header:"traceparent"`
	TraceState      string   `header:"tracestate"`
	DeliveryTime    string   `header:"x-opt-delivery-time"` // Unix milliseconds; quorum queues get the message at that time

	Body Bytes
}

// Destination is where a PublishRequest sends its message.
type Destination struct {
	MQTTTopic  *string `query:"mqtt_topic"`
	QoS        *string `query:"qos"`    // 0, 1 or 2, only with mqtt_topic; the default is 1
	Retain     *bool   `query:"retain"` // only with mqtt_topic
	Queue      *string `query:"queue"`
	Exchange   *string `query:"exchange"`
	RoutingKey *string `query:"routing_key"` // only with exchange
	KafkaTopic *string `query:"kafka_topic"`
	Key        *string `query:"key"`    // the record key; not with mqtt_topic
	Expiry     *string `query:"expiry"` // a duration with its unit, such as 30s; not with kafka_topic
}

// PublishToExchangeRequest publishes a message in RabbitMQ's format.
type PublishToExchangeRequest struct {
	ObjectPath
	Body Publishing
}

// Publishing is the body of a PublishToExchangeRequest. All its fields are required.
type Publishing struct {
	Key        *string            `json:"routing_key"`
	Payload    *string            `json:"payload"`
	Encoding   *string            `json:"payload_encoding"` // string or base64
	Properties *fieldtable.Object `json:"properties"`
}

// Published is the response to a publish.
type Published struct {
	Routed bool `json:"routed"` // false if nothing has received the message
	// Logged is set if the message was not routed, but an exchange log has stored it. Only a publish to an exchange in
	// RabbitMQ's format reports that.
	Logged bool `json:"logged,omitempty"`
}

// GetMessagesRequest takes messages from a queue.
type GetMessagesRequest struct {
	ObjectPath
	Body GetSettings
}

// GetSettings is the body of a GetMessagesRequest. Only truncate is optional.
type GetSettings struct {
	Count    *Int    `json:"count"`
	AckMode  *string `json:"ackmode"`  // ack_requeue_true, ack_requeue_false, reject_requeue_true or reject_requeue_false
	Encoding *string `json:"encoding"` // auto or base64
	Truncate *Int    `json:"truncate,omitempty"`
}

// Message is a message that was taken from a queue. Its payload must be the last field; see rest.WriteMessages.
type Message struct {
	Bytes       int             `json:"payload_bytes"`
	Redelivered bool            `json:"redelivered"`
	Exchange    string          `json:"exchange"`
	Key         string          `json:"routing_key"`
	Count       int64           `json:"message_count"`
	Properties  json.RawMessage `json:"properties"`
	Encoding    string          `json:"payload_encoding"`
	Truncated   bool            `json:"truncated,omitempty"` // the payload has fewer than payload_bytes
	Payload     string          `json:"payload"`
}
