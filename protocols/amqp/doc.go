// Package amqp implements the AMQP 0-9-1 server. It translates methods to kernel calls
// and messages to records. Routing, permissions and queue behaviour belong to the
// kernel, which shares them between protocols.
//
// Each connection has two goroutines. The reader owns the protocol state: it handles
// all buffered frames and then flushes the batched acks, credit and confirms. The
// writer drains the outbox, one write per batch. Kernel goroutines append deliveries
// to the outbox one whole message at a time, so the frames of different messages never
// interleave. A method that waits for a sync may have a goroutine too; see waiting.go.
//
// docs/reference/amqp.md is the support matrix.
package amqp
