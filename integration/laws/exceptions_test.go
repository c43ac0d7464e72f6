package laws

import "slices"

// An exception lets a destination lack a message for a reason without counting it as discarded.
type exception struct {
	applies func(m message, d *destination) bool
	reason  string
	why     string
}

// exceptions are the losses that need no counted discard. Before you add one, ask whether a user would call it a bug.
//
// The laws make four more allowances, which are not about one loss:
//
//   - A route's copy and a retained message need no subscriber, so a transfer without one is no loss. See arrived.
//   - A denial keeps a message from a log, so it is counted once for all readers of that log. See firstUncounted.
//   - Two runs are compared only until several transfers wait for room, because timing decides between them. See
//     racesForRoom.
//   - Blocked webhooks are stopped before a restart, because what a node discards while it stops is counted after
//     its counters were read. See stopBlockedWebhooks.
var exceptions = []exception{
	{atKind(topicKind), "retention", "Nobody waits for a record of a Kafka topic, so its deletion discards nothing."},
	{atKind(sessionKind), "deleted", "The backlog of an ended MQTT subscription is only estimated."},
	{wasReturned, denied, "A mandatory message whose destinations are all denied is returned to its publisher, and counted as that."},
}

func atKind(k kind) func(message, *destination) bool {
	return func(_ message, d *destination) bool { return d.kind == k }
}

// wasReturned reports whether the publisher got a message back. MQTT has no such answer.
func wasReturned(m message, _ *destination) bool { return m.answer == unroutable && m.protocol != mqtt }

// excused reports whether an exception covers a destination that lacks a message for a reason.
func excused(m message, d *destination, reason string) bool {
	return slices.ContainsFunc(exceptions, func(e exception) bool { return e.reason == reason && e.applies(m, d) })
}

// A knownFault is a fault of the broker that is not fixed yet. The test avoids it, unless it has the flag
// -known. Describe an entry in a comment, and delete it with the fix.
type knownFault struct {
	steps string // regular expression for the commands of the steps that plans leave out
}

var knownFaults []knownFault

// avoidedFaults returns the faults that the test does not look for.
func avoidedFaults() []knownFault {
	if *knownToo {
		return nil
	}
	return knownFaults
}
