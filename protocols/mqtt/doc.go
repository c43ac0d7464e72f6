// Package mqtt is the MQTT 3.1, 3.1.1 and 5.0 front-end. docs/reference/mqtt.md lists the supported
// features and error codes. Section numbers in comments refer to the MQTT 5.0
// specification.
//
// A busy connection has two goroutines. The reader parses packets in place, passes publishes to the kernel and settles
// acknowledged deliveries; it owns the connection and waits for the writer. The writer wakes when the output buffer
// becomes non-empty, swaps it for an empty buffer and writes it. Kernel goroutines append deliveries and acks to the
// output buffer and never wait for the socket. On a connection with little traffic, they try a non-blocking write of
// the acks themselves. An idle connection has no goroutines and no buffers, and keeps its publisher for a minute
// (idle.go).
//
// A durable subscription reads from the log through a share group consumer. A transient
// subscription receives messages from memory.
//
// Connections survive the failover of a data group: the kernel reclaims in-flight deliveries at the new leader. A
// connection is closed only if the outcome of one of its requests is unknown, after which the client resumes its
// session. While the node has no catalog lease, a publish blocks the reader (failover.go).
//
// Lock order: ackQueue.mu, then sender.mu. ackQueue.mu is never held across a kernel call,
// and sender.mu only across non-blocking consumer calls and writes.
package mqtt
