package broker

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/trivium-mq/trivium/kernel"
)

// This file lists who reads what: share groups with their consumers, Kafka consumer
// groups and MQTT sessions. As with all listings, the caller filters by permission.

// GroupDetails is a share group with its position and consumers.
type GroupDetails struct {
	GroupStatus
	Progress  []Progress
	Consumers []GroupConsumer
	// SessionOwner is the user who owns the group's MQTT session, if it has one.
	SessionOwner string
	// Stream is set for a stream's group, whose position is unused.
	Stream bool
}

// GroupConsumer is a consumer in GroupDetails.
type GroupConsumer struct {
	ConsumerStatus
	Pull    bool // fetches on demand, like basic.get
	Unacked int
	// Replay is the position of a stream or replay consumer, which does not share the
	// group's. It is nil for other consumers.
	Replay []Progress
}

// GroupsOfTopic returns the share groups that read the topics of a name, of any kind,
// and their total number. Groups of MQTT sessions come last. It returns at most limit
// groups with limit consumers each, because each costs a call to the topic's shard.
func (b *Broker) GroupsOfTopic(tenant, name string, limit int) (list []GroupDetails, total int) {
	t, ok := b.tenant(tenant)
	if !ok || kernel.IsReply(name) {
		return nil, 0
	}
	var shared, private []kernel.GroupAddress
	table := t.table.Load()
	t.mu.Lock()
	for _, kind := range []kernel.TopicKind{kernel.Plain, kernel.Linked, kernel.Filter} {
		topic, ok := table.Topic(kind, name)
		if !ok {
			continue
		}
		state, ok := t.topics[topic.ID]
		if !ok {
			continue
		}
		for g := range state.groups.all() {
			if addr := g.spec.Address; addr.IsSession() {
				private = append(private, addr)
			} else {
				shared = append(shared, addr)
			}
		}
	}
	t.mu.Unlock()
	byName := func(x, y kernel.GroupAddress) int {
		return cmp.Or(cmp.Compare(x.Kind, y.Kind), cmp.Compare(x.Group, y.Group))
	}
	slices.SortFunc(shared, byName)
	slices.SortFunc(private, byName)
	addrs := append(shared, private...)

	index := map[*group]int{}
	for _, addr := range addrs[:min(len(addrs), limit)] {
		g, ok := t.find(addr)
		topic, exists := table.Topic(addr.Kind, name)
		if !ok || !exists {
			continue
		}
		progress, err := g.dataGroup.Progress(g.id)
		if err != nil {
			continue // deleted meanwhile
		}
		d := GroupDetails{Progress: progress, Stream: t.kind(g) == kernel.Stream}
		t.mu.Lock()
		d.GroupStatus = g.groupStatus(topic)
		if id, ok := addr.Session(); ok && t.sessions[id] != nil {
			d.SessionOwner = t.sessions[id].owner.get()
		}
		t.mu.Unlock()
		index[g], list = len(list), append(list, d)
	}

	b.mu.Lock()
	conns := b.connections()
	b.mu.Unlock()
	for _, c := range conns {
		if c.tenant != t {
			continue
		}
		for _, m := range c.consumers() {
			i, ok := index[m.group]
			if !ok || len(list[i].Consumers) == limit {
				continue
			}
			consumer := GroupConsumer{ConsumerStatus: m.status(), Pull: m.pull}
			if m.reader != nil {
				consumer.Replay = m.reader.progress()
			} else {
				consumer.Unacked = m.m.Unacked()
			}
			list[i].Consumers = append(list[i].Consumers, consumer)
		}
	}
	return list, len(addrs)
}

// ConsumerGroupMembers returns the members of a tenant's consumer groups by group name, as
// of the last completed rebalance. It covers the coordinators on all nodes. decode reads
// the metadata that the protocol's coordinator stores; it must not keep its argument.
func (b *Broker) ConsumerGroupMembers(tenant string, protocol kernel.Protocol, decode func(metadata []byte) []kernel.GroupMember) (map[string][]kernel.GroupMember, error) {
	groups := map[string][]kernel.GroupMember{}
	prefix := groupMetadataKey(FencingToken{Protocol: protocol}, tenant, "")
	err := b.durable.Iterate(prefix, func(key, value []byte) error {
		if len(value) > 0 && value[0] == groupMetadataVersion {
			groups[string(key[len(prefix):])] = decode(value[1:])
		}
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("list consumer groups of %q: %w", tenant, err)
	}
	return groups, nil
}

// SessionRef identifies an MQTT session and its owner.
type SessionRef struct{ Tenant, ClientID, Owner string }

// SessionRefs lists a tenant's MQTT sessions by client ID. It does not wait for sessions
// that are being changed.
func (b *Broker) SessionRefs(tenant string) []SessionRef {
	t, ok := b.tenant(tenant)
	if !ok {
		return nil
	}
	entries := t.allSessions()
	list := make([]SessionRef, len(entries))
	for i, e := range entries {
		list[i] = SessionRef{tenant, e.id, e.owner.get()}
	}
	slices.SortFunc(list, func(x, y SessionRef) int { return cmp.Compare(x.ClientID, y.ClientID) })
	return list
}

// SessionStatus is an MQTT session in listings.
type SessionStatus struct {
	Owner         string
	Connection    *kernel.ConnectionInfo // nil while the client is offline
	Durable       bool
	Expiry        time.Duration
	ExpiresAt     time.Time // zero while connected, or if it never expires
	Subscriptions []SubscriptionStatus
}

// SubscriptionStatus is a subscription of an MQTT session.
type SubscriptionStatus struct {
	kernel.Subscription
	// Group is the share group that stores its messages. It is nil if they are delivered
	// from memory.
	Group          *kernel.GroupAddress
	Ready, Unacked int64 // of that group
}

// SessionStatus returns an MQTT session with its subscriptions sorted by filter.
func (b *Broker) SessionStatus(tenant, clientID string) (s SessionStatus, ok bool) {
	t, ok := b.tenant(tenant)
	if !ok {
		return s, false
	}
	t.mu.Lock()
	e, ok := t.sessions[clientID]
	t.mu.Unlock()
	if !ok {
		return s, false
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	s = SessionStatus{Owner: e.owner.get(), Durable: e.durable, Expiry: e.expiry, ExpiresAt: e.expiresAt}
	if e.holder != nil {
		s.Connection = &e.holder.conn.about
	}
	for _, sub := range e.subs {
		status := SubscriptionStatus{Subscription: sub.Subscription.Subscription}
		if g, ok := t.find(sub.addr); ok && sub.reads() {
			status.Group = new(sub.addr)
			status.Ready, status.Unacked, _, _, _ = g.dataGroup.Stats(g.id)
		}
		s.Subscriptions = append(s.Subscriptions, status)
	}
	slices.SortFunc(s.Subscriptions, func(x, y SubscriptionStatus) int { return cmp.Compare(x.Filter, y.Filter) })
	return s, !e.gone && !e.fresh
}
