package routing

import (
	"strconv"
	"sync/atomic"

	"github.com/trivium-mq/trivium/kernel"
)

// Feed is the delivery end of a non-durable subscriber.
type Feed struct {
	To kernel.TransientSubscriber
	// Out and OutBytes count the messages that the subscriber has taken.
	Out, OutBytes *atomic.Uint64
	// Discards counts the messages that the subscriber did not take, on behalf of Tenant and Client.
	Discards       *kernel.Discards
	Tenant, Client string
	User           string // for listings
	// Overlap is nil if the subscriber gets a copy for each subscription that matches.
	Overlap *Overlap

	overflowed atomic.Bool
}

// Overlap is shared by the subscriptions of a client that gets one copy of each message. The zero
// value is ready to use, and is safe for concurrent use.
type Overlap struct{ subscriptions atomic.Int32 }

// Add counts a new subscription, before it is routed to.
func (o *Overlap) Add() { o.subscriptions.Add(1) }

// Possible reports whether the client has had several subscriptions. o may be nil.
func (o *Overlap) Possible() bool { return o != nil && o.subscriptions.Load() > 1 }

// Offer hands the subscriber a message and reports whether it was taken. The caller counts a message that was.
func (f *Feed) Offer(m *kernel.TransientMessage, handle uint64) bool {
	return !f.Overflowed() && f.To.Offer(m, handle)
}

// Count counts messages that the subscriber has taken, and the bytes of their payloads.
func (f *Feed) Count(messages, bytes int) {
	f.Out.Add(uint64(messages))
	f.OutBytes.Add(uint64(bytes))
}

// Drop counts a message that was not taken. If the message had to be delivered at
// least once, the subscriber is told to disconnect and is offered nothing more.
func (f *Feed) Drop(m *kernel.TransientMessage, atLeastOnce bool) {
	f.Discards.Add(kernel.DiscardSlowSubscriber, 1, kernel.DiscardSource{Tenant: f.Tenant, Client: f.Client, Topic: m.Name})
	if atLeastOnce {
		f.Disconnect()
	}
}

// Disconnect tells a subscriber that has missed a message to end its connection.
func (f *Feed) Disconnect() {
	if !f.overflowed.Swap(true) {
		f.To.Overflow()
	}
}

// Overflowed reports whether the subscriber has been told to disconnect.
func (f *Feed) Overflowed() bool { return f.overflowed.Load() }

// Subscription is a non-durable subscription, fed from memory.
type Subscription struct {
	ID     uint64 // unique within the table
	Filter string
	QoS    byte
	Handle uint64 // passed to Offer
	Feed   *Feed
	// Watch marks a subscription that only shows an operator what is published to MQTT topics. It is no
	// destination, so it is matched in Match.Watches and nowhere else.
	Watch bool
	// MayRead reports whether the subscriber may read the queue or Kafka topic of a
	// name. Nil allows all.
	MayRead func(name string) bool

	// Link is set, instead of Feed, for a filter that has subscribers on another node. Only
	// package transient uses it.
	Link any
	// Plain, if not nil, is matched in place of this subscription when a message comes from
	// the queue or Kafka topic of the same name, so that the other node can apply MayRead.
	Plain *Subscription
}

// PutSubscription adds a non-durable subscription.
func (t *Table) PutSubscription(s *Subscription) *Table {
	c := *t
	list := c.listOf(s)
	*list = list.put(&filterGrammar, s.Filter, s.id(), s)
	return &c
}

// DropSubscription removes a non-durable subscription.
func (t *Table) DropSubscription(s *Subscription) *Table {
	c := *t
	list := c.listOf(s)
	*list = list.delete(&filterGrammar, s.Filter, s.id())
	return &c
}

func (t *Table) listOf(s *Subscription) *trie[*Subscription] {
	if s.Watch {
		return &t.watches
	}
	return &t.live
}

// WithSubscriptionsOf replaces the non-durable subscriptions with those of other.
func (t *Table) WithSubscriptionsOf(other *Table) *Table {
	c := *t
	c.live = other.live
	c.watches = other.watches
	return &c
}

func (s *Subscription) id() string { return strconv.FormatUint(s.ID, 36) }
