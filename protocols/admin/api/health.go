package api

import "net/http"

// The operations for health checks and metrics.
var (
	CheckLive = declare[NoParameters, *HealthCheck](sectionHealth, Declaration{
		Route:   "GET /health/live",
		Summary: "Check that the process runs",
		Role:    RolePublic,
		Audit:   NotAudited,
		Needs:   NeedsNothing,
		Lenient: true,
	})

	CheckReady = declare[NoParameters, *HealthCheck](sectionHealth, Declaration{
		Route:    "GET /health/ready",
		Summary:  "Check that the node can serve clients",
		Role:     RolePublic,
		Audit:    NotAudited,
		Needs:    NeedsNothing,
		Lenient:  true,
		Statuses: checkStatuses,
	})

	CheckHealth = declare[NoParameters, *HealthCheck](sectionHealth, Declaration{
		Route:    "GET /health",
		Summary:  "Check that the node can serve clients",
		Role:     RolePublic,
		Audit:    NotAudited,
		Needs:    NeedsNothing,
		Lenient:  true,
		Statuses: checkStatuses,
	})

	GetMetrics = declare[NoParameters, Bytes](sectionHealth, Declaration{
		Route:       "GET /metrics",
		Summary:     "Get the node's metrics in the format of Prometheus",
		Description: "The series of tenants need the credentials of a user with the tag monitoring.",
		Role:        RolePublic,
		Audit:       NotAudited,
		Needs:       NeedsNothing,
		Lenient:     true,
		MediaType:   "text/plain",
	})

	GetObjectMetrics = declare[NoParameters, Bytes](sectionHealth, Declaration{
		Route:     "GET /metrics/per-object",
		Summary:   "Get the metrics of each queue, topic and group",
		Role:      RoleManagement,
		Audit:     NotAudited,
		Lenient:   true,
		MediaType: "text/plain",
	})

	ListProblems = declare[TenantPath, List[Problem]](sectionHealth, Declaration{
		Route:   "GET /api/problems[/{vhost}]",
		Summary: "List problems",
		Role:    RoleManagement,
		Tenant:  OwnTenant,
		Audit:   NotAudited,
		Needs:   NeedsOpenNode,
	})

	CheckAliveness = declare[TenantPath, *HealthCheck](sectionHealth, Declaration{
		Route:   "GET /api/aliveness-test/{vhost}",
		Summary: "Check that a tenant can be used",
		Role:    RoleManagement,
		Tenant:  OwnTenant,
		Audit:   NotAudited,
		Lenient: true,
	})

	CheckInService = declare[NoParameters, *HealthCheck](sectionHealth, Declaration{
		Route:     "GET /api/health/checks/is-in-service",
		Summary:   "Check that the node is ready and not drained",
		Role:      RoleNodeMonitoring,
		Audit:     NotAudited,
		Needs:     NeedsOpenNode,
		Lenient:   true,
		Unmetered: true,
		Statuses:  checkStatuses,
	})

	CheckReadyToServe = declare[NoParameters, *HealthCheck](sectionHealth, Declaration{
		Route:     "GET /api/health/checks/ready-to-serve-clients",
		Summary:   "Check that the node is ready and not drained",
		Role:      RoleNodeMonitoring,
		Audit:     NotAudited,
		Needs:     NeedsOpenNode,
		Lenient:   true,
		Unmetered: true,
		Statuses:  checkStatuses,
	})

	CheckNode = declare[NoParameters, *HealthCheck](sectionHealth, Declaration{
		Route:     "GET /api/healthchecks/node",
		Summary:   "Check that the node is ready",
		Role:      RoleMonitoring,
		Audit:     NotAudited,
		Needs:     NeedsOpenNode,
		Lenient:   true,
		Unmetered: true,
		Statuses:  checkStatuses,
	})

	CheckAlarms = declare[NoParameters, *HealthCheck](sectionHealth, Declaration{
		Route:     "GET /api/health/checks/alarms",
		Summary:   "Check that no node has an alarm",
		Role:      RoleMonitoring,
		Audit:     NotAudited,
		Needs:     NeedsOpenNode,
		Lenient:   true,
		Unmetered: true,
		Statuses:  checkStatuses,
	})

	CheckLocalAlarms = declare[NoParameters, *HealthCheck](sectionHealth, Declaration{
		Route:     "GET /api/health/checks/local-alarms",
		Summary:   "Check that this node has no alarm",
		Role:      RoleMonitoring,
		Audit:     NotAudited,
		Needs:     NeedsOpenNode,
		Lenient:   true,
		Unmetered: true,
		Statuses:  checkStatuses,
	})

	CheckVHosts = declare[NoParameters, *HealthCheck](sectionHealth, Declaration{
		Route:     "GET /api/health/checks/virtual-hosts",
		Summary:   "Check that the node is ready",
		Role:      RoleMonitoring,
		Audit:     NotAudited,
		Needs:     NeedsOpenNode,
		Lenient:   true,
		Unmetered: true,
		Statuses:  checkStatuses,
	})

	CheckMetadataStore = declare[NoParameters, *HealthCheck](sectionHealth, Declaration{
		Route:     "GET /api/health/checks/metadata-store/initialized",
		Summary:   "Check that the node is ready",
		Role:      RoleMonitoring,
		Audit:     NotAudited,
		Needs:     NeedsOpenNode,
		Lenient:   true,
		Unmetered: true,
		Statuses:  checkStatuses,
	})

	CheckPort = declare[PortPath, *HealthCheck](sectionHealth, Declaration{
		Route:     "GET /api/health/checks/port-listener/{port}",
		Summary:   "Check that the node listens on a port",
		Role:      RoleMonitoring,
		Audit:     NotAudited,
		Needs:     NeedsOpenNode,
		Lenient:   true,
		Unmetered: true,
		Statuses:  checkStatuses,
	})

	CheckProtocol = declare[ProtocolPath, *HealthCheck](sectionHealth, Declaration{
		Route:     "GET /api/health/checks/protocol-listener/{protocol}",
		Summary:   "Check that the node has a listener for a protocol",
		Role:      RoleMonitoring,
		Audit:     NotAudited,
		Needs:     NeedsOpenNode,
		Lenient:   true,
		Unmetered: true,
		Statuses:  checkStatuses,
	})

	CheckCertificates = declare[ExpiryPath, *HealthCheck](sectionHealth, Declaration{
		Route:     "GET /api/health/checks/certificate-expiration/{within}/{unit}",
		Summary:   "Check that no certificate expires soon",
		Role:      RoleMonitoring,
		Audit:     NotAudited,
		Needs:     NeedsOpenNode,
		Lenient:   true,
		Unmetered: true,
		Statuses:  checkStatuses,
	})

	CheckQuorumCritical = declare[NoParameters, *HealthCheck](sectionHealth, Declaration{
		Route:     "GET /api/health/checks/node-is-quorum-critical",
		Summary:   "Check that no data group needs this node for its quorum",
		Role:      RoleMonitoring,
		Audit:     NotAudited,
		Needs:     NeedsOpenNode,
		Lenient:   true,
		Unmetered: true,
		Statuses:  checkStatuses,
	})

	CheckMirrorSyncCritical = declare[NoParameters, *HealthCheck](sectionHealth, Declaration{
		Route:     "GET /api/health/checks/node-is-mirror-sync-critical",
		Summary:   "Check that no data group needs this node for its quorum",
		Role:      RoleMonitoring,
		Audit:     NotAudited,
		Needs:     NeedsOpenNode,
		Lenient:   true,
		Unmetered: true,
		Statuses:  checkStatuses,
	})
)

// checkStatuses are the HTTP statuses of a passed and of a failed health check.
var checkStatuses = []int{http.StatusOK, http.StatusServiceUnavailable}

// PortPath names a TCP port.
type PortPath struct {
	Port string `path:"port"`
}

// ProtocolPath names a protocol, by RabbitMQ's name for it or by the name of a listener.
type ProtocolPath struct {
	Protocol string `path:"protocol"`
}

// ExpiryPath names a time from now.
type ExpiryPath struct {
	Within string `path:"within"` // a number
	Unit   string `path:"unit"`   // days, weeks, months or years
}

// The statuses of a HealthCheck.
const (
	CheckOK     = "ok"
	CheckFailed = "failed"
)

// HealthCheck is the result of a health check. Each check has only some of the details.
type HealthCheck struct {
	Status string `json:"status"` // ok or failed
	Reason string `json:"reason,omitempty"`

	Alarms     []Alarm            `json:"alarms,omitempty"`
	DataGroups []uint32           `json:"data_groups,omitempty"` // the data groups that would lose their quorum
	Expired    []ExpiringListener `json:"expired,omitempty"`
	Missing    any                `json:"missing,omitempty"` // the port or protocol that has no listener
	Port       int                `json:"port,omitempty"`
	Ports      []int              `json:"ports,omitzero"`
	Protocol   string             `json:"protocol,omitempty"`
	Protocols  []string           `json:"protocols,omitzero"`
}

// Failed reports whether the check has failed. The status of the response is then 503.
func (h *HealthCheck) Failed() bool { return h.Status == CheckFailed }

// Alarm describes an active alarm.
type Alarm struct {
	Node     string `json:"node"`
	Resource string `json:"resource"`
	Detail   string `json:"detail"`
}

// ExpiringListener is an element of "expired" in a failed certificate-expiration check.
type ExpiringListener struct {
	Node          string   `json:"node"`
	Protocol      string   `json:"protocol"`
	Interface     string   `json:"interface"`
	Port          int      `json:"port"`
	CertFile      string   `json:"certfile"`
	CAFile        string   `json:"cacertfile"`
	CertExpiresOn []string `json:"certfile_expires_on"`
	CAExpiresOn   []string `json:"cacertfile_expires_on"`
}

// Problem is an element of GET /api/problems.
type Problem struct {
	Severity   string `json:"severity"`
	Kind       string `json:"kind"`
	VHost      string `json:"vhost,omitempty"`
	Node       string `json:"node,omitempty"`
	Name       string `json:"name,omitempty"`
	Title      string `json:"title"`
	ObjectType string `json:"object_type,omitempty"`
	Object     string `json:"object,omitempty"`
	Since      int64  `json:"since"` // Unix milliseconds
	Message    string `json:"message"`
	Advice     string `json:"advice"`
}
