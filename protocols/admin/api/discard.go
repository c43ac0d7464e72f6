package api

import (
	"maps"
	"reflect"
)

// CountDryRun is the value of the parameter dry_run that asks an operation with [Declaration.Discards] for its
// [DiscardPreview].
const CountDryRun = "count"

// AnyNumber is the value of max_discard that agrees to every loss.
const AnyNumber = -1

// DiscardedHeader has the number of messages that a request has discarded. A purge and a rewind always send it. The other
// operations send it if the request has max_discard and the number is known.
const DiscardedHeader = "X-Discarded"

// DiscardGuard is what every operation with [Declaration.Discards] takes besides its request.
type DiscardGuard struct {
	// Answers 409 and changes nothing if more messages than this would be lost. -1 agrees to any number.
	MaxDiscard *int64 `query:"max_discard"`
}

// Fate says what becomes of the messages that a request gives up.
type Fate string

// The fates.
const (
	FateDiscarded Fate = "discarded"
	FateUnread    Fate = "unread"   // a Kafka consumer group skips them; they stay in their topic
	FateUnrouted  Fate = "unrouted" // a route skips them; they stay in their topic
	FateRemote    Fate = "remote"   // they stay at another broker until the shovel's queue there expires
)

// DiscardPreview says what a request would lose if it were made now.
type DiscardPreview struct {
	// Messages is the number that max_discard limits.
	Messages int64 `json:"messages"`
	AtMost   bool  `json:"at_most,omitempty"` // messages is an upper bound
	// Fate is discarded, unread (a Kafka group skips them), unrouted (a route skips them) or remote (they stay at
	// another broker).
	Fate Fate `json:"fate"`
	// DeadLetters is the part of the messages that a rewind turns into dead letters.
	DeadLetters int64 `json:"dead_letters,omitempty"`
	// Restored is the number of messages that a rewind brings back, and that the group's consumers therefore get again.
	Restored int64 `json:"restored,omitempty"`
	// Oldest is the RFC 3339 time of the oldest stored message, if a rewind is to an earlier time.
	Oldest string `json:"oldest,omitempty"`
	// History is the number of further records that are deleted. They are settled, but could still be replayed.
	History int64 `json:"history,omitempty"`
	// Uncounted names what is lost too, but cannot be counted, as in "any messages that are scheduled for it".
	Uncounted string `json:"uncounted,omitempty"`
	// Effects are sentences for people about what else changes or stays.
	Effects []string `json:"effects"`
	// Dependents are the first 20 objects that depend on what the request removes.
	Dependents     []Dependent `json:"dependents"`
	MoreDependents int         `json:"more_dependents,omitempty"`
}

// Dependent is an object that a request affects without naming it.
type Dependent struct {
	// Kind is queue, exchange, exchange log, binding, route, shovel, group, policy or cluster.
	Kind string `json:"kind"`
	// Name is empty for the cluster, and for an object that the user may not see. That of a binding is "source -> destination".
	Name   string `json:"name"`
	Effect string `json:"effect"` // a clause for people, such as "sends its dead letters here"
}

// CountDiscards returns the call as a request for its [DiscardPreview].
func (c Call) CountDiscards() Call {
	c.Query = maps.Clone(c.Query)
	c.Query.Set(DryRunParameter, CountDryRun)
	return c
}

// MaxDiscard returns the call with its [DiscardGuard] set to a number of messages, or to [AnyNumber].
func (c Call) MaxDiscard(messages int64) Call {
	c.Query = maps.Clone(c.Query)
	c.setParameters(reflect.ValueOf(DiscardGuard{MaxDiscard: &messages}))
	return c
}
