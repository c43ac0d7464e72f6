package metacache

import (
	"strings"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/account"
	"github.com/trivium-mq/trivium/metasvc/catalog"
)

// The estimated memory of catalog objects without their names and arguments, in bytes. They include
// the routing table and the store, and depend on the catalog alone, so all nodes agree on them.
const (
	topicBytes          = 1536
	partitionBytes      = 960
	shareGroupBytes     = 2048
	sharePartitionBytes = 256
	exchangeBytes       = 512
	bindingBytes        = 512
	bindingLevelBytes   = 128 // a node of the topic trie
	policyBytes         = 1024
	valueBytes          = 128
	runnerBytes         = 16 << 10 // the goroutines of a shovel or a topic route
)

// The factors by which the size of arguments is multiplied. Writing or reading a snapshot of the catalog copies the
// arguments, and the arguments of a binding are also part of its map keys.
const (
	argumentCopies        = 3
	bindingArgumentCopies = 10
)

// The prefixes of the catalog values that are charged to a tenant. In a key, the prefix is followed by the tenant's
// name and a NUL.
const (
	GroupConfigPrefix = "group-config/" // Kafka's group configs
	ShovelKeyPrefix   = "shovel/"
)

// ShovelBytes estimates the memory of a shovel with an encoded definition, or returns 0 if that is nil.
func ShovelBytes(definition []byte) int64 {
	if definition == nil {
		return 0
	}
	return runnerBytes + 3*int64(len(definition))
}

// object identifies a catalog object other than a binding.
type object struct {
	kind         objectKind
	tenant, name string
	topic        kernel.TopicID
}

type objectKind uint8

const (
	exchangeObject objectKind = iota
	topicObject
	shareGroupObject
	policyObject
	operatorPolicyObject
	valueObject
)

func policyOf(tenant string, operator bool, name string) object {
	if operator {
		return object{kind: operatorPolicyObject, tenant: tenant, name: name}
	}
	return object{kind: policyObject, tenant: tenant, name: name}
}

// size returns the tenant and the estimated bytes of the object, or 0 if s lacks it.
func (o object) size(s *catalog.State) (tenant string, bytes int64) {
	switch o.kind {
	case exchangeObject:
		if x, ok := s.Exchange(o.tenant, o.name); ok {
			return o.tenant, exchangeBytes + 3*int64(len(x.Name)) + argumentCopies*kernel.ArgumentBytes(x.Arguments)
		}
	case topicObject:
		if t, ok := s.TopicByID(o.topic); ok {
			return t.Tenant, topicSize(t)
		}
	case shareGroupObject:
		if g, ok := s.ShareGroup(o.topic, o.name); ok {
			t, _ := s.TopicByID(o.topic)
			return t.Tenant, shareGroupSize(t, g)
		}
	case policyObject, operatorPolicyObject:
		if p, ok := s.Policy(o.tenant, o.kind == operatorPolicyObject, o.name); ok {
			return o.tenant, policyBytes + 16*int64(len(p.Pattern)) + argumentCopies*kernel.ArgumentBytes(p.Definition)
		}
	case valueObject:
		value, ok := s.Value(o.name)
		prefix, rest, _ := strings.Cut(o.name, "/")
		tenant, _, _ = strings.Cut(rest, "\x00")
		switch {
		case ok && prefix+"/" == GroupConfigPrefix:
			return tenant, valueBytes + int64(len(o.name)+len(value))
		case ok && prefix+"/" == ShovelKeyPrefix:
			return tenant, ShovelBytes(value)
		}
	}
	return "", 0
}

func topicSize(t *kernel.Topic) int64 {
	if t.Internal || t.Kind == kernel.Inbox { // a tenant has few, and delivery depends on them
		return 0
	}
	n := topicBytes + partitionBytes*int64(t.Partitions) + 4*int64(len(t.Name)) + int64(len(t.Creator))
	for name, value := range t.Config {
		n += valueBytes + int64(len(name)+len(value))
	}
	return n + queueSize(t.Queue)
}

func shareGroupSize(t *kernel.Topic, g *catalog.ShareGroup) int64 {
	if t.Internal {
		return 0
	}
	n := shareGroupBytes + sharePartitionBytes*int64(t.Partitions) + 4*int64(len(g.Address.Group))
	if g.Route != nil {
		n += runnerBytes + int64(len(g.Route.Owner.Subject()))
	}
	return n + argumentCopies*kernel.ArgumentBytes(g.Arguments) + queueSize(g.Queue)
}

func queueSize(q *kernel.Queue) int64 {
	if q == nil {
		return 0
	}
	return argumentCopies * kernel.ArgumentBytes(q.Arguments)
}

// bindingSize counts the names four times, because they are part of three map keys.
func bindingSize(b *catalog.Binding) int64 {
	levels := int64(strings.Count(b.Key, ".") + strings.Count(b.Key, "/"))
	return bindingBytes + bindingLevelBytes*levels + 4*int64(len(b.Exchange)+len(b.Queue)+len(b.Key)) +
		bindingArgumentCopies*kernel.ArgumentBytes(b.Arguments) + argumentCopies*int64(len(b.Author.Subject()))
}

// eachGrowth calls fn with the bytes by which changes grow or shrink the objects of a tenant. changes is the
// catalog.Result.Changes that lead from before to after.
func eachGrowth(before, after *catalog.State, changes []catalog.Op, fn func(tenant string, bytes int64)) {
	// An operation on a binding contains the whole binding, so its size is known at once. Other operations may replace
	// an object, or change one twice, so those objects are collected and measured once in each state.
	changed := make(map[object]struct{})
	add := func(o object) { changed[o] = struct{}{} }
	for _, op := range changes {
		switch op := op.(type) {
		case catalog.PutBinding:
			fn(op.Binding.Tenant, bindingSize(&op.Binding))
		case catalog.DropBinding:
			fn(op.Binding.Tenant, -bindingSize(&op.Binding))
		case catalog.PutExchange:
			add(object{kind: exchangeObject, tenant: op.Exchange.Tenant, name: op.Exchange.Name})
		case catalog.DropExchange:
			add(object{kind: exchangeObject, tenant: op.Tenant, name: op.Name})
		case catalog.PutTopic:
			id := op.Topic.ID
			add(object{kind: topicObject, topic: id})
			// The size of a share group depends on the number of its topic's partitions.
			if old, ok := before.TopicByID(id); ok && old.Partitions != op.Topic.Partitions {
				before.ShareGroupsOf(id, func(g *catalog.ShareGroup) {
					add(object{kind: shareGroupObject, topic: id, name: g.Address.Group})
				})
			}
		case catalog.DropTopic:
			add(object{kind: topicObject, topic: op.ID})
		case catalog.PutShareGroup:
			add(object{kind: shareGroupObject, topic: op.Group.Topic, name: op.Group.Address.Group})
		case catalog.DropShareGroup:
			add(object{kind: shareGroupObject, topic: op.Topic, name: op.Group})
		case catalog.PutPolicy:
			add(policyOf(op.Policy.Tenant, op.Policy.Operator, op.Policy.Name))
		case catalog.DropPolicy:
			add(policyOf(op.Tenant, op.Operator, op.Name))
		case catalog.PutValue:
			add(object{kind: valueObject, name: op.Key})
		}
	}

	for o := range changed {
		tenant, bytes := o.size(before)
		fn(tenant, -bytes)
		fn(o.size(after))
	}
}

// Growth returns the estimated bytes that changes add to the catalog, which may be negative. changes is the
// catalog.Result.Changes that lead from before to after.
func Growth(before, after *catalog.State, changes []catalog.Op) (total int64) {
	eachGrowth(before, after, changes, func(_ string, bytes int64) { total += bytes })
	return total
}

// charge brings the tenants' accounts up to date. Nil changes count the whole catalog.
func (u *update) charge(changes []catalog.Op) {
	growth := make(map[string]int64)
	add := func(tenant string, bytes int64) { growth[tenant] += bytes }
	eachGrowth(u.before, u.after, changes, add)

	if s := u.after; changes == nil {
		for name, t := range u.tenants {
			add(name, -t.account.Held(account.Catalog))
		}
		s.Exchanges(func(x *kernel.Exchange) { add(object{kind: exchangeObject, tenant: x.Tenant, name: x.Name}.size(s)) })
		s.Topics(func(t *kernel.Topic) { add(t.Tenant, topicSize(t)) })
		s.ShareGroups(func(g *catalog.ShareGroup) {
			add(object{kind: shareGroupObject, topic: g.Topic, name: g.Address.Group}.size(s))
		})
		s.Bindings(func(b *catalog.Binding) { add(b.Tenant, bindingSize(b)) })
		s.Policies(func(p *kernel.Policy) { add(policyOf(p.Tenant, p.Operator, p.Name).size(s)) })
		for _, prefix := range []string{GroupConfigPrefix, ShovelKeyPrefix} {
			s.Values(prefix, func(key string, _ []byte) { add(object{kind: valueObject, name: key}.size(s)) })
		}
	}

	for name, bytes := range growth {
		if t, ok := u.tenants[name]; ok {
			t.account.Add(account.Catalog, bytes)
		}
	}
}
