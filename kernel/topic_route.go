package kernel

import "strings"

// routePrefix begins the group names of topic routes. No client can name such a group.
const routePrefix = "$route/"

// TopicRoute republishes the records of a topic to MQTT or to an exchange. It reads the
// topic through a share group of its own, which also stores the definition.
type TopicRoute struct {
	Tenant, Name string
	Topic        string
	// Exchange is the destination if ToExchange is set; otherwise the destination is MQTT.
	ToExchange bool
	Exchange   string
	// Template gives each record's MQTT topic name or routing key; see routing.ParseTemplate.
	Template string
	QoS      uint8
	Retain   bool // MQTT only
	// DeadLetter names the queue or topic for unusable records. If it is empty they are
	// discarded.
	DeadLetter string
	Owner      Owner
}

// Address returns the address of the route's share group.
func (r *TopicRoute) Address() ShareGroupAddress {
	return ShareGroupAddress{Tenant: r.Tenant, Group: routePrefix + r.Name, Topic: r.Topic}
}

// Route returns the name of the topic route that the group belongs to.
func (a ShareGroupAddress) Route() (name string, ok bool) {
	return strings.CutPrefix(a.Group, routePrefix)
}

// IsPrivate reports whether the group belongs to a topic route. Clients cannot name such a
// group, and it is not a queue.
func (a ShareGroupAddress) IsPrivate() bool { return isPrivateGroup(a.Group) }

func isPrivateGroup(name string) bool { return strings.HasPrefix(name, routePrefix) }
