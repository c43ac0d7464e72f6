// Package kafka is the Kafka front-end. It has one numbered file per API key;
// docs/reference/kafka.md lists the same APIs as a table.
//
// Metadata names the leader of each topic's data group. Any node serves Produce, Fetch and the
// admin requests, so stale metadata only costs a network hop. Share consumers need the topic's
// leader. The leader of a tenant's home group coordinates the tenant's groups. It holds the
// members of classic groups in memory (package coordinator); the kernel stores committed offsets.
//
// A connection has a reader goroutine, which decodes requests and runs their handlers
// in order, and a writer goroutine, which sends responses in the same order. Produce,
// OffsetCommit, JoinGroup and SyncGroup complete asynchronously. Fetch runs on the writer, so that a
// long poll does not block the reader. kmsg decodes requests and encodes responses,
// except Fetch responses, whose records are copied only once between log and socket.
package kafka
