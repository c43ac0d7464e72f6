package broker

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"iter"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/placement"
	"github.com/trivium-mq/trivium/kernel/retain"
	"github.com/trivium-mq/trivium/kernel/route"
	"github.com/trivium-mq/trivium/kernel/session"
	"github.com/trivium-mq/trivium/metasvc/catalog"
)

// tenant holds one tenant's routing table, groups and sessions.
//
// A change takes its name locks, commits, and updates the table and maps under mu before
// it replies. The holder of a name lock therefore sees current state for that name, as
// does any publish that starts after the reply.
type tenant struct {
	b           *Broker
	name        string
	names       nameLocks
	table       atomic.Pointer[route.Table]
	policies    policies
	connections int64 // guarded by Broker.mu; see admit
	// unclaimed holds auto-delete exchanges that await redeclaration; see awaitClaims.
	unclaimed sync.Map
	traffic   exchangeTraffic
	system    systemTopics
	delayer   atomic.Pointer[delayer] // nil until a delayed exchange is declared
	delayerMu sync.Mutex              // serializes its creation
	routesMu  sync.Mutex              // serializes changes to routes; acquired before name locks

	mu       sync.Mutex // guards what follows, and storing table
	topics   map[kernel.TopicID]*topic
	groups   map[kernel.GroupAddress]*group
	sessions map[string]*sessionEntry
	routes   map[string]*republisher
	gone     tombstones
	waiting  int                        // provisional topics
	queues   int64                      // topics for which countsAsQueue holds
	reserved map[*kernel.Topic]struct{} // see reserveQueue
	dropped  bool
	lives    uint64
}

// topic holds a topic's state beyond its routing table entry.
type topic struct {
	groups     groupSet
	subscribed int              // groups with holds
	retention  kernel.Retention // the value stored in the data group
}

// group is one share group on this node. tenant.mu guards the fields that
// change.
type group struct {
	spec      catalog.Group // changes with a declaration
	id        placement.GroupID
	dataGroup *placement.Group

	consumers int  // consumers, pull members not counted
	used      bool // had a consumer
	holds     int  // subscriptions that read it; they keep an automatic group alive
	expiry    expiryEntry

	unclaimed atomic.Bool                 // see awaitConsumers
	replays   atomic.Pointer[replayGroup] // nil until a consumer replays it
}

// declared reports whether the group was declared as a queue under its share
// address. tenant.mu is held.
func (g *group) declared() bool { return g.spec.Queue != nil }

// newGroup is a group as it enters a tenant. The group of a session is held by
// its one subscription, always.
func newGroup(dataGroup *placement.Group, id placement.GroupID, spec catalog.Group) *group {
	g := &group{spec: spec, id: id, dataGroup: dataGroup}
	if spec.Address.IsSession() {
		g.holds = 1
	}
	return g
}

func newTenant(b *Broker, name string) *tenant {
	t := &tenant{
		b: b, name: name,
		topics:   make(map[kernel.TopicID]*topic),
		groups:   make(map[kernel.GroupAddress]*group),
		sessions: make(map[string]*sessionEntry),
		routes:   make(map[string]*republisher),
	}
	t.table.Store(route.New(name))
	return t
}

// change replaces the table with fn's result. tenant.mu must be held.
func (t *tenant) change(fn func(*route.Table) *route.Table) { t.table.Store(fn(t.table.Load())) }

// find returns the group of an address.
func (t *tenant) find(addr kernel.GroupAddress) (*group, bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	g, ok := t.groups[addr]
	return g, ok
}

// addTopic enters a topic. tenant.mu is held.
func (t *tenant) addTopic(rt *route.Topic) {
	t.topics[rt.ID] = &topic{retention: t.b.retentionOf(rt.Topic)}
	if countsAsQueue(rt.Topic) {
		t.queues++
		delete(t.reserved, rt.Topic)
	}
	if !rt.ExpiresAt.IsZero() {
		t.waiting++
	}
	t.change(func(tab *route.Table) *route.Table { return tab.PutTopic(rt) })
}

// setTopic replaces the properties of a topic. tenant.mu is held.
func (t *tenant) setTopic(next *kernel.Topic) {
	rt, ok := t.table.Load().TopicByID(next.ID)
	if !ok {
		return
	}
	if !rt.ExpiresAt.IsZero() && next.ExpiresAt.IsZero() {
		t.waiting--
	}
	c := *rt
	c.Topic = next
	t.change(func(tab *route.Table) *route.Table { return tab.PutTopic(&c) })
}

// removeTopic forgets a topic with its groups and bindings. tenant.mu is held.
func (t *tenant) removeTopic(id kernel.TopicID) {
	rt, ok := t.table.Load().TopicByID(id)
	if !ok {
		return
	}
	if !rt.ExpiresAt.IsZero() {
		t.waiting--
	}
	if countsAsQueue(rt.Topic) {
		t.queues--
	}
	for g := range t.topics[id].groups.all() {
		delete(t.groups, g.spec.Address)
		t.expireAfter(g, 0)
		g.endReplays()
		t.stopRoute(g)
	}
	delete(t.topics, id)
	t.change(func(tab *route.Table) *route.Table {
		tab, _ = tab.DropTopic(id)
		return tab
	})
}

// addGroup enters a group of a topic that is there. tenant.mu is held.
func (t *tenant) addGroup(g *group) {
	tp := t.topics[g.spec.Topic]
	tp.groups.put(g)
	t.groups[g.spec.Address] = g
	t.startRoute(g)
	if l, _ := g.dataGroup.Limits(g.id); l.Expires > 0 {
		t.expireAfter(g, l.Expires)
	}
	if g.holds > 0 {
		t.subscribed(g.spec.Topic, tp, +1)
	}
}

// removeGroup forgets a group. tenant.mu is held.
func (t *tenant) removeGroup(g *group) {
	tp, ok := t.topics[g.spec.Topic]
	if !ok || tp.groups.get(g.spec.Address.Group) != g {
		return
	}
	tp.groups.delete(g.spec.Address.Group)
	delete(t.groups, g.spec.Address)
	t.expireAfter(g, 0)
	g.endReplays()
	t.stopRoute(g)
	if g.holds > 0 {
		t.subscribed(g.spec.Topic, tp, -1)
	}
}

// hold adjusts a group's subscription count. tenant.mu must be held.
func (t *tenant) hold(g *group, delta int) {
	before := g.holds > 0
	g.holds += delta
	tp, ok := t.topics[g.spec.Topic]
	if now := g.holds > 0; ok && now != before && tp.groups.get(g.spec.Address.Group) == g {
		if now {
			t.subscribed(g.spec.Topic, tp, +1)
		} else {
			t.subscribed(g.spec.Topic, tp, -1)
		}
	}
}

// subscribed counts the groups of subscriptions on a topic and tells the table
// about the first and the last.
func (t *tenant) subscribed(id kernel.TopicID, tp *topic, delta int) {
	before := tp.subscribed > 0
	tp.subscribed += delta
	if now := tp.subscribed > 0; now != before {
		if rt, ok := t.table.Load().TopicByID(id); ok {
			c := *rt
			c.Subscribed = now
			t.change(func(tab *route.Table) *route.Table { return tab.PutTopic(&c) })
		}
	}
}

// newTopicID draws a UUID (version 4).
func newTopicID() (id kernel.TopicID) {
	_, _ = rand.Read(id[:]) // never fails
	id[6] = id[6]&0x0f | 0x40
	id[8] = id[8]&0x3f | 0x80
	return id
}

// tenants is a copy-on-write map of tenants. Changes require the access lock.
type tenants struct {
	all atomic.Pointer[map[string]*tenant]
}

// load returns the current map, which must not be modified.
func (s *tenants) load() map[string]*tenant {
	if all := s.all.Load(); all != nil {
		return *all
	}
	return nil
}

func (s *tenants) put(t *tenant) {
	next := maps.Clone(s.load())
	if next == nil {
		next = make(map[string]*tenant)
	}
	next[t.name] = t
	s.all.Store(&next)
}

func (s *tenants) drop(name string) {
	next := maps.Clone(s.load())
	delete(next, name)
	s.all.Store(&next)
}

// tenant returns a tenant by name.
func (b *Broker) tenant(name string) (*tenant, bool) {
	t, ok := b.tenants.load()[name]
	return t, ok
}

// HasTenant reports whether the tenant exists.
func (b *Broker) HasTenant(tenant string) bool {
	_, ok := b.tenant(tenant)
	return ok
}

// Tenants lists the tenants by name.
func (b *Broker) Tenants() []kernel.Tenant {
	var list []kernel.Tenant
	b.catalog.State().Tenants(func(t *kernel.Tenant) { list = append(list, *t) })
	return list
}

// Tenant returns a tenant: CodeNotFound.
func (b *Broker) Tenant(name string) (kernel.Tenant, error) {
	if t, ok := b.catalog.State().Tenant(name); ok {
		return *t, nil
	}
	return kernel.Tenant{}, noTenant(name)
}

func noTenant(name string) error {
	return kernel.Errorf(kernel.CodeNotFound, "tenant", name, "vhost '%s' not found", name)
}

// PutTenant durably creates a tenant with its predeclared exchanges, or updates its
// description, tags and default queue type. It leaves the quotas unchanged; see
// SetTenantQuotas. A new tenant has no permissions. Errors: CodeInvalidName.
func (b *Broker) PutTenant(ctx context.Context, t kernel.Tenant) error {
	if err := kernel.CheckName("tenant", t.Name); err != nil {
		return err
	}
	defer b.LockAccess()()
	old, _ := b.Tenant(t.Name)
	t.Quotas = old.Quotas
	if err := b.CommitAccess(ctx, catalog.PutTenant{Tenant: t}); err != nil {
		return err
	}
	if !b.HasTenant(t.Name) {
		b.tenants.put(newTenant(b, t.Name))
	}
	b.PublishAccess()
	return nil
}

// dropTimeout is how long a deleted tenant's connections get to close.
const dropTimeout = 5 * time.Second

// DropTenant removes a tenant with everything in it: its connections are closed,
// its topics, groups, exchanges, sessions, positions and permissions deleted.
// CodeNotFound. After any other error some of it may be left, and it may be
// dropped again.
func (b *Broker) DropTenant(ctx context.Context, name string) error {
	defer b.LockAccess()()
	t, ok := b.tenant(name)
	if !ok {
		return noTenant(name)
	}
	b.mu.Lock()
	t.setDropped(true) // Connect looks for it under b.mu
	b.mu.Unlock()
	b.emptyTenant(t)
	if err := b.CommitAccess(ctx, catalog.DropTenant{Name: name}); err != nil {
		t.setDropped(false)
		return err
	}
	b.tenants.drop(name)
	b.PublishAccess()
	return t.clear()
}

func (t *tenant) setDropped(dropped bool) {
	t.mu.Lock()
	t.dropped = dropped
	t.mu.Unlock()
}

// isDropped reports whether the tenant is deleted or being deleted.
func (t *tenant) isDropped() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.dropped
}

// emptyTenant ends the connections of a tenant.
func (b *Broker) emptyTenant(t *tenant) {
	b.mu.Lock()
	var conns []*Conn
	for _, c := range b.connections() {
		if c.tenant == t {
			conns = append(conns, c)
		}
	}
	b.mu.Unlock()
	for _, c := range conns {
		c.askToEnd(kernel.Errorf(kernel.CodeDropped, "tenant", t.name, "vhost '%s' is deleted", t.name))
	}
	limit := time.NewTimer(dropTimeout)
	defer limit.Stop()
	for _, c := range conns {
		select {
		case <-c.done:
			continue
		case <-limit.C:
			limit.Reset(0) // do not wait for the rest
		case <-b.ctx.Done():
		}
		c.Close()
	}
}

// tenantKeys returns a tenant's key prefixes in the KV state.
func tenantKeys(tenant string) [][]byte {
	return [][]byte{
		session.SessionKey(tenant, ""), session.SubscriptionKey(tenant, "", "")[:len(session.SessionKey(tenant, ""))],
		[]byte(offsetPrefix + tenant + "\x00"), retain.TenantPrefix(tenant), session.WillKey(tenant, ""), session.EpochKey(tenant, ""),
		[]byte(groupMetadataPrefix + tenant + "\x00"), tombstoneKey(tenant, ""), groupConfigKey(tenant, ""), session.PresenceKey(tenant, ""),
	}
}

// clear deletes the data of a tenant that was removed from the catalog.
func (t *tenant) clear() error {
	t.mu.Lock()
	entries := make([]*sessionEntry, 0, len(t.sessions))
	for _, e := range t.sessions {
		entries = append(entries, e)
	}
	clear(t.sessions)
	t.mu.Unlock()
	for _, e := range entries {
		e.mu.Lock()
		e.disarm()
		e.forgetWill()
		e.dropPendingWills()
		e.gone = true
		e.retireInboundQoS2()
		e.mu.Unlock()
	}
	var errs []error
	for _, prefix := range tenantKeys(t.name) {
		errs = append(errs, t.b.dropKeys(prefix, func([]byte) bool { return true }))
	}
	return errors.Join(append(errs, t.clearTopics(), t.clearPacketIDs())...)
}

// clearPacketIDs deletes the QoS 2 state of all sessions concurrently.
func (t *tenant) clearPacketIDs() error {
	ctx, cancel := t.b.changeContext()
	defer cancel()
	var mu sync.Mutex
	var errs []error
	var wg sync.WaitGroup
	slots := make(chan struct{}, sessionConcurrency)
	for _, g := range t.b.stores() {
		for _, name := range g.Sessions() {
			if !strings.HasPrefix(name, t.name+"\x00") {
				continue
			}
			slots <- struct{}{}
			wg.Go(func() {
				if err := g.ForgetSession(ctx, name); err != nil {
					mu.Lock()
					errs = append(errs, err)
					mu.Unlock()
				}
				<-slots
			})
		}
	}
	wg.Wait()
	return errors.Join(errs...)
}

// clearTopics deletes the topics, side by side, so that they share commits.
func (t *tenant) clearTopics() error {
	var topics []*route.Topic
	t.table.Load().AllTopics(func(rt *route.Topic) { topics = append(topics, rt) })
	t.mu.Lock()
	for _, rt := range topics {
		t.removeTopic(rt.ID)
	}
	t.mu.Unlock()
	ctx, cancel := t.b.changeContext()
	defer cancel()
	errs := make([]error, len(topics))
	var wg sync.WaitGroup
	slots := make(chan struct{}, sessionConcurrency)
	for i, rt := range topics {
		slots <- struct{}{}
		wg.Go(func() {
			errs[i] = t.b.storeOf(rt.Volatile).DropTopic(ctx, rt.ID, t.b.catalog.Revision())
			<-slots
		})
	}
	wg.Wait()
	return errors.Join(errs...)
}

// dropForeignKeys deletes the keys of deleted tenants that a crash left behind. It reads
// one key per tenant.
func (l *loader) dropForeignKeys() error {
	kinds := tenantKeys("")
	for _, key := range kinds {
		prefix := key[:len(key)-1] // without the NUL
		for from := prefix; ; {
			found, err := l.b.durable.FirstKey(prefix, from)
			if err != nil {
				return err
			}
			if found == nil {
				break
			}
			name, _, ok := bytes.Cut(found[len(prefix):], []byte{0})
			if !ok {
				from = append(found, 0) // not a tenant key
				continue
			}
			full := slices.Concat(prefix, name, []byte{0})
			if !l.b.HasTenant(string(name)) {
				if err := l.b.dropKeys(full, func([]byte) bool { return true }); err != nil {
					return err
				}
			}
			from = slices.Concat(prefix, name, []byte{1}) // skip the rest of the tenant
		}
	}
	return nil
}

// MayEnter returns CodeAccessRefused unless the identity has access to its
// tenant, CodeNotFound if there is no such tenant.
func (b *Broker) MayEnter(id kernel.Identity) error {
	if !b.HasTenant(id.Tenant) {
		return noTenant(id.Tenant)
	}
	if b.Directory().Rights(id.User, id.Tenant, "") == nil {
		return kernel.Errorf(kernel.CodeAccessRefused, "tenant", id.Tenant, "access to vhost '%s' refused for user '%s'", id.Tenant, id.User)
	}
	return nil
}

// groupSet is the groups of a topic, by name. Nearly all topics have one or two, for
// which a map of their own would be ten times as large.
type groupSet struct {
	few  []*group
	many map[string]*group // replaces the slice above fewGroups entries
}

const fewGroups = 8

func (s *groupSet) len() int { return len(s.few) + len(s.many) }

// get returns the group of a name, nil if there is none.
func (s *groupSet) get(name string) *group {
	if i := s.index(name); i >= 0 {
		return s.few[i]
	}
	return s.many[name]
}

func (s *groupSet) index(name string) int {
	for i, g := range s.few {
		if g.spec.Address.Group == name {
			return i
		}
	}
	return -1
}

// put adds or replaces a group.
func (s *groupSet) put(g *group) {
	name := g.spec.Address.Group
	switch i := s.index(name); {
	case i >= 0:
		s.few[i] = g
	case s.many != nil:
		s.many[name] = g
	case len(s.few) < fewGroups:
		s.few = append(s.few, g)
	default:
		s.many = map[string]*group{name: g}
		for _, g := range s.few {
			s.many[g.spec.Address.Group] = g
		}
		s.few = nil
	}
}

func (s *groupSet) delete(name string) {
	if i := s.index(name); i >= 0 {
		last := len(s.few) - 1
		s.few[i], s.few[last] = s.few[last], nil
		s.few = s.few[:last]
	}
	if delete(s.many, name); len(s.many) == 0 {
		s.many = nil
	}
}

// all yields the groups. A caller that deletes one must stop iterating.
func (s *groupSet) all() iter.Seq[*group] {
	return func(yield func(*group) bool) {
		for _, g := range s.few {
			if !yield(g) {
				return
			}
		}
		for _, g := range s.many {
			if !yield(g) {
				return
			}
		}
	}
}
