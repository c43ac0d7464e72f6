package api

// The operations for connections, channels and consumers.
var (
	ListConnections = declare[ListConnectionsRequest, List[Connection]](sectionClients, Declaration{
		Route:   "GET /api/connections",
		Summary: "List connections",
		Role:    RoleManagement,
		Audit:   NotAudited,
		Lenient: true,
	})

	ListVHostConnections = declare[ListVHostConnectionsRequest, List[Connection]](sectionClients, Declaration{
		Route:   "GET /api/vhosts/{vhost}/connections",
		Summary: "List the connections of a tenant",
		Role:    RoleManagement,
		Tenant:  OwnTenant,
		Audit:   NotAudited,
		Lenient: true,
	})

	ListUserConnections = declare[ListUserConnectionsRequest, List[Connection]](sectionClients, Declaration{
		Route:   "GET /api/connections/username/{user}",
		Summary: "List the connections of a user",
		Role:    RoleManagement,
		Audit:   NotAudited,
		Lenient: true,
	})

	CloseUserConnections = declare[CloseUserConnectionsRequest, NoContent](sectionClients, Declaration{
		Route:   "DELETE /api/connections/username/{user}",
		Summary: "Close the connections of a user",
		Role:    RoleManagement,
		Audit:   AuditChange,
		Lenient: true,
	})

	GetConnection = declare[NamePath, *Connection](sectionClients, Declaration{
		Route:   "GET /api/connections/{name}",
		Summary: "Get a connection",
		Role:    RoleManagement,
		Audit:   NotAudited,
		Lenient: true,
		Columns: true,
	})

	CloseConnection = declare[CloseConnectionRequest, NoContent](sectionClients, Declaration{
		Route:   "DELETE /api/connections/{name}",
		Summary: "Close a connection",
		Role:    RoleManagement,
		Audit:   AuditChange,
		Lenient: true,
	})

	ListChannels = declare[NoParameters, List[Channel]](sectionClients, Declaration{
		Route:   "GET /api/channels",
		Summary: "List channels",
		Role:    RoleManagement,
		Audit:   NotAudited,
		Lenient: true,
	})

	ListVHostChannels = declare[TenantPath, List[Channel]](sectionClients, Declaration{
		Route:   "GET /api/vhosts/{vhost}/channels",
		Summary: "List the channels of a tenant",
		Role:    RoleManagement,
		Tenant:  OwnTenant,
		Audit:   NotAudited,
		Lenient: true,
	})

	ListConnectionChannels = declare[NamePath, List[Channel]](sectionClients, Declaration{
		Route:   "GET /api/connections/{name}/channels",
		Summary: "List the channels of a connection",
		Role:    RoleManagement,
		Audit:   NotAudited,
		Lenient: true,
	})

	GetChannel = declare[NamePath, *Channel](sectionClients, Declaration{
		Route:   "GET /api/channels/{name}",
		Summary: "Get a channel",
		Role:    RoleManagement,
		Audit:   NotAudited,
		Lenient: true,
		Columns: true,
	})

	ListConsumers = declare[TenantPath, List[Consumer]](sectionClients, Declaration{
		Route:   "GET /api/consumers[/{vhost}]",
		Summary: "List consumers",
		Role:    RoleManagement,
		Tenant:  OwnTenant,
		Audit:   NotAudited,
		Lenient: true,
	})
)

// ListConnectionsRequest selects connections.
type ListConnectionsRequest struct {
	Search string `query:"search"` // Keeps connections with this text in their address, client ID, name or user.
}

// ListVHostConnectionsRequest selects connections of a tenant.
type ListVHostConnectionsRequest struct {
	TenantPath
	ListConnectionsRequest
}

// ListUserConnectionsRequest selects connections of a user.
type ListUserConnectionsRequest struct {
	UserPath
	ListConnectionsRequest
}

// CloseConnectionRequest closes a connection.
type CloseConnectionRequest struct {
	NamePath
	Reason string `header:"X-Reason"` // The client is told this text.
}

// CloseUserConnectionsRequest closes the connections of a user.
type CloseUserConnectionsRequest struct {
	UserPath
	Reason string `header:"X-Reason"` // The clients are told this text.
}

// Connection describes a client connection.
type Connection struct {
	Name      string         `json:"name"`
	Given     string         `json:"user_provided_name,omitempty"`
	ClientID  string         `json:"client_id,omitempty"`
	Container string         `json:"container_id,omitempty"` // set only for AMQP 1.0
	Number    uint64         `json:"connection_id"`
	Node      string         `json:"node"`
	VHost     string         `json:"vhost"`
	User      string         `json:"user"`
	By        string         `json:"user_who_performed_action"`
	Protocol  string         `json:"protocol"`
	Mechanism string         `json:"auth_mechanism"`
	State     string         `json:"state"`
	Type      string         `json:"type"`
	Channels  int            `json:"channels"`
	Consumers int            `json:"consumer_count"`
	At        int64          `json:"connected_at"` // Unix milliseconds
	Timeout   int            `json:"timeout"`      // heartbeat interval in seconds
	PeerHost  string         `json:"peer_host"`
	PeerPort  int            `json:"peer_port"`
	Host      string         `json:"host"`
	Port      int            `json:"port"`
	SSL       bool           `json:"ssl"`
	Client    map[string]any `json:"client_properties"`

	TLSVersion  string `json:"ssl_protocol,omitempty"`
	TLSCipher   string `json:"ssl_cipher,omitempty"`
	PeerSubject string `json:"peer_cert_subject,omitempty"`
	PeerIssuer  string `json:"peer_cert_issuer,omitempty"`

	Received        int64 `json:"recv_oct"`
	ReceivedDetails Rate  `json:"recv_oct_details"`
	Sent            int64 `json:"send_oct"`
	SentDetails     Rate  `json:"send_oct_details"`
}

// Channel describes an AMQP channel.
type Channel struct {
	Name         string        `json:"name"`
	Number       int           `json:"number"`
	Connection   ConnectionRef `json:"connection_details"`
	Node         string        `json:"node"`
	VHost        string        `json:"vhost"`
	User         string        `json:"user"`
	By           string        `json:"user_who_performed_action"`
	State        string        `json:"state"`
	Consumers    int           `json:"consumer_count"`
	Unacked      int           `json:"messages_unacknowledged"`
	Prefetch     int           `json:"prefetch_count"`
	Confirm      bool          `json:"confirm"`
	Tx           bool          `json:"transactional"`
	Unconfirmed  int           `json:"messages_unconfirmed"`
	MessageStats ChannelStats  `json:"message_stats"`
	Links        []Link        `json:"links,omitempty"`
}

// Link describes a link of an AMQP 1.0 session.
type Link struct {
	Name    string `json:"name"`
	Role    string `json:"role"`    // the client's role: sender or receiver
	Address string `json:"address"` // empty if each message has its own address
}

// ChannelStats holds the message counters of a channel. Ack includes rejections.
type ChannelStats struct {
	Publish           int64 `json:"publish"`
	PublishDetails    Rate  `json:"publish_details"`
	Confirm           int64 `json:"confirm"`
	ConfirmDetails    Rate  `json:"confirm_details"`
	DeliverGet        int64 `json:"deliver_get"`
	DeliverGetDetails Rate  `json:"deliver_get_details"`
	Ack               int64 `json:"ack"`
	AckDetails        Rate  `json:"ack_details"`
}

// ConnectionRef identifies the connection of a channel or of an exclusive queue.
type ConnectionRef struct {
	Name string `json:"name"`
	Host string `json:"peer_host"`
	Port int    `json:"peer_port"`
}

// Consumer describes a consumer.
type Consumer struct {
	Tag         string         `json:"consumer_tag"`
	Queue       ResourceName   `json:"queue"`
	Channel     ChannelRef     `json:"channel_details"`
	AckRequired bool           `json:"ack_required"`
	Exclusive   bool           `json:"exclusive"`
	Prefetch    int            `json:"prefetch_count"`
	Timeout     int64          `json:"consumer_timeout"` // milliseconds; 0 if there is none
	Active      bool           `json:"active"`
	Activity    string         `json:"activity_status"` // "unknown" if the queue is down
	Arguments   map[string]any `json:"arguments"`
	Protocol    string         `json:"protocol"` // amqp, amqp10, mqtt, kafka or stomp; not in RabbitMQ
}

// ChannelRef identifies a consumer's channel.
type ChannelRef struct {
	Name       string `json:"name"`
	Number     int    `json:"number"`
	Connection string `json:"connection_name"`
	Client     string `json:"client_name,omitempty"` // the name that the client gave itself; not in RabbitMQ
	Node       string `json:"node"`
	Host       string `json:"peer_host"`
	Port       int    `json:"peer_port"`
	User       string `json:"user"`
}
