// Package kafka is the Kafka front-end. It has one numbered file per API key;
// docs/kafka.md lists the same APIs as a table.
//
// Handlers call the broker through kernel/edge, because the leader may be another node
// and may change. Each consumer group is coordinated by one node, which holds its
// members in memory (package group). The kernel stores committed offsets.
//
// A connection has a reader goroutine, which decodes requests and runs their handlers
// in order, and a writer goroutine, which sends responses in the same order. Produce,
// JoinGroup and SyncGroup complete asynchronously. Fetch runs on the writer, so that a
// long poll does not block the reader. kmsg decodes requests and encodes responses,
// except Fetch responses, whose records are copied only once between log and socket.
package kafka
