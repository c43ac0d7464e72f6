// Package catalog is the pure state of the replicated metadata: which
// exchanges, bindings, topics, share groups, users, nodes and data groups exist. It does
// no I/O.
//
// A State is an immutable snapshot. Commands turn one State into the next.
// docs/internals/formats/catalog.md describes their encoding.
package catalog

import (
	"strings"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/metasvc/pmap"
	"github.com/trivium-mq/trivium/storage/codec"
)

// ShareGroup is one share group.
type ShareGroup struct {
	Address   kernel.ShareGroupAddress
	Topic     kernel.TopicID
	Owner     bool // unsettled records are not deleted
	FromStart bool // started at the first record instead of the end
	// Start is store.ShareGroupSpec.Start.
	Start kernel.Position
	Auto  bool // created by a subscription and deleted with the last one
	// AcquiredLimit is the delivery limit of a group that Kafka created. It is 0 for
	// other groups, and once the group is declared as a queue.
	AcquiredLimit int
	// Arguments holds the other group configs of a group that Kafka created, as queue arguments.
	Arguments []kernel.Argument
	// Paused stops delivery.
	Paused bool
	// Purges counts the purges of a queue while its tenant had a delay topic. A message that was scheduled for the queue
	// at a lower count is discarded. PutShareGroup never lowers it.
	Purges uint64
	// Queue is set when the group was declared as a queue under its share address. The
	// declaration of a queue's own group is in the topic.
	Queue *kernel.Queue
	// Route is set if the group belongs to a topic route. Its Address is the group's.
	Route *kernel.TopicRoute
	// Creator takes the place of kernel.Queue.Declarer in a group that a Kafka client or a
	// publish created, until the group is declared as a queue.
	Creator kernel.Owner
	// Created is the revision that created the group. It distinguishes a recreated group from
	// its predecessor. PutShareGroup sets it.
	Created uint64
}

// Binding is a binding of a tenant.
type Binding struct {
	Tenant string
	kernel.Binding
	// Author owns the binding. The binding routes no message that a deny rule forbids Author to read. ByRule is set if
	// only an MQTT rule allowed the binding. Neither is part of the binding's identity.
	Author kernel.Owner
	ByRule bool
}

// topicEntry is a topic with the values that the catalog derives for it.
type topicEntry struct {
	*kernel.Topic
	created uint64 // revision
	groups  int
}

// State is the metadata as of one applied command. It is immutable and safe for concurrent
// use.
type State struct {
	revision  uint64
	producers int64 // next producer id
	exchanges pmap.Map[*kernel.Exchange]
	topics    pmap.Map[*topicEntry]   // by id
	located   pmap.Map[*kernel.Topic] // by location, id
	spread    pmap.Map[*kernel.Topic] // those with Spread, by id
	names     pmap.Map[*kernel.Topic] // by tenant, kind, name
	groups    pmap.Map[*ShareGroup]   // by topic id, group name
	bindings  pmap.Map[*Binding]      // by tenant, target, exchange, ...
	sources   pmap.Map[*Binding]      // by tenant, exchange, target, ...

	logs        pmap.Map[*ExchangeLog] // by tenant, exchange
	logsByTopic pmap.Map[*ExchangeLog] // by tenant, topic, exchange

	tenants          pmap.Map[*kernel.Tenant]
	users            pmap.Map[*kernel.User]
	tenantsCreated   pmap.Map[uint64]
	usersCreated     pmap.Map[uint64]
	permissions      pmap.Map[*kernel.Permission]      // by tenant, user
	topicPermissions pmap.Map[*kernel.TopicPermission] // by tenant, user, exchange
	ruleSets         pmap.Map[*kernel.RuleSet]         // by tenant, user
	roles            pmap.Map[*kernel.Role]
	revocations      pmap.Map[*kernel.Revocation] // by user

	policies pmap.Map[*kernel.Policy] // by tenant, sort, name

	settings *Settings
	raised   RaiseVersion // the last one; zero at version.V1

	nodes   pmap.Map[*Node]        // by id
	removed pmap.Map[*RemovedNode] // by Raft ID

	lastProcess kernel.ProcessID
	processes   pmap.Map[Process]    // running ones, by ID
	crashed     pmap.Map[Process]    // ended ones whose leases may not have run out, by ID
	dataGroups  pmap.Map[*DataGroup] // by ID
	splits      pmap.Map[*Split]     // pending ones, by source
	partitions  pmap.Map[int]        // by location, kernel.LoadKind

	holders      pmap.Map[*PutHolder] // by topic id, group name, holder
	holderCounts pmap.Map[int]        // by topic id, group name
	values       pmap.Map[[]byte]
}

// Revision counts the commands that changed the state.
func (s *State) Revision() uint64 { return s.revision }

// Exchange returns an exchange that is not predeclared.
func (s *State) Exchange(tenant, name string) (*kernel.Exchange, bool) {
	return s.exchanges.Get(join(tenant, name))
}

// Topic returns a topic by name.
func (s *State) Topic(tenant string, kind kernel.TopicKind, name string) (*kernel.Topic, bool) {
	return s.names.Get(topicKey(tenant, kind, name))
}

// TopicByID returns a topic by UUID.
func (s *State) TopicByID(id kernel.TopicID) (*kernel.Topic, bool) {
	if e, ok := s.topics.Get(string(id[:])); ok {
		return e.Topic, true
	}
	return nil, false
}

// TopicCreated returns the revision that created a topic, or 0 if the topic does not exist.
func (s *State) TopicCreated(id kernel.TopicID) uint64 {
	if e, ok := s.topics.Get(string(id[:])); ok {
		return e.created
	}
	return 0
}

// TopicsAt calls fn for the topics of which a data group or process stores partitions, by UUID.
func (s *State) TopicsAt(l kernel.Location, fn func(*kernel.Topic)) {
	each(s.located, locationKey(l), fn)
}

// TopicsOf calls fn for the topics of a tenant, by kind and name.
func (s *State) TopicsOf(tenant string, fn func(*kernel.Topic)) { each(s.names, join(tenant, ""), fn) }

// ShareGroupsOf calls fn for the share groups of a topic, by name.
func (s *State) ShareGroupsOf(topic kernel.TopicID, fn func(*ShareGroup)) {
	each(s.groups, string(topic[:]), fn)
}

// AnyShareGroup reports whether match accepts a share group of a topic. It stops at the first.
func (s *State) AnyShareGroup(topic kernel.TopicID, match func(*ShareGroup) bool) (found bool) {
	s.groups.Walk(string(topic[:]), func(_ string, g *ShareGroup) bool {
		found = match(g)
		return !found
	})
	return found
}

// ShareGroupCount returns the number of share groups of a topic.
func (s *State) ShareGroupCount(topic kernel.TopicID) int {
	if e, ok := s.topics.Get(string(topic[:])); ok {
		return e.groups
	}
	return 0
}

// Holders returns the number of holders of a share group.
func (s *State) Holders(topic kernel.TopicID, group string) int {
	n, _ := s.holderCounts.Get(groupKey(topic, group))
	return n
}

// Holds reports whether holder is a holder of a share group.
func (s *State) Holds(topic kernel.TopicID, group, holder string) bool {
	return s.holders.Has(join(groupKey(topic, group), holder))
}

// HoldersOf calls fn for the holders of a share group, in order.
func (s *State) HoldersOf(topic kernel.TopicID, group string, fn func(holder string)) {
	each(s.holders, join(groupKey(topic, group), ""), func(h *PutHolder) { fn(h.Holder) })
}

// HasBinding reports whether a binding exists.
func (s *State) HasBinding(b *Binding) bool {
	return s.bindings.Has(bindingKey(b, target(b), b.Exchange))
}

// StoredBinding returns the binding with the identity of b.
func (s *State) StoredBinding(b *Binding) (*Binding, bool) {
	return s.bindings.Get(bindingKey(b, target(b), b.Exchange))
}

// BindingsFrom calls fn for the bindings whose source is an exchange.
func (s *State) BindingsFrom(tenant, exchange string, fn func(*Binding)) {
	each(s.sources, join(tenant, exchange, ""), fn)
}

// BindingsTo calls fn for the bindings whose destination is a queue or an exchange.
func (s *State) BindingsTo(tenant, name string, toExchange bool, fn func(*Binding)) {
	if toExchange {
		name = exchangeMark + name
	}
	each(s.bindings, join(tenant, name, ""), fn)
}

// Value returns a value of the generic table. The caller must not modify it.
func (s *State) Value(key string) ([]byte, bool) { return s.values.Get(key) }

// Values calls fn for the keys of the generic table that start with prefix, in order.
func (s *State) Values(prefix string, fn func(key string, value []byte)) {
	s.values.Walk(prefix, func(k string, v []byte) bool { fn(k, v); return true })
}

// ShareGroup returns a share group of a topic.
func (s *State) ShareGroup(topic kernel.TopicID, group string) (*ShareGroup, bool) {
	return s.groups.Get(groupKey(topic, group))
}

// Exchanges calls fn for every exchange, by tenant and name.
func (s *State) Exchanges(fn func(*kernel.Exchange)) { s.exchanges.Each(fn) }

// Topics calls fn for every topic, by UUID.
func (s *State) Topics(fn func(*kernel.Topic)) { s.topics.Each(func(e *topicEntry) { fn(e.Topic) }) }

// ShareGroups calls fn for every share group, by topic UUID and name.
func (s *State) ShareGroups(fn func(*ShareGroup)) { s.groups.Each(fn) }

// Bindings calls fn for every binding, by tenant and target.
func (s *State) Bindings(fn func(*Binding)) { s.bindings.Each(fn) }

// Predeclared reports whether an exchange exists in every tenant without being declared.
func Predeclared(exchange string) bool {
	return exchange == kernel.ExchangeDefault || strings.HasPrefix(exchange, "amq.")
}

// each calls fn for the values whose key starts with prefix. Maps are immutable, so fn may
// change the state that m came from.
func each[V any](m pmap.Map[V], prefix string, fn func(V)) {
	m.Walk(prefix, func(_ string, v V) bool { fn(v); return true })
}

// join builds a map key. kernel.CheckName guarantees that names contain no NUL.
func join(parts ...string) string { return strings.Join(parts, "\x00") }

func topicKey(tenant string, kind kernel.TopicKind, name string) string {
	return join(tenant, string('0'+rune(kind)), name)
}

func groupKey(topic kernel.TopicID, group string) string { return string(topic[:]) + group }

// exchangeMark distinguishes exchanges from queues as binding destinations. No name
// contains a NUL.
const exchangeMark = "\x00"

func target(b *Binding) string {
	if b.ToExchange {
		return exchangeMark + b.Queue
	}
	return b.Queue
}

// bindingKey puts the routing key and arguments last, because they may contain any byte.
func bindingKey(b *Binding, first, second string) string {
	tail := kernel.AppendArguments(codec.AppendString(nil, b.Key), b.Arguments)
	return join(b.Tenant, first, second, string(tail))
}
