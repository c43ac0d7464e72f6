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

// AnyUser as the user of a RuleSet stands for everyone who has access to its tenant in another way.
// No user has this name.
const AnyUser = "*"

// RuleSet holds the allow and deny rules of a user in a tenant. It is immutable. The user need not
// exist, and may be AnyUser or an external identity.
type RuleSet struct {
	Tenant, User string
	// HasMQTT gives access to the tenant, and is set only for a local user. That user may then use only
	// the MQTT topics that a rule in MQTT or of a role allows and none denies, even if MQTT is empty.
	HasMQTT bool
	MQTT    []MQTTRule
	// ACLs give access to the tenant if one of them is not a denial.
	ACLs ACLs
}

// IsEmpty reports whether the set has no effect.
func (s *RuleSet) IsEmpty() bool { return !s.HasMQTT && s.ACLs.Len() == 0 }
