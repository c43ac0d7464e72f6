package transient

import (
	"slices"
	"strings"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/rules/account"
	"github.com/trivium-mq/trivium/kernel/rules/metacache"
	"github.com/trivium-mq/trivium/kernel/rules/routing"
)

// Spec describes a subscription.
type Spec struct {
	Filter string
	// IsScope is set if the client subscribed to a wider filter with a wildcard, and Filter is only a part of that
	// filter. Such a subscription gets nothing from the queue or Kafka topic of its name.
	IsScope bool
	QoS     byte
	Handle  uint64 // passed to To.Offer
	To      kernel.TransientSubscriber
	// Watch is routing.Subscription.Watch. QoS must be 0. What a watch gets or misses is not counted.
	Watch bool
	// Replaces, if not nil, is the client's subscription to the same filter. It ends, and no
	// message is missed in between.
	Replaces *Subscription
	// Overlap, if not nil, is the same for all subscriptions of the client. If several of them match a message, only
	// one subscription with the highest QoS gets it.
	Overlap *Overlap
}

// Subscription is a non-durable subscription of this node.
type Subscription struct {
	entry  routing.Subscription
	filter *filter
	index  int    // in filter.subs, until the subscription ends
	since  uint64 // the first version of the filter set that includes it
}

type filterKey struct {
	tenant *metacache.Tenant
	text   string
	watch  bool
}

// filter holds this node's subscriptions to one topic filter. Service.mu guards it.
type filter struct {
	filterKey
	id       uint64
	subs     []*Subscription
	reliable int             // subs with QoS 1 or 2
	list     []*Subscription // immutable copy of subs; nil after a change
}

// plainBit is set in a filter's ID for a message to the queue or Kafka topic of that name.
const plainBit = 1

// SubscriptionBytes estimates the memory of a subscription. Each level is a node of the routing table.
func SubscriptionBytes(filter string) int64 {
	return int64(768 + 2*len(filter) + 192*strings.Count(filter, "/"))
}

// Subscribe adds a subscription, which the caller has authorized and admitted. It does not block. Publishes
// on this node reach it at once, and those on other nodes after the next Sync.
func (s *Service) Subscribe(c *topology.Client, spec Spec) *Subscription {
	t, counters := c.Tenant(), c.Counters()
	sub := &Subscription{entry: routing.Subscription{
		Filter:  spec.Filter,
		QoS:     spec.QoS,
		Handle:  spec.Handle,
		Watch:   spec.Watch,
		MayRead: c.PlainReader(spec.Filter),
		Feed: &routing.Feed{
			To:       spec.To,
			Out:      &counters.Out,
			OutBytes: &counters.OutBytes,
			Discards: s.cfg.Discards,
			Tenant:   t.Name(),
			Client:   c.Info().ClientID,
			User:     c.Identity().User,
			Overlap:  spec.Overlap,
		},
	}}

	if spec.IsScope {
		sub.entry.MayRead = func(string) bool { return false }
	}
	if spec.Overlap != nil && spec.Replaces == nil {
		spec.Overlap.Add()
	}

	s.mu.Lock()
	defer s.mu.Unlock()

	key := filterKey{t, spec.Filter, spec.Watch}
	f := s.filters[key]
	if f == nil {
		f = &filter{filterKey: key, id: s.ids.Add(1) << 1}
		s.filters[key], s.byID[f.id] = f, f
	}

	wasUsed, wasReliable := len(f.subs) > 0, f.reliable > 0
	sub.filter = f
	sub.entry.ID = s.ids.Add(1)
	sub.since = s.version + 1
	if old := spec.Replaces; old != nil && f.remove(old) {
		sub.entry.ID, sub.since = old.entry.ID, old.since // the same ID replaces the table's entry
	}

	t.Account().Add(account.Subscriptions, SubscriptionBytes(spec.Filter))
	sub.index = len(f.subs)
	f.subs = append(f.subs, sub)
	f.list = nil
	if spec.QoS > 0 {
		f.reliable++
	}

	t.PutSubscription(&sub.entry)
	if !wasUsed || wasReliable != (f.reliable > 0) {
		s.announce(f, !wasUsed)
	}
	return sub
}

// Unsubscribe ends a subscription without blocking; publishes in progress may still reach it.
// It does nothing if sub has ended.
func (s *Service) Unsubscribe(sub *Subscription) {
	s.mu.Lock()
	defer s.mu.Unlock()

	f := sub.filter
	if !f.remove(sub) {
		return
	}

	f.tenant.DropSubscription(&sub.entry)
	if len(f.subs) == 0 {
		delete(s.filters, f.filterKey)
		delete(s.byID, f.id)
	}
	if len(f.subs) == 0 || (sub.entry.QoS > 0 && f.reliable == 0) {
		s.announce(f, false)
	}
}

// remove reports whether f had the subscription.
func (f *filter) remove(sub *Subscription) bool {
	last := len(f.subs) - 1
	if sub.index > last || f.subs[sub.index] != sub {
		return false
	}

	f.subs[sub.index] = f.subs[last]
	f.subs[sub.index].index = sub.index
	f.subs[last] = nil
	f.subs = f.subs[:last]
	f.tenant.Account().Add(account.Subscriptions, -SubscriptionBytes(f.text))
	f.list = nil
	if sub.entry.QoS > 0 {
		f.reliable--
	}
	return true
}

// subscribers returns the subscriptions to a filter. The slice is never modified.
func (s *Service) subscribers(id uint64) []*Subscription {
	s.mu.Lock()
	defer s.mu.Unlock()
	f := s.byID[id&^plainBit]
	if f == nil {
		return nil
	}
	if f.list == nil {
		f.list = slices.Clone(f.subs)
	}
	return f.list
}
