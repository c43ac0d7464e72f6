package topology

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/audit"
	"github.com/trivium-mq/trivium/kernel/control/users"
	"github.com/trivium-mq/trivium/kernel/rules/auth"
	"github.com/trivium-mq/trivium/kernel/rules/metacache"
	"github.com/trivium-mq/trivium/kernel/rules/queuesettings"
	"github.com/trivium-mq/trivium/kernel/rules/routing"
)

// Resource kinds in permission checks.
const (
	KindExchange    = "exchange"
	KindQueue       = "queue"
	KindTopic       = "topic"
	KindGroup       = "group"
	KindTransaction = "transactional ID"
	KindCluster     = "cluster" // its name is kernel.ClusterName
)

// Permissions holds a client's permissions for one directory snapshot and one grant.
type Permissions struct {
	dir    *auth.Directory
	grant  *kernel.Grant
	rights *auth.Rights // nil if access was revoked
	serial uint64       // identifies it without keeping the directory in memory
}

// Permissions returns a pointer that changes whenever the permissions of this client or of any
// local user may have, so results may be cached by it.
func (c *Client) Permissions() *Permissions {
	d := c.s.view.Directory()
	if h := c.rights.Load(); h != nil && h.dir == d && h.grant == c.grant.Load() && !h.rights.Stale() {
		return h
	}

	id := c.Identity()
	h := &Permissions{dir: d, grant: id.Grant, serial: c.s.permissionSerial.Add(1)}
	switch {
	case c.operator:
		h.rights = d.AllRights()
	case c.info.Protocol == kernel.ProtocolMQTT:
		h.rights = d.MQTTRightsOf(id, c.info.ClientID)
	default:
		h.rights = d.RightsOf(id, c.info.ClientID)
	}

	if h.rights.HasMQTTRules() {
		c.hadMQTTRules.Store(true)
	}
	c.rights.Store(h)
	return h
}

// Rights returns the user's current permissions.
func (c *Client) Rights() *auth.Rights { return c.Permissions().rights }

// May reports whether the user may perform an action on a resource. It is for filtering
// listings; other methods do their own checks. KindQueue includes share addresses.
func (c *Client) May(act kernel.Action, kind, name string) bool {
	return c.MayDo(act.Operation(), kind, name)
}

// MayAny reports whether the user may describe a resource, which any permission on it implies.
func (c *Client) MayAny(kind, name string) bool { return c.MayDo(kernel.OpDescribe, kind, name) }

// HasTag reports whether the connection's user has a tag.
func (c *Client) HasTag(tag string) bool {
	return slices.Contains(c.s.view.Directory().Tags(c.Identity()), tag)
}

// resource returns the name that permission patterns are matched against.
func (c *Client) resource(kind, name string) string {
	switch {
	case kind == KindExchange && name == kernel.ExchangeDefault:
		return kernel.DefaultExchangeResource
	case kind == KindQueue && kernel.IsShare(name):
		if addr, _, err := kernel.ParseShare(c.tenant.Name(), name); err == nil {
			return metacache.QueueName(addr)
		}
	}
	return name
}

// Methods named Allow... authorize a request: they log and count a denial. Those named May... and
// check... only ask, for listings and for choices between objects.

// denial is the error for a missing permission.
type denial struct {
	error             // a *kernel.Error with CodeAccessRefused
	permission string // for the log, such as "write"
	reason     string // for the log; empty unless MQTT rules have decided
}

// Unwrap returns the error that the client is told.
func (d *denial) Unwrap() error { return d.error }

// denied reports err if it is a denial, and returns the error for the client.
func (c *Client) denied(err error) error {
	d, ok := err.(*denial)
	if !ok {
		return err
	}
	if c.info.Protocol != "" { // an Actor has no client to refuse
		c.s.reportDenial(c.identity, &c.info, d)
	}
	if fn := c.onDenial.Load(); fn != nil {
		(*fn)(d.permission, d.error)
	}
	return d.error
}

// WatchDenials has fn called for each later denial, with the missing permission, such as "write".
// fn must not block.
func (c *Client) WatchDenials(fn func(permission string, err error)) { c.onDenial.Store(&fn) }

// reportDenial counts and logs a denial, for all protocols.
func (s *Service) reportDenial(id kernel.Identity, info *kernel.ConnectionInfo, d *denial) {
	e := d.error.(*kernel.Error)
	s.ReportDenial(users.Denial{
		By:     audit.Actor{User: id.User, Peer: info.Remote, Protocol: info.Protocol},
		Tenant: id.Tenant, Client: info.ClientID, Permission: d.permission, Kind: e.Object, Name: e.Name, Reason: d.reason,
	})
}

// ReportDenial counts and logs a denial that a protocol decided itself.
func (s *Service) ReportDenial(d users.Denial) {
	s.cfg.Traffic.Of(d.By.Protocol).Denied.Add(1)
	s.denials.Write(d)
	s.cfg.Audit.Write(audit.Entry{
		Event: audit.Denial, Action: d.Permission, By: d.By, Failed: true, Tenant: d.Tenant, Client: d.Client, Kind: d.Kind, Name: d.Name,
	})
}

// AllowEnter is MayEnter for a client that connects.
func (s *Service) AllowEnter(id kernel.Identity, info *kernel.ConnectionInfo) error {
	err := s.MayEnter(id)
	if kernel.CodeOf(err) == kernel.CodeAccessRefused {
		s.reportDenial(id, info, &denial{error: err, permission: "any"})
	}
	return err
}

// AllowTag returns CodeAccessRefused unless the user has one of the tags.
func (c *Client) AllowTag(tags ...string) error {
	if slices.ContainsFunc(tags, c.HasTag) {
		return nil
	}
	names := strings.Join(tags, " or ")
	return c.denied(&denial{error: kernel.Errorf(kernel.CodeAccessRefused, "cluster", "", "this action requires the %s tag", names), permission: names})
}

// Allow returns CodeAccessRefused unless the user may perform the action.
func (c *Client) Allow(act kernel.Action, kind, name string) error {
	return c.denied(c.check(act, kind, name))
}

func (c *Client) check(act kernel.Action, kind, name string) error {
	return c.checkOperation(act.Operation(), kind, name)
}

func (c *Client) refused(permission, kind, name string) error {
	if kind == KindExchange && name == kernel.ExchangeDefault {
		name = kernel.DefaultExchangeResource
	}
	return &denial{error: kernel.Errorf(kernel.CodeAccessRefused, kind, name, "access to %s '%s' in vhost '%s' refused for user '%s'",
		kind, name, c.tenant.Name(), c.identity.User), permission: permission}
}

// AllowAny is MayAny for a request, such as a passive declare.
func (c *Client) AllowAny(kind, name string) error {
	return c.AllowOperation(kernel.OpDescribe, kind, name)
}

// allowKey checks a key against the topic permission at an exchange.
func (c *Client) allowKey(act kernel.Action, exchange, key string) error {
	if c.Rights().MayKey(act, exchange, key) {
		return nil
	}
	return c.denied(c.topicRefused(act, exchange, key))
}

// AllowMQTTName checks an MQTT topic name or filter against the topic permission at
// ExchangeTopic.
func (c *Client) AllowMQTTName(act kernel.Action, name string) error {
	return c.denied(c.checkMQTTName(act, name))
}

func (c *Client) checkMQTTName(act kernel.Action, name string) error {
	if c.Rights().MayName(act, name) {
		return nil
	}
	if c.Rights().HasMQTTRules() {
		return c.refusedByMQTTRules(act, name)
	}
	return c.topicRefused(act, kernel.ExchangeTopic, name)
}

// refusedByMQTTRules returns a denial that names the rule which denies an MQTT topic, if there is one.
func (c *Client) refusedByMQTTRules(act kernel.Action, name string) error {
	reason := fmt.Sprintf("no MQTT rule allows %s access to it", act)
	if rule := c.Rights().Decide(act, name).Rule; rule != nil {
		reason = fmt.Sprintf("an MQTT rule denies %s access to '%s'", act, rule.Filter)
	}
	err := kernel.Errorf(kernel.CodeAccessRefused, KindTopic, name, "access to MQTT topic '%s' in tenant '%s' refused for user '%s': %s",
		name, c.tenant.Name(), c.identity.User, reason)
	return &denial{error: err, permission: act.String(), reason: reason}
}

func (c *Client) topicRefused(act kernel.Action, exchange, key string) error {
	return &denial{error: kernel.Errorf(kernel.CodeAccessRefused, KindTopic, key, "access to topic '%s' in exchange '%s' in vhost '%s' refused for user '%s'",
		key, exchange, c.tenant.Name(), c.identity.User), permission: act.String()}
}

// AllowKeys checks keys of a publish to an exchange: at a topic exchange they
// need the topic permission, and at the default exchange their queues must not be denied.
func (c *Client) AllowKeys(table *routing.Table, exchange string, keys ...string) error {
	return c.denied(c.checkKeys(table, exchange, keys...))
}

func (c *Client) checkKeys(table *routing.Table, exchange string, keys ...string) error {
	if exchange == kernel.ExchangeDefault {
		return c.checkQueueKeys(keys)
	}
	if x, _, ok := table.Exchange(exchange); !ok || x.RoutingType() != kernel.Topics {
		return nil
	}

	for _, key := range keys {
		if err := checkNotSystem(exchange, key); err != nil {
			return err
		}
		if exchange == kernel.ExchangeTopic && kernel.KeyIsName(key) && c.Rights().MayName(kernel.Write, key) && !c.Rights().DeniesAsKey(key) {
			continue
		}
		if !c.Rights().MayKey(kernel.Write, exchange, key) {
			return c.topicRefused(kernel.Write, exchange, key)
		}
	}
	return nil
}

// AllowMQTTPublish checks a publish to an MQTT topic, which counts as one to ExchangeTopic.
func (c *Client) AllowMQTTPublish(name string) error { return c.denied(c.checkName(name)) }

// MayPublishName reports whether AllowMQTTPublish would succeed, and for the address of a queue AllowReply too.
func (c *Client) MayPublishName(name string) bool {
	queue, isReply := strings.CutPrefix(name, kernel.QueueAddressPrefix)
	return c.checkName(name) == nil && (!isReply || c.checkReply(queue) == nil)
}

func (c *Client) checkName(name string) error {
	if err := checkNotSystem(kernel.ExchangeTopic, name); err != nil {
		return err
	}
	if kernel.IsShare(name) {
		return c.topicRefused(kernel.Write, kernel.ExchangeTopic, name)
	}

	if err := c.check(kernel.Write, KindExchange, kernel.ExchangeTopic); err != nil {
		if c.Rights().HasMQTTRules() { // they are the cause, if they do not allow the topic
			return cmp.Or(c.checkMQTTName(kernel.Write, name), err)
		}
		return err
	}
	return c.checkMQTTName(kernel.Write, name)
}

// AllowReply checks an MQTT reply to a queue. Write on the queue is enough, so that
// responders need not have write on the default exchange, which reaches every queue.
func (c *Client) AllowReply(queue string) error { return c.denied(c.checkReply(queue)) }

func (c *Client) checkReply(queue string) error {
	if c.May(kernel.Write, KindTopic, queue) {
		return nil
	}
	if c.deniesWrite(queue) {
		return c.refused(kernel.Write.String(), KindQueue, queue)
	}
	return c.check(kernel.Write, KindExchange, kernel.ExchangeDefault)
}

// AllowGroup checks that the user may read a share group: by the name it has as
// a queue, and the topic under it.
func (c *Client) AllowGroup(addr kernel.ShareGroupAddress) error { return c.denied(c.checkGroup(addr)) }

func (c *Client) checkGroup(addr kernel.ShareGroupAddress) error {
	if err := c.check(kernel.Read, KindQueue, metacache.QueueName(addr)); err != nil {
		return err
	}
	return cmp.Or(c.checkTopic(addr.Kind, addr.Topic), c.checkGroupACLs(addr))
}

// allowRewind checks that the user may move a share group, which affects all of its consumers.
func (c *Client) allowRewind(addr kernel.ShareGroupAddress) error {
	return c.AllowOperation(kernel.OpAlter, KindQueue, metacache.QueueName(addr))
}

// AllowTopic checks that the user may read everything that feeds a topic.
func (c *Client) AllowTopic(kind kernel.TopicKind, name string) error {
	return c.denied(c.checkTopic(kind, name))
}

// MayReadTopic reports whether AllowTopic would succeed.
func (c *Client) MayReadTopic(kind kernel.TopicKind, name string) bool {
	return c.checkTopic(kind, name) == nil
}

func (c *Client) checkTopic(kind kernel.TopicKind, name string) error {
	if kind != kernel.Filter && !c.MayReadPlain(name) {
		return c.check(kernel.Read, KindTopic, name)
	}
	if kind != kernel.Plain {
		return c.checkFilter(name)
	}
	if c.isGuardedAsMQTT(name) {
		return c.checkMQTTName(kernel.Read, name)
	}
	return nil
}

// checkFilter checks that the user may subscribe to an MQTT topic filter.
func (c *Client) checkFilter(filter string) error {
	if err := c.check(kernel.Read, KindExchange, kernel.ExchangeTopic); err != nil {
		return err
	}
	return c.checkMQTTName(kernel.Read, filter)
}

// AllowSubscription checks that the user may have an MQTT subscription that reads the given
// shared group.
func (c *Client) AllowSubscription(addr kernel.ShareGroupAddress) error {
	if err := c.AllowGroup(addr); err != nil || addr.IsOwn() {
		return err
	}
	return c.AllowMQTTName(kernel.Read, addr.Topic)
}

// allowDeadLetters requires read on the new queue and write on its dead-letter exchange.
func (c *Client) allowDeadLetters(q *QueueSpec) error {
	a := queuesettings.Find(q.Arguments, queuesettings.DeadLetterExchange)
	if a == nil {
		return nil
	}
	if err := c.Allow(kernel.Read, KindQueue, q.Name); err != nil {
		return err
	}
	exchange, _ := a.Value.(string)
	return c.Allow(kernel.Write, KindExchange, exchange)
}

// allowBinding requires write on the destination, read on the source and, for a topic
// exchange, read on the key.
func (c *Client) allowBinding(b *kernel.Binding) error {
	kind := KindQueue
	if b.ToExchange {
		kind = KindExchange
	}
	if err := c.Allow(kernel.Write, kind, b.Queue); err != nil {
		return err
	}
	if err := c.Allow(kernel.Read, KindExchange, b.Exchange); err != nil {
		return err
	}

	r := c.Rights()
	// The binding would carry the messages of others to any topic, so MQTT rules do not imply this right.
	if b.ToExchange && b.Queue == kernel.ExchangeTopic && r.HasMQTTRules() && !r.Permits(kernel.Write, b.Queue) {
		return c.denied(c.refused(kernel.Write.String(), kind, b.Queue))
	}
	if routing.IsFilterBinding(b) {
		return c.AllowMQTTName(kernel.Read, b.Key)
	}
	if exact, ok := c.exactBinding(*b); ok {
		return c.AllowMQTTName(kernel.Read, exact.Key)
	}
	if x, _, ok := c.tenant.Table().Exchange(b.Exchange); ok && x.RoutingType() == kernel.Topics {
		return c.allowKey(kernel.Read, b.Exchange, b.Key)
	}
	return nil
}

// allowAlternate requires read on the new exchange and write on its alternate.
func (c *Client) allowAlternate(x *kernel.Exchange) error {
	alternate := x.Text(kernel.ArgAlternate)
	if alternate == "" {
		return nil
	}
	if err := c.Allow(kernel.Read, KindExchange, x.Name); err != nil {
		return err
	}
	return c.Allow(kernel.Write, KindExchange, alternate)
}

// checkNotSystem refuses a client's publish to a $SYS topic.
func checkNotSystem(exchange, key string) error {
	if exchange == kernel.ExchangeTopic && kernel.IsSystem(key) {
		return &denial{error: kernel.Errorf(kernel.CodeAccessRefused, KindTopic, key, "only the broker may publish to $SYS topics"), permission: kernel.Write.String()}
	}
	return nil
}
