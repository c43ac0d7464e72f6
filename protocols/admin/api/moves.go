package api

import (
	"net/http"

	"github.com/trivium-mq/trivium/kernel/rules/predicate"
)

// The operations for moves and redrives.
var (
	MoveMessages = declare[MoveRequest, *ResourceName](sectionQueues, Declaration{
		Route:    "POST /api/queues/{vhost}/{name}/move",
		Summary:  "Move the messages of a queue",
		Role:     RoleManagement,
		Tenant:   OwnTenant,
		Audit:    AuditChange,
		Statuses: []int{http.StatusCreated},
	})

	PreviewRedrive = declare[ObjectPath, *RedrivePreview](sectionQueues, Declaration{
		Route:   "GET /api/queues/{vhost}/{name}/redrive",
		Summary: "Get whether a queue holds dead letters",
		Role:    RoleManagement,
		Tenant:  OwnTenant,
		Audit:   NotAudited,
	})

	Redrive = declare[RedriveRequest, *StartedRedrive](sectionQueues, Declaration{
		Route:    "POST /api/queues/{vhost}/{name}/redrive",
		Summary:  "Return dead letters to their queues",
		Role:     RoleManagement,
		Tenant:   OwnTenant,
		Audit:    AuditChange,
		Statuses: []int{http.StatusCreated},
	})
)

// MoveRequest starts a shovel that moves the messages of a queue.
type MoveRequest struct {
	ObjectPath
	StartOnce
	Body MoveSettings
}

// MoveSettings names the target of a move, which is a queue or an exchange.
type MoveSettings struct {
	Queue    string  `json:"queue,omitempty"`
	Exchange *string `json:"exchange,omitempty"`
	Key      *string `json:"routing_key,omitempty"`
	VHost    string  `json:"vhost,omitempty"` // the target's tenant; by default the source's tenant
	// Failing moves only the messages that have exceeded the default delivery limit of a quorum queue.
	Failing bool `json:"failing,omitempty"`
	MessageSelection
}

// RedriveRequest starts a shovel that returns dead letters to their queues.
type RedriveRequest struct {
	ObjectPath
	StartOnce
	Body RedriveSettings
}

// RedriveSettings is the body of a RedriveRequest.
type RedriveSettings struct {
	MessageSelection
	DryRun bool `json:"dry_run,omitempty"` // counts the messages, and starts nothing
}

// StartedRedrive describes a redrive that has started, or that a dry run would start.
type StartedRedrive struct {
	Name  string `json:"name,omitempty"` // of the shovel; absent in a dry run
	VHost string `json:"vhost"`
	// Warning says that messages are left out, because they are in or behind an open Kafka transaction.
	Warning string         `json:"warning,omitempty"`
	Count   *TransferCount `json:"count,omitempty"` // only in a dry run
}

// MessageSelection selects the messages of a move or a redrive.
type MessageSelection struct {
	Filter predicate.Spec `json:"filter,omitzero"`
}

// RedrivePreview says whether a redrive may have work to do.
type RedrivePreview struct {
	// DeadLetters is true if dead letters are routed to the queue, or if one of its oldest messages is a dead letter.
	DeadLetters bool `json:"dead_letters"`
}
