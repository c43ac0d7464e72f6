// Package messagestate defines the states of a message in a queue, and the sums over them that operations and reports use.
// docs/reference/topics.md has the same definitions as a table.
//
// The sum that length limits use also depends on the offsets and sizes of the messages, so the store has it, in length.go.
package messagestate

// Counts is the number of a queue's unsettled messages in each state. A message is in exactly one.
type Counts struct {
	// Ready messages wait for a consumer. They include those that wait behind an earlier message, for example with their key.
	Ready int64
	// Held messages are delivered and not settled.
	Held int64
	// Delayed messages wait for their retry after a failure.
	Delayed int64
	// BehindTransaction messages are stored after the first record of an open Kafka transaction, and are not part of it.
	BehindTransaction int64
	// Scheduled messages wait in the tenant's delay topic. A queue's leader does not know of them.
	Scheduled int64
	// DeadLetters have died, and stay until a target has stored them.
	DeadLetters int64
}

// Total returns the number of all messages. A deletion discards them, and if-empty counts them.
func (c Counts) Total() int64 { return c.Waiting() + c.Held }

// Waiting returns the number of messages that no consumer holds. A purge discards them, and if-empty counts only them in a
// classic queue.
func (c Counts) Waiting() int64 {
	return c.Ready + c.Delayed + c.BehindTransaction + c.Scheduled + c.DeadLetters
}

// ReportedReady returns the number that clients, listings and metrics show as ready.
func (c Counts) ReportedReady() int64 { return c.Ready + c.BehindTransaction }

// ReportedUnacked returns the number that listings and metrics show as unacknowledged.
func (c Counts) ReportedUnacked() int64 { return c.Held + c.DeadLetters }
