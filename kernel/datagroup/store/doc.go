// Package store is the replicated message store. A Replica is one node's copy of a data group:
// a Raft log with its partitions, share groups and KV state.
//
// A publish goes from Append through the proposer and the log to the state machine, the
// shards and the completer. Each is a single-threaded step function:
//
//   - The proposer collects records, settlements and commands in an open entry, and
//     proposes it when it is full or nothing is in flight.
//   - The state machine (internal/fsm) assigns offsets and reports changes as events,
//     which the dispatcher routes to the shards. It calls no adapter and does no I/O.
//   - A shard owns the dispatch state of its topics and is the only caller of their
//     consumers. The types topic, partition and shareGroup add that state to the
//     replicated types of package fsm.
//   - The completer writes KV state and runs publish completions.
//
// Replicas that apply the same log reach the same state, and write the same segment files
// (internal/snapshot). They fetch missing files from peers (internal/repair). A leader
// delivers only while it holds the lease (leadership.go).
//
// Seeded tests step the same code on package raftsim. An in-memory group uses a log that
// commits immediately, and moves a large backlog to scratch files (volatile.go).
// docs/internals/formats/entry.md describes the log entries.
package store
