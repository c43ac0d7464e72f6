// Package cluster manages a node's cluster membership: its identity, its peers, and all
// traffic between nodes, which shares one port.
//
// A [Node] is opened before the Raft groups, because it provides their transports. A new
// node calls [Node.Join]; a restarted member calls [Node.Announce]. The cluster refuses a
// node whose data directory was wiped, copied, rolled back or removed. After
// [Node.Attach], a reconciler keeps the Raft configurations in line with the catalog.
//
// Every connection starts with a hello (package metasvc/transport). Before two nodes
// exchange Raft messages, each checks that the other's logs contain everything it has
// acknowledged earlier: see heartbeat.go and rollback.go.
package cluster
