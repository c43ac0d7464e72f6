// Package kernel defines the types, errors and counters that the broker and the protocol
// adapters share. Each adapter has one table that maps kernel errors to its protocol's codes.
//
// The broker is in the layers below. A layer imports only those that follow it:
//
//	kernel/broker         wiring, the connection that adapters use, and cluster-wide status
//	kernel/protocolstate  replicated state that only one protocol has, in a folder for each
//	kernel/delivery       publishing, consuming, and whatever moves or limits messages
//	kernel/control        authorizes and commits declarations; users and the audit log
//	kernel/node           opens a process's replicas; data directory, backups and alarms
//	kernel/datagroup      the replicated message store, its leader and its client
//	kernel/rules          routing, policies, permissions and settings; no I/O
//	kernel/kernelpb       protobuf messages that several layers share
//
// The catalog, the controller and replica placement are in metasvc, and the Raft wrapper is
// storage/raftgroup. See docs/internals/architecture.md.
package kernel
