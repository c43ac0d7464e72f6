package laws

import "slices"

// An exception lets a destination lack a message for a reason without counting it as discarded.
type exception struct {
	applies func(m message, d *destination) bool
	reason  string
	why     string
}

// exceptions are all the exceptions to the laws. Before you add one, ask whether a user would call it a bug.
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
