package api

// KeptPermissions are the rules that an object has kept from its deleted owner. An exchange log, a route or a shovel
// acts with them. For a binding, a queue's dead letters or a policy, they only serve as a restriction.
type KeptPermissions []RolePermission

// RoleDefinition describes a kernel.Role in requests, listings and definitions.
type RoleDefinition struct {
	Name        string           `json:"name"`
	Description string           `json:"description"`
	Tags        Tags             `json:"tags"`
	Permissions []RolePermission `json:"permissions"`
}

// RolePermission describes a kernel.Rule.
type RolePermission struct {
	VHost     string      `json:"vhost"`
	Configure string      `json:"configure"`
	Write     string      `json:"write"`
	Read      string      `json:"read"`
	Topics    []TopicRule `json:"topics"`
	MQTT      []MQTTRule  `json:"mqtt,omitempty"`
	ACLs      []ACL       `json:"acls,omitempty"`
}

// UnmarshalJSON refuses unknown fields, because a misspelled "topics" would allow all routing keys.
func (r *RolePermission) UnmarshalJSON(text []byte) error {
	type plain RolePermission
	return decodeStrictly(text, (*plain)(r))
}

// TopicRule describes a kernel.TopicRule.
type TopicRule struct {
	Exchange string `json:"exchange"`
	Write    string `json:"write"`
	Read     string `json:"read"`
}
