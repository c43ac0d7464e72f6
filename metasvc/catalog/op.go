package catalog

import (
	"bytes"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/metasvc/pmap"
)

// Op is one change to the metadata. The ops of a Command are applied atomically.
type Op interface {
	apply(s *State, res *Result) error
}

// Result is the result of an applied command.
type Result struct {
	// Revision is the state's revision after the command.
	Revision uint64
	// Producers is the first producer ID of the block reserved by TakeProducers.
	Producers int64
	// Process is the ID that RegisterProcess issued.
	Process kernel.ProcessID
	// Changes lists the effects of the command in order. It omits drops of missing objects and includes cascaded drops:
	// the drops of an object's parts precede the drop of the object. Changes is not nil after a successful command.
	Changes []Op
}

// changed records an effect. It returns nil for use in return statements.
func (r *Result) changed(op Op) error {
	r.Changes = append(r.Changes, op)
	return nil
}

// remove deletes a key and records op if the key existed. It returns nil.
func remove[V any](m *pmap.Map[V], key string, op Op, res *Result) error {
	if !m.Has(key) {
		return nil
	}
	*m = m.Delete(key)
	return res.changed(op)
}

// PutExchange creates an exchange. It fails with CodeExists if one exists with different
// properties.
type PutExchange struct{ Exchange kernel.Exchange }

// DropExchange removes an exchange, its bindings and its log. A missing exchange is not an error.
type DropExchange struct{ Tenant, Name string }

// PutTopic creates a topic or replaces the one with the same ID, whose name must not change.
// A topic without a Location gets FirstDataGroup. Existing partitions stay in their data groups,
// because only FinishSplit moves them. It fails with CodeExists if another topic
// has the name, and with CodeNotFound if the topic's process has ended.
type PutTopic struct{ Topic kernel.Topic }

// DropTopic removes a topic with its groups, bindings and exchange logs. A missing topic is not an error.
type DropTopic struct{ ID kernel.TopicID }

// PutShareGroup creates a share group or replaces the one with the same address. It fails with
// CodeNotFound if the topic is missing.
type PutShareGroup struct{ Group ShareGroup }

// DropShareGroup removes a share group and its holders. A missing group is not an error.
type DropShareGroup struct {
	Topic kernel.TopicID
	Group string
}

// PutBinding adds a binding, or replaces the author if the binding exists. It fails with CodeNotFound if the source or
// the destination is missing.
type PutBinding struct{ Binding Binding }

// DropBinding removes a binding. A missing binding is not an error. An auto-delete exchange
// is removed with its last outgoing binding, whichever op removes that binding.
type DropBinding struct{ Binding Binding }

// TakeProducers reserves a block of producer ids.
type TakeProducers struct{ Count int64 }

// PutHolder records that Holder keeps a share group alive. It fails with CodeNotFound if the
// group is missing.
type PutHolder struct {
	Topic         kernel.TopicID
	Group, Holder string
}

// DropHolder removes a holder. A missing holder is not an error.
type DropHolder PutHolder

// PutValue sets a key of the generic table. A nil Value deletes the key.
type PutValue struct {
	Key   string
	Value []byte
}

// Apply returns the state after ops, or s itself and an error if one of them
// is refused.
func (s *State) Apply(ops []Op) (*State, Result, error) {
	next := *s
	next.revision++
	res := Result{Revision: next.revision, Changes: make([]Op, 0, len(ops))}
	for _, op := range ops {
		if err := op.apply(&next, &res); err != nil {
			return s, Result{Revision: s.revision}, err
		}
	}
	return &next, res, nil
}

func (op PutExchange) apply(s *State, res *Result) error {
	x := op.Exchange
	old, exists := s.Exchange(x.Tenant, x.Name)
	switch {
	case exists && !sameExchange(old, &x):
		return kernel.Errorf(kernel.CodeExists, "exchange", x.Name, "already exists with different properties")
	case exists:
		x.Created = old.Created
	case x.Type == kernel.Delayed:
		x.Created = s.revision
	}
	s.exchanges = s.exchanges.Put(join(x.Tenant, x.Name), &x)
	return res.changed(PutExchange{x})
}

func (op DropExchange) apply(s *State, res *Result) error {
	s.dropExchange(op.Tenant, op.Name, res)
	return nil
}

func (s *State) dropExchange(tenant, name string, res *Result) {
	drop := func(b *Binding) { s.dropBinding(b, res) }
	s.BindingsTo(tenant, name, true, drop)
	s.BindingsFrom(tenant, name, drop)
	_ = DropExchangeLog{tenant, name}.apply(s, res)
	_ = remove(&s.exchanges, join(tenant, name), DropExchange{tenant, name}, res)
}

// sameExchange reports whether two exchanges of one name have identical declarations.
func sameExchange(a, b *kernel.Exchange) bool {
	return a.Type == b.Type && a.Durable == b.Durable && a.AutoDelete == b.AutoDelete && a.Internal == b.Internal &&
		bytes.Equal(kernel.AppendArguments(nil, a.Arguments), kernel.AppendArguments(nil, b.Arguments))
}

func (op PutTopic) apply(s *State, res *Result) error {
	t := op.Topic
	if t.Location == (kernel.Location{}) {
		t.Location.Group = FirstDataGroup
	}
	if old, ok := s.Topic(t.Tenant, t.Kind, t.Name); ok && old.ID != t.ID {
		return kernel.Errorf(kernel.CodeExists, "topic", t.Name, "already exists")
	}
	if _, ok := s.Process(t.Location.Process); t.Volatile() && !ok {
		return kernel.Errorf(kernel.CodeNotFound, "topic", t.Name, "the node that declared it has restarted or left the cluster")
	}

	e := &topicEntry{Topic: &t, created: s.revision}
	if old, ok := s.topics.Get(string(t.ID[:])); ok {
		e.created, e.groups = old.created, old.groups
		keepPlacement(&t, old.Topic)
		s.unindex(old.Topic)
	}
	if err := s.checkNotDeleted(append([]uint32{t.Location.Group}, t.Spread...)...); err != nil {
		return err
	}
	s.putTopic(e)
	return res.changed(PutTopic{t})
}

// putTopic adds a topic that is not in the indexes.
func (s *State) putTopic(e *topicEntry) {
	s.topics = s.topics.Put(string(e.ID[:]), e)
	s.names = s.names.Put(topicKey(e.Tenant, e.Kind, e.Name), e.Topic)
	for _, l := range e.Locations() {
		s.located = s.located.Put(locationKey(l)+string(e.ID[:]), e.Topic)
		s.countPartitions(e.Topic, l, 1)
	}
	if e.Spread != nil {
		s.spread = s.spread.Put(string(e.ID[:]), e.Topic)
	}
}

func (s *State) unindex(t *kernel.Topic) {
	s.names = s.names.Delete(topicKey(t.Tenant, t.Kind, t.Name))
	for _, l := range t.Locations() {
		s.located = s.located.Delete(locationKey(l) + string(t.ID[:]))
		s.countPartitions(t, l, -1)
	}
	s.spread = s.spread.Delete(string(t.ID[:]))
}

// add changes a counter. Counters of 0 are not stored.
func add(m *pmap.Map[int], key string, delta int) {
	if n, _ := m.Get(key); n+delta == 0 {
		*m = m.Delete(key)
	} else {
		*m = m.Put(key, n+delta)
	}
}

func (op DropTopic) apply(s *State, res *Result) error {
	s.dropTopic(op.ID, res)
	return nil
}

func (s *State) dropTopic(id kernel.TopicID, res *Result) {
	t, ok := s.TopicByID(id)
	if !ok {
		return
	}
	if t.Kind == kernel.Plain {
		s.BindingsTo(t.Tenant, t.Name, false, func(b *Binding) { s.dropBinding(b, res) })
		s.ExchangeLogsTo(t.Tenant, t.Name, func(l *ExchangeLog) { _ = DropExchangeLog{l.Tenant, l.Exchange}.apply(s, res) })
	}
	s.ShareGroupsOf(id, func(g *ShareGroup) { _ = DropShareGroup{id, g.Address.Group}.apply(s, res) })
	s.unindex(t)
	_ = remove(&s.topics, string(id[:]), DropTopic{id}, res)
}

func (op PutShareGroup) apply(s *State, res *Result) error {
	g := op.Group
	if _, ok := s.TopicByID(g.Topic); !ok {
		return kernel.Errorf(kernel.CodeNotFound, "topic", g.Address.Topic, "not found")
	}
	g.Created = s.revision
	if old, ok := s.ShareGroup(g.Topic, g.Address.Group); ok {
		g.Created = old.Created
		g.Purges = max(g.Purges, old.Purges)
	}
	s.putGroup(&g)
	return res.changed(PutShareGroup{g})
}

// putGroup stores a group whose topic exists.
func (s *State) putGroup(g *ShareGroup) {
	before := s.groups.Len()
	s.groups = s.groups.Put(groupKey(g.Topic, g.Address.Group), g)
	s.countGroups(g.Topic, s.groups.Len()-before)
}

func (s *State) countGroups(topic kernel.TopicID, delta int) {
	if old, ok := s.topics.Get(string(topic[:])); ok && delta != 0 {
		s.topics = s.topics.Put(string(topic[:]), &topicEntry{old.Topic, old.created, old.groups + delta})
	}
}

func (op DropShareGroup) apply(s *State, res *Result) error {
	key := groupKey(op.Topic, op.Group)
	if !s.groups.Has(key) {
		return nil
	}
	s.HoldersOf(op.Topic, op.Group, func(holder string) { _ = DropHolder{op.Topic, op.Group, holder}.apply(s, res) })
	s.countGroups(op.Topic, -1)
	return remove(&s.groups, key, op, res)
}

func (op PutHolder) apply(s *State, res *Result) error {
	key := groupKey(op.Topic, op.Group)
	if !s.groups.Has(key) {
		return kernel.Errorf(kernel.CodeNotFound, "group", op.Group, "not found")
	}
	if s.Holds(op.Topic, op.Group, op.Holder) {
		return nil
	}
	s.holders = s.holders.Put(join(key, op.Holder), &op)
	add(&s.holderCounts, key, 1)
	return res.changed(op)
}

func (op DropHolder) apply(s *State, res *Result) error {
	if !s.Holds(op.Topic, op.Group, op.Holder) {
		return nil
	}
	key := groupKey(op.Topic, op.Group)
	add(&s.holderCounts, key, -1)
	return remove(&s.holders, join(key, op.Holder), op, res)
}

func (op PutBinding) apply(s *State, res *Result) error {
	b := op.Binding
	if !s.hasExchange(b.Tenant, b.Exchange) {
		return kernel.Errorf(kernel.CodeNotFound, "exchange", b.Exchange, "not found")
	}

	if b.ToExchange {
		if !s.hasExchange(b.Tenant, b.Queue) {
			return kernel.Errorf(kernel.CodeNotFound, "exchange", b.Queue, "not found")
		}
	} else if _, ok := s.Topic(b.Tenant, kernel.Plain, b.Queue); !ok {
		return kernel.Errorf(kernel.CodeNotFound, "queue", b.Queue, "not found")
	}

	if old, exists := s.StoredBinding(&b); exists {
		if old.Author == b.Author && old.ByRule == b.ByRule {
			return nil
		}
		_ = res.changed(DropBinding{*old}) // only reported: an auto-delete exchange must survive a change of author
	}
	s.bindings = s.bindings.Put(bindingKey(&b, target(&b), b.Exchange), &b)
	s.sources = s.sources.Put(bindingKey(&b, b.Exchange, target(&b)), &b)
	return res.changed(op)
}

func (s *State) hasExchange(tenant, name string) bool {
	return s.exchanges.Has(join(tenant, name)) || Predeclared(name)
}

func (op DropBinding) apply(s *State, res *Result) error {
	s.dropBinding(&op.Binding, res)
	return nil
}

func (s *State) dropBinding(b *Binding, res *Result) {
	key := bindingKey(b, target(b), b.Exchange)
	stored, ok := s.bindings.Get(key)
	if !ok {
		return
	}
	s.sources = s.sources.Delete(bindingKey(b, b.Exchange, target(b)))
	_ = remove(&s.bindings, key, DropBinding{*stored}, res)
	if x, ok := s.Exchange(b.Tenant, b.Exchange); ok && x.AutoDelete && !s.sources.HasPrefix(join(b.Tenant, b.Exchange, "")) {
		s.dropExchange(b.Tenant, b.Exchange, res)
	}
}

func (op TakeProducers) apply(s *State, res *Result) error {
	res.Producers = max(s.producers, s.LastRecovery().FirstProducer)
	s.producers = res.Producers + op.Count
	return nil
}

func (op PutValue) apply(s *State, res *Result) error {
	if op.Value == nil {
		return remove(&s.values, op.Key, op, res)
	}
	if err := s.checkValue(op); err != nil {
		return err
	}
	s.values = s.values.Put(op.Key, op.Value)
	return res.changed(op)
}
