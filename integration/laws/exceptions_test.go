package laws

import "slices"

// An exception lets a kind of destination lose a message for a reason without counting it.
type exception struct {
	kind   kind
	reason string
	why    string
}

// exceptions are all the exceptions to the laws. Before you add one, ask whether a user would call it a bug.
var exceptions = []exception{
	{topicKind, "retention", "Nobody waits for a record of a Kafka topic, so its deletion discards nothing."},
	{sessionKind, "deleted", "The backlog of an ended MQTT subscription is only estimated."},
}

// A knownFault is a fault of the broker that is not fixed yet. The test avoids it, unless it has the flag
// -known. Delete the entry with the fix.
type knownFault struct {
	what     string
	steps    string // regular expression for the commands of the steps that plans leave out
	findings string // regular expression for the findings of the third law that are ignored
}

var knownFaults = []knownFault{
	{
		what:     "The status does not name what refuses publishes.",
		findings: `^refused`,
	},
	{
		what:     "The status does not name a queue whose dead letters wait.",
		findings: `^stuck dead letters`,
	},
	{
		what:     "Discards are an error for five minutes after their cause is removed.",
		findings: `^error.*"kind":"discards"`,
	},
}

// avoidedFaults returns the faults that the test does not look for.
func avoidedFaults() []knownFault {
	if *knownToo {
		return nil
	}
	return knownFaults
}

// isKnown reports whether a finding of the third law is to be ignored.
func isKnown(finding string) bool {
	return slices.ContainsFunc(avoidedFaults(), func(f knownFault) bool { return matches(f.findings, finding) })
}
