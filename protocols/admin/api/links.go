package api

// The operations for the links of other brokers.
var (
	ListLinks = declare[TenantPath, List[BrokerLink]](sectionMQTT, Declaration{
		Route:   "GET /api/mqtt/links[/{vhost}]",
		Summary: "List the links of other brokers",
		Description: "A link is a retained message on $SYS/broker/connection/ID/state. " +
			"Without the tag monitoring, the list has the links whose topics the user may read.",
		Role:   RoleManagement,
		Tenant: OwnTenant,
		Audit:  NotAudited,
	})

	DeleteLink = declare[ObjectPath, NoContent](sectionMQTT, Declaration{
		Route:       "DELETE /api/mqtt/links/{vhost}/{name}",
		Summary:     "Delete the link of a retired broker",
		Description: "Deletes the retained message of the link, which needs the permission to publish to its topic.",
		Role:        RoleManagement,
		Tenant:      OwnTenant,
		Audit:       AuditChange,
	})
)

// BrokerLink is the connection of another broker to this one, as its state topic describes it.
type BrokerLink struct {
	Name  string `json:"name"` // the ID in the topic
	VHost string `json:"vhost"`
	State string `json:"state"`           // up, down, or unknown if the payload is neither 1 nor 0
	Since int64  `json:"since,omitempty"` // Unix milliseconds
}
