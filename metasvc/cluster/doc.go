// Package cluster manages a node's cluster membership: its identity, its peers, and all
// traffic between nodes, which shares one port.
//
// A [Manager] is opened before the Raft groups, because it provides their transports. A new
// node calls [Manager.Join]; a restarted member calls [Manager.Announce]. The cluster refuses a
// node whose data directory was wiped, copied, rolled back or removed. After
// [Manager.Attach], a reconciler makes the cluster follow the catalog:
//
//   - The catalog leader assigns replicas and preferred leaders to nodes (package placement).
//   - Each node opens the replicas assigned to it and deletes the others (replicas.go).
//   - Each group's leader adds, promotes and removes members one at a time (membership.go),
//     and hands leadership to the preferred node (leader_transfer.go).
//   - A data group without a quorum can continue from one replica (group_recovery.go).
//
// Every connection starts with a hello (package storage/raftgroup/transport). Before two nodes
// exchange Raft messages, each checks that the other's logs contain everything it has
// acknowledged earlier: see heartbeat.go and rollback.go.
package cluster
