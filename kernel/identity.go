package kernel

import (
	"net"
	"time"
)

// ConnectionID is unique in the cluster; 0 is none. Its upper 32 bits are the ProcessID.
type ConnectionID uint64

// Process returns the process that holds the connection.
func (id ConnectionID) Process() ProcessID { return ProcessID(id >> 32) }

// Protocol names a front-end in listings and metrics ("amqp", "mqtt",
// "kafka"). The kernel never branches on it: an adapter states what matters in ConnectionInfo.
type Protocol string

// Identity is a connection's authenticated user and tenant.
type Identity struct {
	User      string // see ExternalUser for an external identity
	Tenant    string
	Anonymous bool
	Grant     *Grant // nil for a local user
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
	Node       string // name of the node that holds the socket
	// Request marks a connection that serves a single API request. Quotas ignore it.
	Request bool
	// SessionClientID says that ClientID names the client's session, and is not just a label. Only then does a
	// rule with {client_id} allow anything.
	SessionClientID bool
	// Lightweight says that the connection has no goroutines or buffers while it is idle, so that its tenant is
	// charged less memory.
	Lightweight bool
}

// TLSInfo describes a TLS session.
type TLSInfo struct {
	Version, Cipher         string
	PeerSubject, PeerIssuer string // of the verified client certificate, if any
}

// Socket reports the traffic of a client's socket. It is called from any goroutine.
type Socket interface {
	// Bytes returns the totals on the wire, including TLS and WebSocket framing.
	Bytes() (received, sent uint64)
}

// ChannelLister lists the channels of a connection, for protocols that multiplex channels. It is called from any
// goroutine, until the connection is closed, and must be quick.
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

	Links []LinkStatus // of an AMQP 1.0 session
}

// LinkStatus is an AMQP 1.0 link in listings.
type LinkStatus struct {
	Name, Address string
	Receives      bool // the client is the receiver
}
