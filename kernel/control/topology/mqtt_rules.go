package topology

import (
	"strings"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/metacache"
	"github.com/trivium-mq/trivium/kernel/rules/queuesettings"
	"github.com/trivium-mq/trivium/kernel/rules/routing"
)

// A user with MQTT rules may have a private subscription to any filter, and MayReceive checks its
// messages. Whatever others can read too, such as a shared subscription or a binding, needs the
// permission for the whole filter. See "MQTT rules" in docs/reference/access.md.

// AllowPrivateSubscription checks that the user may have an MQTT subscription that is not shared.
// The caller must pass each of its messages to MayReceive.
func (c *Client) AllowPrivateSubscription(kind kernel.TopicKind, filter string) error {
	return c.denied(c.checkPrivateSubscription(kind, filter))
}

// MaySubscribePrivately reports whether AllowPrivateSubscription would succeed.
func (c *Client) MaySubscribePrivately(kind kernel.TopicKind, filter string) bool {
	return c.checkPrivateSubscription(kind, filter) == nil
}

func (c *Client) checkPrivateSubscription(kind kernel.TopicKind, filter string) error {
	if c.Rights().HasMQTTRules() && (kind == kernel.Filter || c.MayReadPlain(filter)) {
		return nil
	}
	return c.checkTopic(kind, filter)
}

// ReadCheck caches what MayReceive knows about one subscription. The zero value is ready to use. It
// is not safe for concurrent use.
type ReadCheck struct {
	serial uint64 // of the Permissions that gave whole
	whole  bool   // the user may read all that the filter matches
}

// MayReceive reports whether the user may read a message on an MQTT topic that has matched the
// filter of a subscription. It does not block or retain topic, and looks at it only if the filter is
// not wholly permitted.
func (c *Client) MayReceive(check *ReadCheck, filter, topic string) bool {
	if !c.hadMQTTRules.Load() && !c.Rights().HasMQTTRules() {
		return true // the whole filter was authorized, and losing that ends the subscription
	}

	p := c.Permissions()
	r := p.rights
	if check.serial != p.serial {
		check.serial = p.serial
		check.whole = kernel.IsShare(filter) || r.Delegated() || (r.HasMQTTRules() && r.MayName(kernel.Read, filter))
	}
	if check.whole {
		return true
	}

	// A message from the queue of the filter's name carries its own routing key as the topic.
	if !kernel.HasWildcard(filter) {
		topic = filter
	}
	if r.HasMQTTRules() {
		return r.MayReadMessage(topic)
	}
	return r.MayExchange(kernel.Read, kernel.ExchangeTopic) && r.MayName(kernel.Read, topic)
}

// IsDeniedName reports whether the user definitely may not publish to an MQTT topic. It is false if
// the permission cannot be determined, or if the login is no longer valid.
func (c *Client) IsDeniedName(name string) bool {
	p := c.Permissions()
	if g := p.grant; g != nil && !g.Expires.IsZero() && !time.Now().Before(g.Expires) {
		return false
	}
	r := p.rights
	allowed := !kernel.IsSystem(name) && !kernel.IsShare(name) && mayPublish(r, name)
	if queue, ok := strings.CutPrefix(name, kernel.QueueAddressPrefix); ok && allowed {
		allowed = (mayWrite(r, queue) && (!hasLevels(queue) || r.MayName(kernel.Write, queue))) ||
			(r.MayExchange(kernel.Write, kernel.DefaultExchangeResource) && !c.deniesWrite(queue))
	}
	return !allowed && r.Definite()
}

// rulesWithhold reports whether MQTT rules keep the user from reading a queue or Kafka topic whose
// name has no levels, and which receives the MQTT topic of that name. Most such names are ordinary
// queues, so it takes a denial, unless the topic exists only for its subscribers.
func (c *Client) rulesWithhold(name string) bool {
	r := c.Rights()
	if !r.HasMQTTRules() || kernel.HasWildcard(name) {
		return false
	}
	topic, ok := c.tenant.Table().Topic(kernel.Plain, name)
	if !ok || topic.Isolated || !topic.Visible() {
		return false
	}
	d := r.Decide(kernel.Read, name)
	return !d.Allowed && (d.Rule != nil || topic.Auto)
}

// AuthorMayRead reports whether the MQTT rules of a policy's author, if there are any, allow reading
// the MQTT topics that feed a share group, and no ACL denies the author reading the group. Otherwise the
// policy must not redirect its messages.
func (s *Service) AuthorMayRead(tenant *metacache.Tenant, author string, addr kernel.ShareGroupAddress) bool {
	c := s.StoredActor(tenant, author)
	r := c.Rights()
	if r.DeniesGroup(kernel.OpRead, addr) {
		return false
	}
	return !r.HasMQTTRules() || (addr.Kind == kernel.Plain && !c.isGuardedAsMQTT(addr.Topic)) || r.MayName(kernel.Read, addr.Topic)
}

// DeclarerMayRead is AuthorMayRead for the declarer of a queue whose own arguments name a
// dead-letter exchange. It is true for other share groups.
func (s *Service) DeclarerMayRead(tenant *metacache.Tenant, addr kernel.ShareGroupAddress) bool {
	g, ok := findGroup(s.view.State(), addr)
	if !ok {
		return true
	}
	q := metacache.Declaration(g.topic, g.ShareGroup)
	return q == nil || q.Declarer == "" || !namesDeadLetterExchange(q.Arguments) || s.AuthorMayRead(tenant, q.Declarer, addr)
}

func namesDeadLetterExchange(arguments []kernel.Argument) bool {
	return queuesettings.Find(arguments, queuesettings.DeadLetterExchange) != nil
}

// isGuardedAsMQTT reports whether reading a queue or Kafka topic needs the permission for the MQTT
// topic of its name.
func (c *Client) isGuardedAsMQTT(name string) bool {
	topic, ok := c.tenant.Table().Topic(kernel.Plain, name)
	return ok && !topic.Isolated && (hasLevels(name) || c.rulesWithhold(name))
}

// BindingFor returns the binding that Bind adds for b. For a user with MQTT rules, a key on
// kernel.ExchangeTopic is written as an MQTT filter, so that it matches no more topics than were
// authorized.
func (c *Client) BindingFor(b kernel.Binding) kernel.Binding {
	if exact, ok := c.exactBinding(b); ok {
		return exact
	}
	return b
}

func (c *Client) exactBinding(b kernel.Binding) (_ kernel.Binding, ok bool) {
	if b.Exchange != kernel.ExchangeTopic || !c.Rights().HasMQTTRules() {
		return b, false
	}
	return routing.AsFilterBinding(b)
}

// bindingAuthor returns catalog.Binding.Author for a binding that c makes. It is empty if the MQTT
// rules that have authorized the binding cannot change.
func (c *Client) bindingAuthor(b *kernel.Binding) string {
	if g := c.Identity().Grant; b.Exchange != kernel.ExchangeTopic || (g != nil && len(g.Roles) == 0) {
		return ""
	}
	return c.declarer()
}

// isNarrowed reports whether the MQTT rules of a binding's author withhold some of what it matches.
func (c *Client) isNarrowed(b kernel.Binding, author string) bool {
	if author == "" {
		return false
	}
	r := c.Rights().Other(author, c.tenant.Name())
	if !r.HasMQTTRules() {
		return false
	}
	exact, ok := routing.AsFilterBinding(b)
	return !ok || exact.Key != b.Key || !r.MayName(kernel.Read, b.Key)
}

// allowKeeping checks that the user may make a permanent queue or Kafka topic of t. If t exists only
// for the subscribers of an MQTT topic, that would end what rulesWithhold does for them.
func (c *Client) allowKeeping(t *kernel.Topic) error {
	if t.Auto && !hasLevels(t.Name) && c.MayReadPlain(t.Name) && c.rulesWithhold(t.Name) {
		return c.AllowMQTTName(kernel.Read, t.Name)
	}
	return nil
}
