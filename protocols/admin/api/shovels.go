package api

import (
	"encoding/json"

	"github.com/trivium-mq/trivium/kernel/rules/predicate"
)

// The operations for shovels and RabbitMQ's other runtime parameters.
var (
	ListParameters = declare[NoParameters, List[ShovelParameter]](sectionShovels, Declaration{
		Route:   "GET /api/parameters",
		Summary: "List the settings of shovels",
		Role:    RolePolicymaker,
		Audit:   NotAudited,
		Lenient: true,
	})

	ListShovelParameters = declare[TenantPath, List[ShovelParameter]](sectionShovels, Declaration{
		Route:   "GET /api/parameters/shovel[/{vhost}]",
		Summary: "List the settings of shovels",
		Role:    RolePolicymaker,
		Tenant:  OwnTenant,
		Audit:   NotAudited,
		Lenient: true,
	})

	GetShovelParameter = declare[GetShovelParameterRequest, *ShovelParameter](sectionShovels, Declaration{
		Route:   "GET /api/parameters/shovel/{vhost}/{name}",
		Summary: "Get the settings of a shovel",
		Role:    RolePolicymaker,
		Tenant:  OwnTenant,
		Audit:   NotAudited,
		Lenient: true,
		Columns: true,
	})

	PutShovelParameter = declare[PutShovelRequest, PutResult](sectionShovels, Declaration{
		Route:       "PUT /api/parameters/shovel/{vhost}/{name}",
		Summary:     "Create or change a shovel",
		Description: shovelValueDescription,
		Role:        RolePolicymaker,
		Tenant:      OwnTenant,
		Audit:       AuditChange,
		Lenient:     true,

		Conditional: true,
	})

	DeleteShovelParameter = declare[ObjectPath, NoContent](sectionShovels, Declaration{
		Route:   "DELETE /api/parameters/shovel/{vhost}/{name}",
		Summary: "Delete a shovel",
		Role:    RolePolicymaker,
		Tenant:  OwnTenant,
		Audit:   AuditChange,
		Lenient: true,

		Discards: true,
	})

	ListOtherParameters = declare[ComponentPath, List[struct{}]](sectionShovels, Declaration{
		Route:   "GET /api/parameters/{component}[/{vhost}]",
		Summary: "List other parameters than shovels, of which there are none",
		Role:    RolePolicymaker,
		Tenant:  OwnTenant,
		Audit:   NotAudited,
		Lenient: true,
	})

	GetOtherParameter = declare[ParameterPath, NoContent](sectionShovels, Declaration{
		Route:   "GET /api/parameters/{component}/{vhost}/{name}",
		Summary: "Not supported",
		Role:    RolePolicymaker,
		Tenant:  OwnTenant,
		Audit:   NotAudited,
		Lenient: true,
	})

	PutOtherParameter = declare[ParameterPath, NoContent](sectionShovels, Declaration{
		Route:   "PUT /api/parameters/{component}/{vhost}/{name}",
		Summary: "Not supported",
		Role:    RolePolicymaker,
		Tenant:  OwnTenant,
		Audit:   AuditChange,
		Lenient: true,
	})

	DeleteOtherParameter = declare[ParameterPath, NoContent](sectionShovels, Declaration{
		Route:   "DELETE /api/parameters/{component}/{vhost}/{name}",
		Summary: "Not supported",
		Role:    RolePolicymaker,
		Tenant:  OwnTenant,
		Audit:   AuditChange,
		Lenient: true,
	})

	ListShovels = declare[TenantPath, List[Shovel]](sectionShovels, Declaration{
		Route:   "GET /api/shovels[/{vhost}]",
		Summary: "List shovels",
		Role:    RoleManagement,
		Tenant:  OwnTenant,
		Audit:   NotAudited,
		Lenient: true,
	})

	GetShovel = declare[ObjectPath, *Shovel](sectionShovels, Declaration{
		Route:   "GET /api/shovels/vhost/{vhost}/{name}",
		Summary: "Get a shovel",
		Role:    RoleManagement,
		Tenant:  OwnTenant,
		Audit:   NotAudited,
		Lenient: true,
		Columns: true,
	})

	DeleteShovel = declare[ObjectPath, NoContent](sectionShovels, Declaration{
		Route:   "DELETE /api/shovels/vhost/{vhost}/{name}",
		Summary: "Delete a shovel",
		Role:    RoleManagement,
		Tenant:  OwnTenant,
		Audit:   AuditChange,
		Lenient: true,

		Discards: true,
	})

	RestartShovel = declare[ObjectPath, NoContent](sectionShovels, Declaration{
		Route:   "DELETE /api/shovels/vhost/{vhost}/{name}/restart",
		Summary: "Restart a shovel",
		Role:    RoleManagement,
		Tenant:  OwnTenant,
		Audit:   AuditChange,
		Lenient: true,
	})

	StartShovel = declare[ObjectPath, NoContent](sectionShovels, Declaration{
		Route:   "POST /api/shovels/vhost/{vhost}/{name}/start",
		Summary: "Start a shovel",
		Role:    RoleManagement,
		Tenant:  OwnTenant,
		Audit:   AuditChange,
	})

	StopShovel = declare[ObjectPath, NoContent](sectionShovels, Declaration{
		Route:   "POST /api/shovels/vhost/{vhost}/{name}/stop",
		Summary: "Stop a shovel",
		Role:    RoleManagement,
		Tenant:  OwnTenant,
		Audit:   AuditChange,
	})
)

const shovelValueDescription = "Another broker or a webhook needs the tag administrator. " +
	"The value has the keys of RabbitMQ's dynamic shovels, src-filter, which is a MessageFilter, otherwise-queue and state-topic. " +
	"A webhook has an http or https dest-uri, and may have dest-secret, dest-headers, dest-concurrency, " +
	"dest-max-attempts, dest-timeout, dest-cacertfile, dest-certfile and dest-keyfile."

// GetShovelParameterRequest reads the settings of a shovel.
type GetShovelParameterRequest struct {
	ObjectPath
	Redact bool `query:"redact"` // Gives an administrator REDACTED in place of the secrets too. A PUT with that value keeps them.
}

// PutShovelRequest creates or replaces a shovel.
type PutShovelRequest struct {
	ObjectPath
	Body ShovelSettings
}

// ShovelSettings is the body of a PutShovelRequest.
type ShovelSettings struct {
	Value   json.RawMessage `json:"value"`
	Stopped Bool            `json:"stopped,omitempty"`
	// User is the user whose permissions the shovel has, by default the caller. Only an administrator may name another
	// user.
	User string `json:"user,omitempty"`
}

// ComponentPath names a kind of RabbitMQ's runtime parameters.
type ComponentPath struct {
	Component string `path:"component"`
	TenantPath
}

// ParameterPath names one of RabbitMQ's runtime parameters.
type ParameterPath struct {
	Component string `path:"component"`
	ObjectPath
}

// Shovel describes a shovel and its progress, with RabbitMQ's names where it has the field.
type Shovel struct {
	Name         string          `json:"name"`
	VHost        string          `json:"vhost"`
	Type         string          `json:"type"` // dynamic, move, redrive, replay or migration
	User         string          `json:"user"`
	OutlivesUser bool            `json:"outlives_user"`
	Node         string          `json:"node,omitempty"`
	Filter       *predicate.Spec `json:"filter,omitempty"`
	Remote       bool            `json:"remote"`

	// OtherwiseQueue gets the messages that the filter does not select. It is in the tenant of the dead-letter queue.
	OtherwiseQueue string `json:"otherwise_queue,omitempty"`
	StateTopic     string `json:"state_topic,omitempty"` // at the other MQTT broker

	SourceProtocol string  `json:"src_protocol"`
	SourceURI      string  `json:"src_uri"`
	SourceQueue    string  `json:"src_queue,omitempty"`
	SourceExchange *string `json:"src_exchange,omitempty"`
	SourceKey      *string `json:"src_exchange_key,omitempty"`
	SourceTopic    string  `json:"src_topic,omitempty"`
	TargetProtocol string  `json:"dest_protocol"`
	TargetURI      string  `json:"dest_uri"`
	TargetQueue    string  `json:"dest_queue,omitempty"`
	TargetExchange *string `json:"dest_exchange,omitempty"`
	TargetKey      *string `json:"dest_exchange_key,omitempty"`
	TargetTopic    string  `json:"dest_topic,omitempty"`

	State     string `json:"state"`
	Reason    string `json:"reason,omitempty"`
	LastError string `json:"last_error,omitempty"`
	Warning   string `json:"warning,omitempty"`
	Moved     uint64 `json:"forwarded"`
	Refused   uint64 `json:"refused"`
	Looped    uint64 `json:"looped"`
	Lag       *int64 `json:"lag"` // messages that wait at the source; null if unknown
	Created   string `json:"timestamp"`

	// TargetFull is set if the shovel is blocked until a target queue is below its length limit.
	TargetFull bool `json:"target_full,omitempty"`
	// TargetDropped counts the messages that the length limit of a target queue has dropped or dead-lettered during a move,
	// redrive or replay. They may be its own or others.
	TargetDropped uint64 `json:"target_dropped,omitempty"`
	// Collected counts the messages in the shovel's own queue, which its deletion discards, or is -1 if that is unknown.
	// It is absent unless the source is an exchange or an MQTT filter of this cluster.
	Collected *int64 `json:"collected,omitempty"`

	Unroutable      uint64 `json:"unroutable"`
	DeadLettered    uint64 `json:"dead_lettered"`
	Filtered        uint64 `json:"filtered"`                    // messages that did not match the filter
	Expired         uint64 `json:"expired"`                     // messages whose MQTT expiry passed while the shovel held them
	DeadLetterQueue string `json:"dead_letter_queue,omitempty"` // the queue is created for its first message
	DeadLetterVHost string `json:"dead_letter_vhost,omitempty"`
}

// RuntimeParameter is a runtime parameter in a response, or the exported limits of a virtual host.
type RuntimeParameter struct {
	VHost     string `json:"vhost,omitempty"`
	Component string `json:"component"`
	Name      string `json:"name"`
	Value     any    `json:"value"`
}

// ShovelParameter is a shovel in /api/parameters and in definitions files. RabbitMQ ignores the
// last four fields.
type ShovelParameter struct {
	RuntimeParameter
	User     string          `json:"user,omitempty"`
	Stopped  bool            `json:"stopped,omitempty"`
	Orphaned Bool            `json:"orphaned,omitempty"` // the user was deleted
	Kept     KeptPermissions `json:"kept_permissions,omitempty"`
}
