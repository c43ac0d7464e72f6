// Package catalog is the pure state of the replicated metadata: which
// exchanges, bindings, topics and share groups exist. It does no I/O.
//
// A State is an immutable snapshot. Commands turn one State into the next;
// they are idempotent, so that one whose outcome was unknown may be repeated.
// docs/formats/catalog.md describes their encoding.
package catalog

import (
	"strings"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/metasvc/codec"
	"github.com/trivium-mq/trivium/metasvc/pmap"
)

// Group is one share group.
type Group struct {
	Address   kernel.GroupAddress
	Topic     kernel.TopicID
	Owner     bool // unsettled records are not deleted
	FromStart bool // started at the first record instead of the end
	// Start is placement.GroupSpec.Start.
	Start kernel.Position
	Auto  bool // created by a subscription and deleted with the last one
	// AcquiredLimit is the delivery limit of a group that Kafka created. It is 0 for
	// other groups, and once the group is declared as a queue.
	AcquiredLimit int
	// Queue is set when the group was declared as a queue under its share address. The
	// declaration of a queue's own group is in the topic.
	Queue *kernel.Queue
	// Route is set if the group belongs to a topic route. Its Address is the group's.
	Route *kernel.TopicRoute
}

// Binding is a durable binding of a tenant.
type Binding struct {
	Tenant string
	kernel.Binding
}

// State is the metadata as of one applied command. It is immutable and safe for concurrent
// use.
type State struct {
	revision  uint64
	producers int64 // next producer id
	exchanges pmap.Map[*kernel.Exchange]
	topics    pmap.Map[*kernel.Topic] // by id
	names     pmap.Map[*kernel.Topic] // by tenant, kind, name
	groups    pmap.Map[*Group]        // by topic id, group name
	bindings  pmap.Map[*Binding]      // by tenant, target, exchange, ...
	sources   pmap.Map[*Binding]      // by tenant, exchange, target, ...

	tenants          pmap.Map[*kernel.Tenant]
	users            pmap.Map[*kernel.User]
	permissions      pmap.Map[*kernel.Permission]      // by tenant, user
	topicPermissions pmap.Map[*kernel.TopicPermission] // by tenant, user, exchange

	policies pmap.Map[*kernel.Policy] // by tenant, sort, name

	nodes   pmap.Map[*Node]        // by id
	removed pmap.Map[*RemovedNode] // by Raft ID

	calls calls
}

// Revision counts the commands that changed the state.
func (s *State) Revision() uint64 { return s.revision }

// Exchange returns a durable, not predeclared exchange.
func (s *State) Exchange(tenant, name string) (*kernel.Exchange, bool) {
	return s.exchanges.Get(join(tenant, name))
}

// Topic returns a topic by name.
func (s *State) Topic(tenant string, kind kernel.TopicKind, name string) (*kernel.Topic, bool) {
	return s.names.Get(topicKey(tenant, kind, name))
}

// TopicByID returns a topic by UUID.
func (s *State) TopicByID(id kernel.TopicID) (*kernel.Topic, bool) {
	return s.topics.Get(string(id[:]))
}

// Group returns a share group of a topic.
func (s *State) Group(topic kernel.TopicID, group string) (*Group, bool) {
	return s.groups.Get(groupKey(topic, group))
}

// Exchanges calls fn for every exchange, by tenant and name.
func (s *State) Exchanges(fn func(*kernel.Exchange)) { s.exchanges.Each(fn) }

// Topics calls fn for every topic, by UUID.
func (s *State) Topics(fn func(*kernel.Topic)) { s.topics.Each(fn) }

// Groups calls fn for every share group, by topic UUID and name.
func (s *State) Groups(fn func(*Group)) { s.groups.Each(fn) }

// Bindings calls fn for every binding, by tenant and target.
func (s *State) Bindings(fn func(*Binding)) { s.bindings.Each(fn) }

// Predeclared reports whether an exchange exists in every tenant without being declared.
func Predeclared(exchange string) bool {
	return exchange == kernel.ExchangeDefault || strings.HasPrefix(exchange, "amq.")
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
	tail := codec.AppendArguments(codec.AppendString(nil, b.Key), b.Arguments)
	return join(b.Tenant, first, second, string(tail))
}
