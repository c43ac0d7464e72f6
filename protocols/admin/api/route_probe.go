package api

// The operations for testing where messages go.
var (
	TestRoute = declare[TestRouteRequest, *RouteTest](sectionExchanges, Declaration{
		Route:   "GET /api/route-test/{vhost}",
		Summary: "Show where a message would go",
		Role:    RoleManagement,
		Tenant:  OwnTenant,
		Audit:   NotAudited,
	})

	ExplainTopicKey = declare[TopicKeyRequest, *KeyExplanation](sectionExchanges, Declaration{
		Route:   "GET /api/topic-key",
		Summary: "Explain a binding key on amq.topic",
		Role:    RoleManagement,
		Audit:   NotAudited,
	})
)

// TestRouteRequest describes a message: by an MQTT topic, or by an exchange and a routing key.
type TestRouteRequest struct {
	TenantPath
	MQTTTopic   *string  `query:"mqtt_topic"`
	Exchange    *string  `query:"exchange"`
	RoutingKey  *string  `query:"routing_key"`
	Headers     string   `query:"headers"`      // A JSON object.
	User        string   `query:"user"`         // The publisher. Only an administrator may name another user.
	Roles       []string `query:"role"`         // The publisher's roles, if it is an external identity whose CA has no fixed roles.
	PublisherID string   `query:"publisher_id"` // The publisher's client ID.
	ClientID    string   `query:"client_id"`    // Keeps only the subscriptions of this client.
}

// TopicKeyRequest asks what a binding key on amq.topic matches.
type TopicKeyRequest struct {
	Key string `query:"key"`
}

// RouteTest is the response of GET /api/route-test/{vhost}.
type RouteTest struct {
	Steps         []RouteStep        `json:"steps"`
	Destinations  []RouteDestination `json:"destinations"`
	Subscriptions []RouteSubscriber  `json:"subscriptions"`
	Skipped       []RouteSkip        `json:"skipped"`
	// Nearest has up to five bindings that the message does not follow, the most similar key first. It is absent if
	// the message reaches a queue, topic or subscription.
	Nearest []RouteStep `json:"nearest_bindings,omitempty"`
	// NearestSubscriptions has up to five subscriptions that do not match, the most similar filter first. They are those
	// of client_id, or else of a client whose ID is a level of the topic, and the tenant's shared subscriptions, which have no
	// client_id. It is absent if a subscription matches.
	NearestSubscriptions []RouteSubscriber `json:"nearest_subscriptions,omitempty"`
	// Refused says why the user's publish would fail.
	Refused string `json:"refused,omitempty"`
	// Incomplete is set if a list was cut short, or a node did not answer.
	Incomplete bool `json:"incomplete"`
}

// RouteSkip is a destination that the message would not reach, with the reason.
type RouteSkip struct {
	Name   string `json:"name"`
	Reason string `json:"reason"`
	Advice string `json:"advice"`
	// Decision names the missing permission and the rule. Only administrators get it, because the rule may be
	// another user's.
	Decision string `json:"decision,omitempty"`
}

// RouteStep is a binding that the message follows, or the way to an alternate exchange.
type RouteStep struct {
	Source      string         `json:"source"`
	Destination string         `json:"destination"`
	Type        string         `json:"destination_type"`
	Key         string         `json:"routing_key"`
	Arguments   map[string]any `json:"arguments"`
	Alternate   bool           `json:"alternate,omitempty"`
}

// RouteDestination is a place that would store the message.
type RouteDestination struct {
	Kind string `json:"kind"` // queue, topic, share or exchange_log
	Name string `json:"name"`
	// Via is binding, name, filter, or for an exchange log the name of its exchange.
	Via      string `json:"via"`
	Withheld bool   `json:"withheld,omitempty"` // the user of the exchange log may not read the message
}

// RouteSubscriber is an MQTT subscription in the result of a route test. A shared one matches only if the test names its client.
type RouteSubscriber struct {
	ClientID  string `json:"client_id"`
	User      string `json:"user"`
	Filter    string `json:"filter"`
	QoS       uint32 `json:"qos"`
	Storage   string `json:"storage"` // session, memory or share
	Connected bool   `json:"connected"`
	SubscriptionDenial
}

// KeyExplanation describes a binding key on amq.topic to a person.
type KeyExplanation struct {
	Matches string `json:"matches"`           // a sentence
	Warning string `json:"warning,omitempty"` // sentences, if the key has a wildcard that does not act as one
}
