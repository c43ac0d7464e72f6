package broker

import (
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/auth"
	"github.com/trivium-mq/trivium/kernel/route"
)

// Resource kinds in permission checks.
const (
	KindExchange = "exchange"
	KindQueue    = "queue"
	KindTopic    = "topic"
	KindGroup    = "group"
)

// cachedPermissions holds a user's permissions for one directory snapshot.
type cachedPermissions struct {
	dir    *auth.Directory
	rights *auth.Rights // nil if access was revoked
}

// rights returns the user's current permissions.
func (c *Conn) rights() *auth.Rights {
	d := c.b.Directory()
	if h := c.held.Load(); h != nil && h.dir == d {
		return h.rights
	}
	h := &cachedPermissions{dir: d, rights: d.Rights(c.identity.User, c.tenant.name, c.about.ClientID)}
	if c.operator {
		h.rights = d.AllRights()
	}
	c.held.Store(h)
	return h.rights
}

// May reports whether the user may perform an action on a resource. It is for filtering
// listings; other methods do their own checks. kind is KindExchange, KindQueue
// (including share addresses), KindTopic or KindGroup.
func (c *Conn) May(act kernel.Action, kind, name string) bool {
	r := c.rights()
	if !r.May(act, c.resource(kind, name)) {
		return false
	}
	if kind != KindTopic || !hasLevels(name) {
		return true
	}
	if act == kernel.Configure {
		return r.MayName(kernel.Read, name) || r.MayName(kernel.Write, name)
	}
	return r.MayName(act, name)
}

// MayAny reports whether the user may do anything at all to a resource.
func (c *Conn) MayAny(kind, name string) bool {
	return c.May(kernel.Configure, kind, name) || c.May(kernel.Write, kind, name) || c.May(kernel.Read, kind, name)
}

// Actions returns the actions that the user may perform on a resource.
func (c *Conn) Actions(kind, name string) (acts kernel.Actions) {
	for _, a := range []kernel.Action{kernel.Configure, kernel.Write, kernel.Read} {
		if c.May(a, kind, name) {
			acts = acts.With(a)
		}
	}
	return acts
}

// HasTag reports whether the connection's user has a tag.
func (c *Conn) HasTag(tag string) bool {
	u, ok := c.b.Directory().User(c.identity.User)
	return ok && u.HasTag(tag)
}

// resource returns the name that permission patterns are matched against.
func (c *Conn) resource(kind, name string) string {
	switch {
	case kind == KindExchange && name == kernel.ExchangeDefault:
		return kernel.DefaultExchangeResource
	case kind == KindQueue && kernel.IsShare(name):
		if addr, _, err := kernel.ParseShare(c.tenant.name, name); err == nil {
			return groupResource(addr)
		}
	}
	return name
}

// groupResource is the name that a share group is declared under.
func groupResource(addr kernel.GroupAddress) string {
	if addr.IsOwn() {
		return addr.Topic
	}
	return addr.String()
}

// allow returns CodeAccessRefused unless the user may do that. Reply queues need no right:
// they are their connection's alone.
func (c *Conn) allow(act kernel.Action, kind, name string) error {
	if c.May(act, kind, name) || kind == KindQueue && kernel.IsReply(name) {
		return nil
	}
	if kind == KindExchange && name == kernel.ExchangeDefault {
		name = kernel.DefaultExchangeResource
	}
	return kernel.Errorf(kernel.CodeAccessRefused, kind, name, "access to %s '%s' in vhost '%s' refused for user '%s'",
		kind, name, c.tenant.name, c.identity.User)
}

// allowAny requires any one permission, for passive declares.
func (c *Conn) allowAny(kind, name string) error {
	if c.MayAny(kind, name) {
		return nil
	}
	return c.allow(kernel.Configure, kind, name)
}

// allowKey checks a key against the topic permission at an exchange.
func (c *Conn) allowKey(act kernel.Action, exchange, key string) error {
	if c.rights().MayKey(act, exchange, key) {
		return nil
	}
	return c.topicRefused(exchange, key)
}

// allowMQTTName checks an MQTT topic name or filter against the topic permission at
// ExchangeTopic.
func (c *Conn) allowMQTTName(act kernel.Action, name string) error {
	if c.rights().MayName(act, name) {
		return nil
	}
	return c.topicRefused(kernel.ExchangeTopic, name)
}

func (c *Conn) topicRefused(exchange, key string) error {
	return kernel.Errorf(kernel.CodeAccessRefused, KindTopic, key, "access to topic '%s' in exchange '%s' in vhost '%s' refused for user '%s'",
		key, exchange, c.tenant.name, c.identity.User)
}

// allowKeys checks keys of a publish to an exchange: at a topic exchange they
// need the topic permission.
func (c *Conn) allowKeys(table *route.Table, exchange string, keys ...string) error {
	if x, _, ok := table.Exchange(exchange); !ok || x.RoutingType() != kernel.Topics {
		return nil
	}
	for _, key := range keys {
		if err := checkNotSystem(exchange, key); err != nil {
			return err
		}
		if exchange == kernel.ExchangeTopic && kernel.KeyIsName(key) && c.rights().MayName(kernel.Write, key) {
			continue
		}
		if err := c.allowKey(kernel.Write, exchange, key); err != nil {
			return err
		}
	}
	return nil
}

// allowName checks a publish under a name with levels: it is one to
// ExchangeTopic.
func (c *Conn) allowName(name string) error {
	if err := checkNotSystem(kernel.ExchangeTopic, name); err != nil {
		return err
	}
	if err := c.allow(kernel.Write, KindExchange, kernel.ExchangeTopic); err != nil {
		return err
	}
	return c.allowMQTTName(kernel.Write, name)
}

// allowReply checks an MQTT reply to a queue. Write on the queue is enough, so that
// responders need not have write on the default exchange, which reaches every queue.
func (c *Conn) allowReply(queue string) error {
	if c.May(kernel.Write, KindTopic, queue) {
		return nil
	}
	return c.allow(kernel.Write, KindExchange, kernel.ExchangeDefault)
}

// allowGroup checks that the user may read a share group: by the name it has as
// a queue, and the topic under it.
func (c *Conn) allowGroup(addr kernel.GroupAddress) error {
	if err := c.allow(kernel.Read, KindQueue, groupResource(addr)); err != nil || kernel.IsReply(addr.Topic) && addr.IsOwn() {
		return err
	}
	return c.allowTopic(addr.Kind, addr.Topic)
}

// allowTopic checks that the user may read everything that feeds a topic.
func (c *Conn) allowTopic(kind kernel.TopicKind, name string) error {
	if kind != kernel.Filter && !c.mayReadPlain(name) {
		return c.allow(kernel.Read, KindTopic, name)
	}
	if kind != kernel.Plain {
		return c.allowFilter(name)
	}
	if topic, ok := c.tenant.table.Load().Topic(kind, name); ok && !topic.Isolated && hasLevels(name) {
		return c.allowMQTTName(kernel.Read, name)
	}
	return nil
}

// allowFilter checks that the user may subscribe to an MQTT topic filter.
func (c *Conn) allowFilter(filter string) error {
	if err := c.allow(kernel.Read, KindExchange, kernel.ExchangeTopic); err != nil {
		return err
	}
	return c.allowMQTTName(kernel.Read, filter)
}

// allowSubscription checks that the user may have a subscription of a session.
func (c *Conn) allowSubscription(sub *subscription) error {
	if !sub.share {
		return c.allowTopic(sub.addr.Kind, sub.addr.Topic)
	}
	if err := c.allowGroup(sub.addr); err != nil || sub.addr.IsOwn() {
		return err
	}
	return c.allowMQTTName(kernel.Read, sub.addr.Topic)
}

// argDeadLetter is the argument that names the exchange of dead letters.
const argDeadLetter = "x-dead-letter-exchange"

// allowDeadLetters requires read on the new queue and write on its dead-letter exchange.
func (c *Conn) allowDeadLetters(q *QueueSpec) error {
	for _, a := range q.Arguments {
		name, ok := a.Value.(string)
		if a.Name != argDeadLetter || !ok {
			continue
		}
		if err := c.allow(kernel.Read, KindQueue, q.Name); err != nil {
			return err
		}
		return c.allow(kernel.Write, KindExchange, name)
	}
	return nil
}

// allowBinding requires write on the destination, read on the source and, for a topic
// exchange, read on the key.
func (c *Conn) allowBinding(b *kernel.Binding) error {
	kind := KindQueue
	if b.ToExchange {
		kind = KindExchange
	}
	if err := c.allow(kernel.Write, kind, b.Queue); err != nil {
		return err
	}
	if err := c.allow(kernel.Read, KindExchange, b.Exchange); err != nil {
		return err
	}
	if route.IsFilterBinding(b) {
		return c.allowMQTTName(kernel.Read, b.Key)
	}
	if x, _, ok := c.tenant.table.Load().Exchange(b.Exchange); ok && x.RoutingType() == kernel.Topics {
		return c.allowKey(kernel.Read, b.Exchange, b.Key)
	}
	return nil
}

// allowAlternate requires read on the new exchange and write on its alternate.
func (c *Conn) allowAlternate(x *kernel.Exchange) error {
	alternate := x.Text(kernel.ArgAlternate)
	if alternate == "" {
		return nil
	}
	if err := c.allow(kernel.Read, KindExchange, x.Name); err != nil {
		return err
	}
	return c.allow(kernel.Write, KindExchange, alternate)
}

// watchAccess reauthorizes open connections after permission changes. Publishes check
// permissions themselves.
func (b *Broker) watchAccess() {
	for {
		select {
		case <-b.AccessChanged():
		case <-b.ctx.Done():
			return
		}
		b.mu.Lock()
		conns := b.connections()
		b.mu.Unlock()
		for _, c := range conns {
			if b.ctx.Err() != nil {
				return
			}
			c.revoke()
		}
	}
}

// revoke closes the connection, or cancels the consumers, that its user may no longer
// have.
func (c *Conn) revoke() {
	if c.isClosed() {
		return
	}
	if err := c.b.MayEnter(c.identity); err != nil {
		c.askToEnd(err)
		return
	}
	for _, m := range c.consumers() {
		if err := m.allowed(); err != nil {
			m.end(err)
		}
	}
	for _, s := range c.sessions() {
		s.revoke()
	}
}

func (c *Conn) isClosed() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.closed
}

// allowed returns CodeAccessRefused if the member may not read any more. Those of
// a session are the session's to check.
func (m *Consumer) allowed() error {
	if m.about.Session != "" {
		return nil
	}
	return m.conn.allowGroup(m.group.spec.Address)
}

// end ends a membership from the broker's side.
func (m *Consumer) end(reason error) {
	m.stopDelivery()
	if m.counter != nil {
		m.counter.Ended(reason)
	}
	m.Leave()
}

// revoke stops delivery on subscriptions that are no longer permitted. They resume if
// the client reconnects with the permission restored.
func (h *Session) revoke() {
	h.s.mu.Lock()
	defer h.s.mu.Unlock()
	if h.detached {
		return
	}
	for filter, f := range h.feeds {
		sub := h.s.subs[filter]
		if sub == nil {
			continue
		}
		if err := h.conn.allowSubscription(sub); err != nil {
			h.stopFeeding(filter)
			if f.to != nil {
				f.to.Ended(err)
			}
		}
	}
}
