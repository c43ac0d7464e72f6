package laws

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
