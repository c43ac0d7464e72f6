package kernel

import "slices"

// MQTTRule allows or denies actions on the MQTT topics that match a filter. It is immutable.
//
// In its filters, {username} and {client_id} stand for the connection's user name and client ID, and "{{" for "{".
type MQTTRule struct {
	Deny    bool
	Actions Actions // Read, Write or both
	Filter  string
	// Except lists the filters of topics to which a denial does not apply.
	Except []string
	// Others marks DenyOtherTopics.
	Others bool
}

// DenyOtherTopics denies every MQTT topic that no MQTT rule allows, whatever else would permit it.
var DenyOtherTopics = MQTTRule{Deny: true, Actions: Actions(0).With(Read).With(Write), Others: true}

// AnyUser as the user of a RuleSet stands for everyone who has access to its tenant in another way.
// No user has this name.
const AnyUser = "*"

// RuleSet holds the allow and deny rules of a user in a tenant. It is immutable. The user need not
// exist, and may be AnyUser or an external identity.
type RuleSet struct {
	Tenant, User string
	MQTT         []MQTTRule
	ACLs         ACLs
}

// IsEmpty reports whether the set has no effect.
func (s *RuleSet) IsEmpty() bool { return len(s.MQTT)+s.ACLs.Len() == 0 }

// Allows reports whether any rule is not a denial. Only then does the set give access to its tenant.
func (s *RuleSet) Allows() bool {
	return s.ACLs.Allows() || slices.ContainsFunc(s.MQTT, func(r MQTTRule) bool { return !r.Deny })
}
