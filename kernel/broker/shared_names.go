package broker

import (
	"strings"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/auth"
)

// An MQTT topic and the queue or Kafka topic of the same name are separate
// objects, so neither affects the other's clients or retention. An implicit
// binding joins them, and a message crosses it only with permission at both ends:
//
//   - From MQTT: the publisher may write to the plain topic, and the creator of
//     that topic could subscribe to the MQTT topic (kernel.Topic.Isolated).
//   - To MQTT: the writer may publish to the MQTT topic, and the subscriber may
//     read the plain topic. Stored subscriptions with that permission read a
//     kernel.Linked topic, the others a kernel.Filter topic.
//
// See "Names shared between protocols" in docs/access.md.

// sender implements route.Sender with a user's permissions.
type sender struct{ rights *auth.Rights }

// MayWrite implements route.Sender.
func (s sender) MayWrite(name string) bool { return s.rights.May(kernel.Write, name) }

// MayPublish implements route.Sender.
func (s sender) MayPublish(name string) bool {
	return s.rights.May(kernel.Write, kernel.ExchangeTopic) && s.rights.MayName(kernel.Write, name)
}

// MayUseKey implements route.Sender.
func (s sender) MayUseKey(key string) bool {
	return s.rights.MayName(kernel.Write, kernel.NameOfKey(key))
}

// sender returns the current permissions of the connection's user for routing.
func (c *Conn) sender() sender { return sender{c.rights()} }

// declarer returns kernel.Queue.Declarer for a queue that c declares.
func (c *Conn) declarer() string {
	_, limited := c.b.catalog.State().TopicPermission(c.tenant.name, c.identity.User, kernel.ExchangeTopic)
	if c.operator || !limited && c.May(kernel.Write, KindExchange, kernel.ExchangeTopic) {
		return ""
	}
	return c.identity.User
}

// deadLetterSender returns the permissions that a group's dead letters are
// routed with.
func (t *tenant) deadLetterSender(addr kernel.GroupAddress) sender {
	dir := t.b.Directory()
	t.mu.Lock()
	defer t.mu.Unlock()
	g, ok := t.groups[addr]
	if !ok {
		return sender{}
	}
	if r := g.spec.Route; r != nil {
		return sender{dir.Rights(r.User, t.name, "")}
	}
	if q := t.declaration(g); q != nil && q.Declarer != "" {
		return sender{dir.Rights(q.Declarer, t.name, "")}
	}
	return sender{dir.AllRights()}
}

// isolates returns kernel.Topic.Isolated for a plain topic that c creates.
func (c *Conn) isolates(name string) bool { return c.allowFilter(name) != nil }

// mayReadPlain reports whether the user may read the queue or Kafka topic of a name.
func (c *Conn) mayReadPlain(name string) bool { return c.rights().May(kernel.Read, name) }

// hasLevels reports whether a name is written like an MQTT topic. Topic
// permissions follow such names into the other protocols. They cannot follow all
// names: a user limited to some MQTT topics would lose every ordinary queue.
func hasLevels(name string) bool { return strings.Contains(name, "/") }

// subscriptionKind returns the kind of topic that stores messages for the user's
// subscription to a name without wildcards.
func (c *Conn) subscriptionKind(name string) kernel.TopicKind {
	if c.mayReadPlain(name) {
		return kernel.Linked
	}
	return kernel.Filter
}

// hasFixedKind reports whether the text of an address determines its kind.
func hasFixedKind(addr kernel.GroupAddress) bool {
	return addr.IsOwn() || kernel.HasWildcard(addr.Topic)
}

// existingGroup sets the kind of a parsed share address to that of the first
// existing group that accept takes. A nil accept takes any.
func (t *tenant) existingGroup(addr kernel.GroupAddress, accept func(kernel.GroupAddress) bool) (_ kernel.GroupAddress, found bool) {
	if hasFixedKind(addr) {
		return addr, false
	}
	for _, kind := range []kernel.TopicKind{kernel.Plain, kernel.Linked, kernel.Filter} {
		other := addr
		other.Kind = kind
		if _, ok := t.find(other); ok && (accept == nil || accept(other)) {
			return other, true
		}
	}
	return addr, false
}

// resolveQueue returns the group that a share address means as a queue name: an
// existing one that the user may read, else a new one on the queue or Kafka topic
// of that name, else on the MQTT topic.
func (c *Conn) resolveQueue(addr kernel.GroupAddress) kernel.GroupAddress {
	addr, found := c.tenant.existingGroup(addr, func(a kernel.GroupAddress) bool {
		return c.allowTopic(a.Kind, a.Topic) == nil
	})
	if found || hasFixedKind(addr) {
		return addr
	}
	addr.Kind = kernel.Plain
	if _, ok := c.tenant.table.Load().Topic(kernel.Plain, addr.Topic); !ok && !c.isolates(addr.Topic) {
		addr.Kind = c.subscriptionKind(addr.Topic)
	}
	return addr
}

// resolveSubscription chooses the kind of topic that sub reads. It keeps that of
// old, the subscription it replaces (or nil), while the user may read it.
func (c *Conn) resolveSubscription(sub, old *subscription) {
	if hasFixedKind(sub.addr) || !sub.reads() {
		return
	}
	if old != nil && old.reads() && c.allowTopic(old.Kind, old.addr.Topic) == nil {
		sub.setKind(old.Kind)
		return
	}
	sub.setKind(c.subscriptionKind(sub.addr.Topic))
	if !sub.share {
		return
	}
	addr, _ := c.tenant.existingGroup(sub.addr, func(a kernel.GroupAddress) bool {
		topic, ok := c.tenant.table.Load().Topic(a.Kind, a.Topic)
		return ok && !topic.Isolated && c.allowTopic(a.Kind, a.Topic) == nil
	})
	sub.setKind(addr.Kind)
}
