package api

// The operations for nodes.
var (
	GetOverview = declare[NoParameters, *Overview](sectionCluster, Declaration{
		Route:   "GET /api/overview",
		Summary: "Get the totals and rates of the cluster",
		Role:    RoleManagement,
		Audit:   NotAudited,
		Lenient: true,
		Columns: true,
	})

	GetVersion = declare[NoParameters, string](sectionCluster, Declaration{
		Route:   "GET /api/version",
		Summary: "Get the version of RabbitMQ whose API this follows",
		Role:    RoleManagement,
		Audit:   NotAudited,
		Lenient: true,
	})

	GetClusterName = declare[NoParameters, *ClusterName](sectionCluster, Declaration{
		Route:   "GET /api/cluster-name",
		Summary: "Get the name of the cluster",
		Role:    RoleManagement,
		Audit:   NotAudited,
		Lenient: true,
		Columns: true,
	})

	PutClusterName = declare[NoParameters, NoContent](sectionCluster, Declaration{
		Route:   "PUT /api/cluster-name",
		Summary: "Not supported",
		Role:    RoleManagement,
		Audit:   AuditChange,
		Lenient: true,
	})

	ListNodes = declare[NoParameters, List[Node]](sectionCluster, Declaration{
		Route:   "GET /api/nodes",
		Summary: "List nodes",
		Role:    RoleMonitoring,
		Audit:   NotAudited,
		Lenient: true,
	})

	GetNode = declare[NodePath, *Node](sectionCluster, Declaration{
		Route:   "GET /api/nodes/{node}",
		Summary: "Get a node",
		Role:    RoleMonitoring,
		Audit:   NotAudited,
		Lenient: true,
		Columns: true,
	})

	GetNodeMemory = declare[NodePath, *NodeMemory](sectionCluster, Declaration{
		Route:   "GET /api/nodes/{node}/memory",
		Summary: "Get the memory of a node",
		Role:    RoleMonitoring,
		Audit:   NotAudited,
		Lenient: true,
		Columns: true,
	})

	ListExtensions = declare[NoParameters, List[struct{}]](sectionCluster, Declaration{
		Route:   "GET /api/extensions",
		Summary: "List the extensions, of which there are none",
		Role:    RoleManagement,
		Audit:   NotAudited,
		Lenient: true,
	})

	ListFeatureFlags = declare[NoParameters, List[FeatureFlag]](sectionCluster, Declaration{
		Route:   "GET /api/feature-flags",
		Summary: "List feature flags",
		Role:    RoleManagement,
		Audit:   NotAudited,
		Lenient: true,
	})

	GetLogLevel = declare[NodePath, []LogLevel](sectionCluster, Declaration{
		Route:   "GET /api/log-level[/{node}]",
		Summary: "List the log levels",
		Role:    RoleNodeAdministrator,
		Audit:   NotAudited,
		Needs:   NeedsOpenNode,
	})

	PutLogLevel = declare[PutLogLevelRequest, NoContent](sectionCluster, Declaration{
		Route:   "PUT /api/log-level[/{node}]",
		Summary: "Set the log level",
		Role:    RoleNodeAdministrator,
		Audit:   AuditChange,
		Needs:   NeedsOpenNode,
	})

	ListDiagnosedNodes = declare[NoParameters, []string](sectionCluster, Declaration{
		Route:   "GET /api/diagnostics",
		Summary: "List the IDs of the nodes",
		Role:    RoleNodeAdministrator,
		Audit:   NotAudited,
		Needs:   NeedsOpenNode,
	})

	Diagnose = declare[DiagnoseRequest, map[string][]byte](sectionCluster, Declaration{
		Route:   "POST /api/diagnostics/{node}",
		Summary: "Get a node's files for a debug bundle",
		Role:    RoleNodeAdministrator,
		Audit:   AuditExport,
		Needs:   NeedsOpenNode,
	})

	GetProfile = declare[ProfilePath, Bytes](sectionCluster, Declaration{
		Route:       "GET /debug/pprof[/{profile}]",
		Summary:     "Get Go's profiles",
		Description: "It takes the parameters of net/http/pprof.",
		Role:        RoleNodeAdministrator,
		Audit:       NotAudited,
		Needs:       NeedsOpenNode,
		Lenient:     true,
		MediaType:   "*/*",
	})
)

// PutLogLevelRequest sets the log level of one node or of all.
type PutLogLevelRequest struct {
	NodePath
	Body  LogLevelSettings
	Items []LogLevel
}

// LogLevelSettings is the body of a PutLogLevelRequest.
type LogLevelSettings struct {
	Level string `json:"level"`
}

// DiagnoseRequest asks for the files of a node.
type DiagnoseRequest struct {
	NodePath
	Body DiagnoseSettings
}

// DiagnoseSettings is the body of a DiagnoseRequest.
type DiagnoseSettings struct {
	Seconds int `json:"cpu_seconds,omitempty"` // the length of the CPU profile
}

// ProfilePath names a profile of the Go runtime. Without a name, the response lists the profiles.
type ProfilePath struct {
	Profile string `path:"profile"`
}

// ClusterName is the name of the cluster.
type ClusterName struct {
	Name string `json:"name"`
}

// Overview is the response of GET /api/overview.
type Overview struct {
	ManagementVersion string         `json:"management_version"`
	RatesMode         string         `json:"rates_mode"`
	ExchangeTypes     []ExchangeType `json:"exchange_types"`
	ProductVersion    string         `json:"product_version"`
	ProductName       string         `json:"product_name"`
	RabbitMQVersion   string         `json:"rabbitmq_version"`
	ClusterName       string         `json:"cluster_name"`
	DisableStats      bool           `json:"disable_stats"`
	EnableQueueTotals bool           `json:"enable_queue_totals"`
	MessageStats      TotalStats     `json:"message_stats"`
	ChurnRates        Churn          `json:"churn_rates"`
	QueueTotals       Depth          `json:"queue_totals"`
	ObjectTotals      ObjectTotals   `json:"object_totals"`
	EventQueue        int            `json:"statistics_db_event_queue"`
	Node              string         `json:"node"`
	Listeners         []Listener     `json:"listeners"`
	Contexts          []Context      `json:"contexts"`
	// Uptime is in milliseconds, as in RabbitMQ's node resource.
	Uptime int64 `json:"uptime"`
	// The nodes and data groups that did not answer. The totals use their last known figures.
	MissingNodes  []string `json:"missing_nodes,omitempty"`
	MissingGroups []uint32 `json:"missing_data_groups,omitempty"`
	// Unrouted is a recent MQTT publish that has reached nobody. Only users with the monitoring tag get it.
	Unrouted *UnroutedPublish `json:"unroutable_example,omitempty"`
}

// UnroutedPublish is an MQTT publish that has reached no queue, topic or subscription.
type UnroutedPublish struct {
	VHost string `json:"vhost"`
	Topic string `json:"mqtt_topic"`
	Time  int64  `json:"timestamp"` // Unix milliseconds
}

// TotalStats adds the counters that are kept only for the whole broker.
type TotalStats struct {
	MessageStats
	Confirm         int64 `json:"confirm"`
	ConfirmDetails  Rate  `json:"confirm_details"`
	Returned        int64 `json:"return_unroutable"`
	ReturnedDetails Rate  `json:"return_unroutable_details"`
	Dropped         int64 `json:"drop_unroutable"`
	DroppedDetails  Rate  `json:"drop_unroutable_details"`
}

// ExchangeType describes a type of exchange.
type ExchangeType struct {
	Name        string `json:"name"`
	Description string `json:"description"`
	Enabled     bool   `json:"enabled"`
}

// Churn counts opened and closed connections.
type Churn struct {
	ConnectionCreated int64 `json:"connection_created"`
	ConnectionClosed  int64 `json:"connection_closed"`
}

// ObjectTotals counts the objects that the user may list.
type ObjectTotals struct {
	Channels    int64 `json:"channels"`
	Connections int64 `json:"connections"`
	Consumers   int64 `json:"consumers"`
	Exchanges   int64 `json:"exchanges"`
	Queues      int64 `json:"queues"`
}

// Listener describes a listening socket.
type Listener struct {
	Node      string   `json:"node"`
	Protocol  string   `json:"protocol"`
	IPAddress string   `json:"ip_address"`
	Port      int      `json:"port"`
	Options   struct{} `json:"socket_opts"`
}

// Context describes a socket that serves this API.
type Context struct {
	Node        string   `json:"node"`
	Description string   `json:"description"`
	Path        string   `json:"path"`
	Port        int      `json:"port"`
	SSLOptions  []string `json:"ssl_opts"`
}

// Node describes a node. RabbitMQ's Erlang-specific fields are omitted.
type Node struct {
	Name         string        `json:"name"`
	Type         string        `json:"type"`
	Running      bool          `json:"running"`
	MemAlarm     bool          `json:"mem_alarm"`
	DiskAlarm    bool          `json:"disk_free_alarm"`
	Draining     bool          `json:"being_drained"`
	Zone         string        `json:"zone,omitempty"`
	Applications []Application `json:"applications"`
	Partitions   []string      `json:"partitions"`
	Plugins      []string      `json:"enabled_plugins"`
	Links        []string      `json:"cluster_links"`
	*NodeFigures               // nil if the node did not answer
}

// NodeFigures holds the fields that a node provides itself.
type NodeFigures struct {
	Uptime        int64          `json:"uptime"` // milliseconds
	PID           int64          `json:"os_pid,string"`
	Processors    int64          `json:"processors"`
	Goroutines    int64          `json:"proc_used"`
	MemUsed       int64          `json:"mem_used"`
	MemLimit      int64          `json:"mem_limit"`       // the Go runtime's soft memory limit
	DiskFree      int64          `json:"disk_free"`       // bytes
	DiskLimit     int64          `json:"disk_free_limit"` // below this, publishes are blocked
	Sockets       int64          `json:"sockets_used"`
	FilesUsed     int64          `json:"fd_used"`
	FilesLimit    int64          `json:"fd_total"`
	RunQueue      int            `json:"run_queue"`
	RatesMode     string         `json:"rates_mode"`
	ExchangeTypes []ExchangeType `json:"exchange_types"`
	Mechanisms    []Mechanism    `json:"auth_mechanisms"`
	Contexts      []Context      `json:"contexts"`
}

// Mechanism describes a SASL mechanism.
type Mechanism struct {
	Name        string `json:"name"`
	Description string `json:"description"`
	Enabled     bool   `json:"enabled"`
}

// Application names the program, in the place of RabbitMQ's Erlang applications.
type Application struct {
	Name        string `json:"name"`
	Description string `json:"description"`
	Version     string `json:"version"`
}

// NodeMemory is RabbitMQ's breakdown of a node's memory, in bytes, without the parts of the Erlang runtime.
type NodeMemory struct {
	Memory struct {
		Strategy string `json:"strategy"`
		Total    struct {
			Erlang    int64 `json:"erlang"`
			RSS       int64 `json:"rss"`
			Allocated int64 `json:"allocated"`
		} `json:"total"`
	} `json:"memory"`
}

// FeatureFlag is an element of GET /api/feature-flags.
type FeatureFlag struct {
	Name        string `json:"name"`
	Description string `json:"desc"`
	DocURL      string `json:"doc_url"`
	State       string `json:"state"`
	Stability   string `json:"stability"`
	ProvidedBy  string `json:"provided_by"`
}

// LogLevel is an element of the response of /api/log-level.
type LogLevel struct {
	Node  string `json:"node"`
	Level string `json:"level"` // "unknown" if the node did not answer
}
