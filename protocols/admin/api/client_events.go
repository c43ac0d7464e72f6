package api

import (
	"net/http"
	"time"

	"github.com/trivium-mq/trivium/kernel"
)

// The operations for diagnosing clients.
var (
	GetHistory = declare[HistoryRequest, []HistoryPoint](sectionClients, Declaration{
		Route:   "GET /api/history",
		Summary: "Get the rates and depth of the last hour",
		Role:    RoleMonitoring,
		Audit:   NotAudited,
	})

	ListClientEvents = declare[ListClientEventsRequest, []ClientEvent](sectionClients, Declaration{
		Route:   "GET /api/client-events",
		Summary: "List recent logins, refusals and disconnects",
		Role:    RoleManagement,
		Audit:   NotAudited,
	})

	StartTrace = declare[StartTraceRequest, *StartedTrace](sectionClients, Declaration{
		Route:    "POST /api/packet-traces",
		Summary:  "Start a trace of a client's packets",
		Role:     RoleNodeAdministrator,
		Audit:    AuditChange,
		Statuses: []int{http.StatusCreated},
	})

	ReadTrace = declare[ReadTraceRequest, *TracedPackets](sectionClients, Declaration{
		Route:   "GET /api/packet-traces/{id}",
		Summary: "Read a trace",
		Role:    RoleNodeAdministrator,
		Audit:   NotAudited,
	})

	StopTrace = declare[IDPath, NoContent](sectionClients, Declaration{
		Route:   "DELETE /api/packet-traces/{id}",
		Summary: "End a trace",
		Role:    RoleNodeAdministrator,
		Audit:   AuditChange,
	})
)

// HistoryRequest selects points of the history.
type HistoryRequest struct {
	Since int64 `query:"since"` // Returns only the points after this time, in Unix milliseconds.
}

// ListClientEventsRequest selects client events.
type ListClientEventsRequest struct {
	VHost    string `query:"vhost"`
	User     string `query:"user"`
	ClientID string `query:"client_id"`
	Address  string `query:"address"`
	Search   string `query:"search"`
	Count    *int   `query:"count"` // The maximum number of events: 100 by default, and at most 1,000.
}

// StartTraceRequest starts a packet trace on all nodes.
type StartTraceRequest struct {
	Body TraceSettings
}

// TraceSettings selects the clients of a packet trace.
type TraceSettings struct {
	VHost    string `json:"vhost,omitempty"`
	User     string `json:"user,omitempty"`
	ClientID string `json:"client_id,omitempty"`
	Seconds  *int32 `json:"seconds,omitempty"` // the duration of the trace; 60 by default
}

// StartedTrace identifies a packet trace.
type StartedTrace struct {
	ID           string   `json:"id"`
	MissingNodes []string `json:"missing_nodes"`
}

// ReadTraceRequest reads the packets after a cursor, and frees those before it.
type ReadTraceRequest struct {
	IDPath
	Cursor string `query:"cursor"` // The cursor of the previous response.
}

// TracedPackets is a part of a packet trace.
type TracedPackets struct {
	Cursor       string         `json:"cursor"`
	Ended        bool           `json:"ended"`
	MissingNodes []string       `json:"missing_nodes"`
	Packets      []TracedPacket `json:"packets"`
	Skipped      uint64         `json:"skipped"`
}

// ClientEvent is an element of GET /api/client-events.
type ClientEvent struct {
	Time     int64  `json:"timestamp"` // Unix milliseconds
	Event    string `json:"event"`
	Reason   string `json:"reason,omitempty"`
	Count    int32  `json:"count"`
	Protocol string `json:"protocol"`
	ClientID string `json:"client_id"`
	User     string `json:"user"`
	VHost    string `json:"vhost"`
	Host     string `json:"peer_host"`
	Port     int    `json:"peer_port"`
	Node     string `json:"node"`
}

// TracedPacket is an element of the packets of GET /api/packet-traces/{id}.
type TracedPacket struct {
	Time      time.Time `json:"time"`
	Node      string    `json:"node"`
	Protocol  string    `json:"protocol"`
	VHost     string    `json:"vhost"`
	User      string    `json:"user"`
	ClientID  string    `json:"client_id"`
	Peer      string    `json:"peer"`
	Direction string    `json:"direction"`
	Name      string    `json:"packet"`
	Size      int64     `json:"bytes"`
	Fields    string    `json:"fields"`
	Content   string    `json:"content,omitempty"`
	Hidden    bool      `json:"content_hidden,omitempty"` // set if the user may not read the content
}

// HistoryPoint holds the cluster's totals at one time.
type HistoryPoint struct {
	Time      int64                             `json:"timestamp"` // Unix milliseconds
	Ready     int64                             `json:"messages_ready"`
	Unacked   int64                             `json:"messages_unacknowledged"`
	Protocols map[kernel.Protocol]ProtocolPoint `json:"protocols"`
}

// ProtocolPoint holds one protocol's traffic. Rates are messages per second.
type ProtocolPoint struct {
	PublishRate float64 `json:"publish_rate"`
	DeliverRate float64 `json:"deliver_rate"`
	Connections int64   `json:"connections"`
}
