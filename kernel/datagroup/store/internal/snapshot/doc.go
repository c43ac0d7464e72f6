// Package snapshot persists the state of a data group. It owns the checkpoint payload,
// loads it at startup, and writes, compacts and deletes the files that it refers to.
//
// The state machine captures its tables at a log index and starts a [Job]. The shards add
// their windows when they reach that index. The [Writer] then runs the jobs in log order,
// so all replicas write the same segment files. It reaches the state machine only through
// [Machine].
//
// docs/internals/formats/entry.md describes the payload.
package snapshot
