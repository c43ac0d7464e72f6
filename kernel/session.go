package kernel

import "time"

// SessionForever is the expiry of a session that never expires.
const SessionForever = time.Duration(1<<63 - 1)

// Subscription is one filter of a session.
type Subscription struct {
	Filter string // as the client wrote it, share addresses included
	QoS    byte   // delivery guarantee the subscriber asked for: 0, 1 or 2
	// Options are kept for the adapter: bits it defines, and an identifier.
	Options    byte
	Identifier uint32
}

// Retained is an MQTT retained message.
type Retained struct {
	Name   string
	Record Record // read-only
	// Version increases with each message on the topic. A message written during the read
	// may carry the previous version.
	Version uint64
}

// Will is published if the connection ends without a normal DISCONNECT.
type Will struct {
	Topic string
	// Record has neither timestamp nor expiry: both begin when it is published.
	Record Record
	Expiry time.Duration // 0 = never
	// Delay is the Will Delay Interval. The will is published earlier if the session ends.
	Delay time.Duration
	// Retain also stores the will as a retained message.
	Retain bool
}
