// Package fsm is the replicated state machine of a data group: its topics, partitions,
// share groups, producer and QoS 2 state, and the commands that change them.
//
// Apply depends only on the log entries. It reads no clock and does no I/O, so replicas
// that apply the same log reach the same state. It reports through three interfaces:
//
//   - The [Dispatcher] receives an [Event] for each change that affects delivery.
//   - The [Proposer] finds the pending [Proposal] for a committed entry; Apply stores the results in it.
//   - The [Completer] writes KV state and answers the proposal.
//
// At a flush command the [Machine] copies its tables into a [Snapshot], which package
// snapshot writes in the background. docs/internals/formats/entry.md describes the commands and the
// encoded tables.
package fsm
