package api

import "net/http"

// ReplayMessages is the operation for replays.
var ReplayMessages = declare[ReplayRequest, *Replay](sectionMessages, Declaration{
	Route:    "POST /api/logs/{vhost}/{name}/replay",
	Summary:  "Copy the stored messages that meet the conditions of a search",
	Role:     RoleManagement,
	Tenant:   OwnTenant,
	Audit:    AuditChange,
	Statuses: []int{http.StatusCreated},
})

// ReplayRequest starts a shovel that copies stored messages of a log.
type ReplayRequest struct {
	LogPath
	Conditions
	ByArrival bool `query:"by_arrival"` // since and until refer to the arrival in this log, not to the timestamp.
	StateCondition
	StartOnce
	Body ReplaySettings
}

// ReplaySettings names the target of a replay, which is a queue, a topic or an exchange.
type ReplaySettings struct {
	Queue    string  `json:"queue,omitempty"` // a queue or a topic
	Exchange *string `json:"exchange,omitempty"`
	Key      *string `json:"routing_key,omitempty"`
	VHost    string  `json:"vhost,omitempty"`   // the target's tenant; by default the source's tenant
	DryRun   bool    `json:"dry_run,omitempty"` // checks the request, and starts nothing
	Count    bool    `json:"count,omitempty"`   // lets a dry run count the messages, which takes up to a few seconds
}

// Replay describes a replay that has started, or that a dry run would start.
type Replay struct {
	Name  string `json:"name,omitempty"` // of the shovel; absent in a dry run
	VHost string `json:"vhost"`
	// Readers are the groups that read the target, or the queues, exchanges and MQTT subscribers that are bound to it. A dry run
	// adds the MQTT clients and shared subscriptions that a sample of the copies would reach.
	Readers []string `json:"readers"`
	// Oldest is the RFC 3339 time of the oldest stored message. It is absent unless since is earlier.
	Oldest string `json:"oldest,omitempty"`
	// Warning says that messages are left out, because they are in or behind an open Kafka transaction.
	Warning string `json:"warning,omitempty"`
	// Count is absent unless the request has asked for it.
	Count *TransferCount `json:"count,omitempty"`
}
