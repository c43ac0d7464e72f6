package kernel

// MQTTRule allows or denies actions on the MQTT topics that match a filter. It is immutable.
//
// In its filters, {username} and {client_id} stand for the connection's, and "{{" for "{".
type MQTTRule struct {
	Deny    bool
	Actions Actions // Read, Write or both
	Filter  string
	// Except lists the filters of topics to which a denial does not apply.
	Except []string
}

// MQTTPermission holds a local user's MQTT rules in a tenant, and gives access to that tenant. With
// one, even without rules, the user may use only the MQTT topics that a rule of the user or of a role
// allows and none denies.
type MQTTPermission struct {
	Tenant, User string
	Rules        []MQTTRule
}
