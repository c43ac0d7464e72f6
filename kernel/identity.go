package kernel

import (
	"net"
	"time"
)

// ConnectionID is unique on a node while the process runs; 0 is none.
type ConnectionID uint64

// Protocol names a front-end in listings and metrics ("amqp", "mqtt",
// "kafka"). The kernel never branches on it.
type Protocol string

// Identity is a connection's authenticated user and tenant.
type Identity struct {
	User      string
	Tenant    string
	Anonymous bool
}

// ConnectionInfo describes a connection for listings.
type ConnectionInfo struct {
	Protocol Protocol
	Name     string // "peer -> local" or a client-provided name
	ClientID string
	Remote   net.Addr
	Local    net.Addr

	// The rest may be empty.
	Version    string     // protocol version
	Mechanism  string     // how it authenticated
	Secure     bool       // encrypted
	TLS        TLSInfo    // zero unless Secure
	Properties []Argument // client properties
	Heartbeat  time.Duration
	Channels   ChannelLister
	Socket     Socket
	Node       string // node that holds the socket; empty for the leader
	// Request marks a connection that serves a single API request. Quotas ignore it.
	Request bool
	// Token is an unguessable ID that stays the same when a gateway reattaches the client.
	// The new connection replaces the old one.
	Token string
}

// TLSInfo describes a TLS session.
type TLSInfo struct {
	Version, Cipher         string
	PeerSubject, PeerIssuer string // of the verified client certificate, if any
}

// Socket reports the traffic of a client's socket. It is called from any goroutine. For a
// client of another node, a call takes a round trip.
type Socket interface {
	// Bytes returns the totals on the wire, including TLS and WebSocket framing.
	Bytes() (received, sent uint64)
}

// ChannelLister lists the channels of a connection whose protocol has several
// on one. It is called from any goroutine, until the connection is closed, and
// must be quick.
type ChannelLister interface {
	Channels() []ChannelStatus
}

// ChannelStatus is a channel in listings.
type ChannelStatus struct {
	Number    int
	Consumers int
	Unsettled int  // records delivered and not settled
	Prefetch  int  // records a consumer may hold, 0 = unlimited
	Confirms  bool // publishes are confirmed

	Unconfirmed int // publishes that await their confirm
	// Totals since the channel was opened.
	Published, Confirmed, Delivered, Settled uint64
}
