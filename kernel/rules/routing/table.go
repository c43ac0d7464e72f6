// Package routing is a tenant's routing table: it finds the topics and subscribers that a
// publish reaches. It does no I/O.
//
// A Table is immutable. A change returns a new one that shares unchanged paths, so its
// cost barely depends on the table's size. Lookups allocate; callers cache results per
// table.
package routing

import (
	"strings"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/metasvc/pmap"
	"github.com/trivium-mq/trivium/storage/codec"
)

// Topic is a topic that publishes can reach. Immutable.
type Topic struct {
	*kernel.Topic
	// Created is the catalog revision that created the topic.
	Created uint64
	// Subscribed says that a subscription reads the topic, so that publishes to
	// the exchange ExchangeTopic reach it by its name.
	Subscribed bool
	// OnlyHistory says that the topic has outlived its queue, and was not created as a topic. It has no bindings.
	OnlyHistory bool
}

// TakesMandatory reports whether a mandatory publish reaches the topic by its name. A provisional queue and the history
// of a deleted one count as missing, because no worker may ever get the message.
func (t *Topic) TakesMandatory() bool { return !t.OnlyHistory && t.ExpiresAt.IsZero() }

// Table is the routing table of one tenant. The methods that change it return
// the changed table. Make one with New.
type Table struct {
	tenant     string
	exchanges  pmap.Map[*exchange]
	topics     pmap.Map[*Topic] // plain, by name
	linked     pmap.Map[*Topic] // by name
	delay      *Topic           // the one of kind Delay, or nil
	ids        pmap.Map[*Topic] // by UUID, all kinds
	filters    trie[*Topic]
	collectors trie[*Topic] // by kernel.Feed.Filter and name
	inboxes    inboxIndex
	live       trie[*Subscription]
	watches    trie[*Subscription] // see Subscription.Watch
	targets    pmap.Map[*edge]     // all bindings, by target, exchange, ...
	bindings   int

	revision            uint64
	queues, provisional int

	identified pmap.Map[int] // number of bindings with Options.Identity, by target
}

// New returns the table of a tenant with the predeclared exchanges.
func New(tenant string) *Table {
	t := &Table{tenant: tenant}
	for name, kind := range predeclared {
		t = t.PutExchange(kernel.Exchange{Tenant: tenant, Name: name, Type: kind, Durable: true})
	}
	return t
}

var predeclared = map[string]kernel.ExchangeType{
	kernel.ExchangeDirect: kernel.Direct,
	kernel.ExchangeFanout: kernel.Fanout,
	kernel.ExchangeTopic:  kernel.Topics,

	kernel.ExchangeHeaders: kernel.Headers,
	kernel.ExchangeMatch:   kernel.Headers,
}

// PredeclaredType returns the type of an exchange that every tenant has from the start. It returns false for the
// default exchange and for all other names.
func PredeclaredType(exchange string) (kernel.ExchangeType, bool) {
	kind, ok := predeclared[exchange]
	return kind, ok
}

// Topic returns a topic by name.
func (t *Table) Topic(kind kernel.TopicKind, name string) (*Topic, bool) {
	switch kind {
	case kernel.Plain:
		return t.topics.Get(name)
	case kernel.Linked:
		return t.linked.Get(name)
	case kernel.Delay:
		return t.delay, t.delay != nil
	case kernel.Inbox:
		return t.inboxes.get(name)
	}
	return t.filters.exact(&filterGrammar, name).Get("")
}

// TopicByID returns a topic by UUID.
func (t *Table) TopicByID(id kernel.TopicID) (*Topic, bool) { return t.ids.Get(string(id[:])) }

// Topics calls fn for the plain topics by name.
func (t *Table) Topics(fn func(*Topic)) { t.topics.Each(fn) }

// Len returns how many topics there are, other than inbox topics.
func (t *Table) Len() int { return t.ids.Len() - len(t.inboxes.topics) }

// Queues returns the number of topics for which CountsAsQueue holds.
func (t *Table) Queues() int { return t.queues }

// Provisional returns the number of topics that have kernel.Topic.ExpiresAt set.
func (t *Table) Provisional() int { return t.provisional }

// CountsAsQueue reports whether a topic counts toward kernel.QuotaQueues. Kafka topics do,
// because any of them can be declared as a queue.
func CountsAsQueue(t *kernel.Topic) bool { return t.Kind == kernel.Plain && !t.CollectsFilter() }

func (t *Table) count(topic *Topic, delta int) {
	if CountsAsQueue(topic.Topic) {
		t.queues += delta
	}
	if !topic.ExpiresAt.IsZero() {
		t.provisional += delta
	}
}

// Revision returns a catalog revision at which all of the table's topics and partitions existed.
func (t *Table) Revision() uint64 { return t.revision }

// SetRevision sets the result of Revision.
func (t *Table) SetRevision(revision uint64) *Table {
	c := *t
	c.revision = revision
	return &c
}

// PutTopic adds a topic or replaces the one of the same name.
func (t *Table) PutTopic(topic *Topic) *Table {
	c := *t
	if old, ok := t.Topic(topic.Kind, topic.Name); ok {
		c.count(old, -1)
		c.dropCollector(old)
		if old.ID != topic.ID {
			c.ids = c.ids.Delete(string(old.ID[:]))
		}
	}

	c.count(topic, 1)
	c.putCollector(topic)
	c.ids = c.ids.Put(string(topic.ID[:]), topic)
	switch topic.Kind {
	case kernel.Plain:
		c.topics = c.topics.Put(topic.Name, topic)
	case kernel.Linked:
		c.linked = c.linked.Put(topic.Name, topic)
	case kernel.Delay:
		c.delay = topic
	case kernel.Inbox:
		c.inboxes = c.inboxes.put(topic)
	default:
		c.filters = c.filters.put(&filterGrammar, topic.Name, "", topic)
	}
	return &c
}

// DropTopic removes a topic with its bindings.
func (t *Table) DropTopic(id kernel.TopicID) *Table {
	topic, ok := t.TopicByID(id)
	if !ok {
		return t
	}

	c := *t
	c.count(topic, -1)
	c.dropCollector(topic)
	c.ids = c.ids.Delete(string(id[:]))

	switch topic.Kind {
	case kernel.Plain:
		c.topics = c.topics.Delete(topic.Name)
		return c.unbindAll(c.BindingsOf(topic.Name))
	case kernel.Linked:
		c.linked = c.linked.Delete(topic.Name)
	case kernel.Delay:
		c.delay = nil
	case kernel.Inbox:
		c.inboxes = c.inboxes.delete(topic.Name)
	default:
		c.filters = c.filters.delete(&filterGrammar, topic.Name, "")
	}
	return &c
}

func (t *Table) unbindAll(list []kernel.Binding) *Table {
	for _, b := range list {
		t, _ = t.Unbind(b)
	}
	return t
}

// PutExchange adds an exchange; bindings of an existing one of the same type
// stay.
func (t *Table) PutExchange(x kernel.Exchange) *Table {
	c, e := *t, &exchange{}
	if old, ok := t.exchanges.Get(x.Name); ok {
		*e = *old
	}
	e.Exchange = x
	e.kind = x.RoutingType()
	e.alternate = Alternate{Exchange: x.Text(kernel.ArgAlternate), Author: kernel.Unrestricted}
	c.exchanges = c.exchanges.Put(x.Name, e)
	return &c
}

// DropExchange removes an exchange with the bindings from and to it.
func (t *Table) DropExchange(name string) *Table {
	c := *t.unbindAll(t.BindingsTo(name)).unbindAll(t.BindingsFrom(name))
	c.exchanges = c.exchanges.Delete(name)
	return &c
}

// Exchange returns an exchange and how many bindings it has as a source.
func (t *Table) Exchange(name string) (x kernel.Exchange, bindings int, ok bool) {
	if e, found := t.exchanges.Get(name); found {
		return e.Exchange, e.count, true
	}
	return x, 0, false
}

// Exchanges calls fn for the exchanges by name.
func (t *Table) Exchanges(fn func(kernel.Exchange)) {
	t.exchanges.Each(func(e *exchange) { fn(e.Exchange) })
}

// Bind adds a binding. It reports false, and changes nothing, if an equal binding exists, or if the source or the
// destination is missing.
func (t *Table) Bind(b kernel.Binding) (*Table, bool) {
	return t.BindAs(b, Author{Owner: kernel.Unrestricted})
}

// Author is the user whose binding or policy takes messages from an exchange.
type Author struct {
	Owner  kernel.Owner
	ByRule bool // see catalog.Binding
}

// BindAs adds a binding as Bind does, with an author. The binding matches only the messages that its author may read;
// see Sender.AuthorMayUse and Sender.AuthorMayRead.
func (t *Table) BindAs(b kernel.Binding, author Author) (*Table, bool) {
	e, ok := t.exchanges.Get(b.Exchange)
	if !ok || !t.HasTarget(&b) || t.HasBinding(b) {
		return t, false
	}

	// Bindings share the bytes of these names, so that comparing many of them reads little memory.
	b.Exchange = e.Name
	if queue, ok := t.topics.Get(b.Queue); ok {
		b.Queue = queue.Name
	}

	c, n := *t, newEdge(e.kind, b)
	n.author = author
	c.exchanges = c.exchanges.Put(b.Exchange, e.bind(n))
	c.targets = c.targets.Put(bindingKey(&b), n)
	c.bindings++
	c.countIdentity(&b, 1)
	return &c, true
}

// HasTarget reports whether a binding's destination exists.
func (t *Table) HasTarget(b *kernel.Binding) bool {
	if b.ToExchange {
		return t.exchanges.Has(b.Queue)
	}
	return t.topics.Has(b.Queue)
}

// Unbind removes a binding and reports whether it was there.
func (t *Table) Unbind(b kernel.Binding) (*Table, bool) {
	e, ok := t.exchanges.Get(b.Exchange)
	if !ok || !t.HasBinding(b) {
		return t, false
	}
	c := *t
	c.exchanges = c.exchanges.Put(b.Exchange, e.unbind(&b))
	c.targets = c.targets.Delete(bindingKey(&b))
	c.bindings--
	c.countIdentity(&b, -1)
	return &c, true
}

// HasBinding reports whether an equal binding is there.
func (t *Table) HasBinding(b kernel.Binding) bool { return t.targets.Has(bindingKey(&b)) }

// Bindings returns how many bindings there are.
func (t *Table) Bindings() int { return t.bindings }

// BindingsOf returns the bindings to a queue, by exchange.
func (t *Table) BindingsOf(queue string) []kernel.Binding { return t.bindingsOf(queue) }

// BindingsTo returns the bindings to an exchange, by the one they come from.
func (t *Table) BindingsTo(exchange string) []kernel.Binding {
	return t.bindingsOf(exchangeMark + exchange)
}

func (t *Table) bindingsOf(target string) []kernel.Binding {
	var list []kernel.Binding
	t.targets.Walk(target+"\x00", func(_ string, b *edge) bool {
		list = append(list, b.Binding)
		return true
	})
	return list
}

// BindingsFrom returns the bindings from an exchange.
func (t *Table) BindingsFrom(exchange string) []kernel.Binding {
	var list []kernel.Binding
	if e, ok := t.exchanges.Get(exchange); ok {
		e.each(func(b *edge) { list = append(list, b.Binding) })
	}
	return list
}

// EachBinding calls fn for all bindings, without copying them. fn may keep a binding, and must not change it.
func (t *Table) EachBinding(fn func(*kernel.Binding)) {
	t.targets.Each(func(b *edge) { fn(&b.Binding) })
}

// EachBindingFrom is EachBinding for the bindings from an exchange.
func (t *Table) EachBindingFrom(exchange string, fn func(*kernel.Binding)) {
	e, ok := t.exchanges.Get(exchange)
	switch {
	case !ok:
	case e.count < t.bindings/4:
		e.each(func(b *edge) { fn(&b.Binding) })
	default: // an exchange's index has several nodes for each binding, so it is slower to walk than all bindings
		t.EachBinding(func(b *kernel.Binding) {
			if b.Exchange == exchange {
				fn(b)
			}
		})
	}
}

// exchangeMark tells exchanges from queues among the targets of bindings: no
// name has a NUL.
const exchangeMark = "\x00"

// target returns the key of a binding's destination.
func target(b *kernel.Binding) string {
	if b.ToExchange {
		return exchangeMark + b.Queue
	}
	return b.Queue
}

// bindingKey identifies a binding. The parts that may hold any byte come last.
func bindingKey(b *kernel.Binding) string {
	return strings.Join([]string{target(b), b.Exchange, bindingID(b)}, "\x00")
}

// bindingID identifies a binding among those of one exchange.
func bindingID(b *kernel.Binding) string {
	return target(b) + "\x00" + string(kernel.AppendArguments(codec.AppendString(nil, b.Key), b.Arguments))
}

// Alternate says where messages go that no binding of an exchange matches.
type Alternate struct {
	Exchange string // empty for nowhere
	// Tenant and Author come from the kernel.Policy that names Exchange. If the exchange's own argument names it
	// instead, Author is kernel.Unrestricted.
	Tenant string
	Author kernel.Owner
}

// SetAlternate sets the alternate of an exchange, unless its own argument names one.
func (t *Table) SetAlternate(exchange string, alternate Alternate) *Table {
	old, ok := t.exchanges.Get(exchange)
	if !ok {
		return t
	}

	if own := old.Text(kernel.ArgAlternate); own != "" {
		alternate = Alternate{Exchange: own, Author: kernel.Unrestricted}
	}
	if old.alternate == alternate {
		return t
	}

	e := *old
	e.alternate = alternate
	c := *t
	c.exchanges = c.exchanges.Put(exchange, &e)
	return &c
}
