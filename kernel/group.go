package kernel

import (
	"net/url"
	"strings"
)

// Prefixes of share addresses.
const (
	sharePrefix = "$share/"
	queuePrefix = "$queue/"
)

// ShareGroupAddress names a share group: a group on a topic of one tenant.
type ShareGroupAddress struct {
	Tenant string
	Kind   TopicKind
	Group  string
	Topic  string
}

// QueueAddress is the address of a queue's own group.
func QueueAddress(tenant, queue string) ShareGroupAddress {
	return ShareGroupAddress{Tenant: tenant, Group: queue, Topic: queue}
}

// IsShare reports whether name is written as a share address, well formed or
// not.
func IsShare(name string) bool {
	return strings.HasPrefix(name, sharePrefix) || strings.HasPrefix(name, queuePrefix)
}

// ParseShare parses "$share/<group>/<topic>" or "$queue/<queue>". The group
// percent-encodes % / + and #. A queue name is taken literally and is never created, so
// create is false for it. A topic with wildcards gives an address of kind Filter.
func ParseShare(tenant, name string) (addr ShareGroupAddress, create bool, err error) {
	if q, ok := strings.CutPrefix(name, queuePrefix); ok {
		if q == "" {
			return addr, false, Errorf(CodeInvalidName, "share", name, "the queue name is empty")
		}
		return QueueAddress(tenant, q), false, nil
	}

	rest, ok := strings.CutPrefix(name, sharePrefix)
	if !ok {
		return addr, false, Errorf(CodeInvalidName, "share", name, "not a share address")
	}

	raw, topic, ok := strings.Cut(rest, "/")
	if !ok || raw == "" || topic == "" {
		return addr, false, Errorf(CodeInvalidName, "share", name, "a share address is $share/<group>/<topic>")
	}
	if strings.ContainsAny(raw, "+#") {
		return addr, false, Errorf(CodeInvalidName, "share", name, "the group may not contain + or #")
	}

	group, uerr := url.PathUnescape(raw)
	if uerr != nil || isPrivateGroup(group) {
		return addr, false, Errorf(CodeInvalidName, "share", name, "the group is not a valid name")
	}

	kind := Plain
	if HasWildcard(topic) {
		kind = Filter
	}
	return ShareGroupAddress{Tenant: tenant, Kind: kind, Group: group, Topic: topic}, true, nil
}

// String returns the address as $share/<group>/<topic>.
func (a ShareGroupAddress) String() string {
	return sharePrefix + escapeGroup(a.Group) + "/" + a.Topic
}

// IsOwn reports whether the address is a queue's own group.
func (a ShareGroupAddress) IsOwn() bool { return a.Kind == Plain && a.Group == a.Topic }

// HasWildcard reports whether a topic filter contains a wildcard level.
func HasWildcard(filter string) bool { return strings.ContainsAny(filter, "+#") }

func escapeGroup(g string) string { return groupEscaper.Replace(g) }

var groupEscaper = strings.NewReplacer("%", "%25", "/", "%2F", "+", "%2B", "#", "%23")

// GroupMember is a member of a Kafka consumer group, in listings.
type GroupMember struct {
	ID, ClientID, Host string
	Assignment         map[string][]int32 // partitions by topic
}
