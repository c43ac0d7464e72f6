// Package coordinator manages Kafka's classic consumer groups (KIP-62, KIP-345,
// KIP-394): membership, generations and the leader's assignments. Assignments and
// member metadata are opaque bytes.
//
// A group is a deterministic state machine, (event, now) -> replies, without
// goroutines, clock or I/O (group.go, join.go, rebalance.go). Coordinator drives all
// groups with one mutex and one timer goroutine, and persists their metadata
// (store.go). The kernel stores committed offsets.
package coordinator
