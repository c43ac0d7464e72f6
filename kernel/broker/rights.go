package broker

import (
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/auth"
	"github.com/trivium-mq/trivium/kernel/route"
)

// The kinds of resource that permissions know.
const (
	KindExchange = "exchange"
	KindQueue    = "queue"
	KindTopic    = "topic"
	KindGroup    = "group"
)

// held are the rights of a connection's user as of a directory.
type held struct {
	dir    *auth.Directory
	rights *auth.Rights // nil: he has no access any more
}

// rights returns what the connection's user may do now.
func (c *Conn) rights() *auth.Rights {
	d := c.b.Directory()
	if h := c.held.Load(); h != nil && h.dir == d {
		return h.rights
	}
	h := &held{dir: d, rights: d.Rights(c.identity.User, c.tenant.name, c.about.ClientID)}
	if c.operator {
		h.rights = d.AllRights()
	}
	c.held.Store(h)
	return h.rights
}

// May reports whether the connection's user may do something to a resource, for
// listings and answers that must not tell what there is; the other methods check
// by themselves. kind is KindExchange, KindQueue (share addresses too), KindTopic or
// KindGroup.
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

// Acts returns what the connection's user may do to a resource, see May.
func (c *Conn) Acts(kind, name string) (acts kernel.Actions) {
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

// resource is the name under which permissions know something.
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

// allowAny is allow for declarations that only look whether something is there.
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
	if x, _, ok := table.Exchange(exchange); !ok || x.Type != kernel.Topics {
		return nil
	}
	for _, key := range keys {
		if err := c.allowKey(kernel.Write, exchange, key); err != nil {
			return err
		}
	}
	return nil
}

// allowName checks a publish under a name with levels: it is one to
// ExchangeTopic.
func (c *Conn) allowName(name string) error {
	if err := c.allow(kernel.Write, KindExchange, kernel.ExchangeTopic); err != nil {
		return err
	}
	return c.allowMQTTName(kernel.Write, name)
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

// allowDeadLetters checks that the user could himself take records out of a new
// queue and put them where its dead letters go.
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
