package listener

import (
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
)

// Peer describes a client connection that is tunneled to another node. It is sent ahead of
// the client's bytes.
type Peer struct {
	Remote     string `json:"remote"` // the client's address
	Local      string `json:"local"`  // the address the client connected to
	Secure     bool   `json:"secure,omitempty"`
	Rebindable bool   `json:"rebindable,omitempty"` // see Rebindable
	User       string `json:"user,omitempty"`       // name in the client certificate
	Node       string `json:"node,omitempty"`       // cluster name of the node the client connected to
}

// PeerOf describes the client of nc, which must come from a Listener.
func PeerOf(nc net.Conn) Peer {
	p := Peer{Remote: nc.RemoteAddr().String(), Local: nc.LocalAddr().String()}
	if c := socketOf(nc); c != nil {
		p.Secure, p.Rebindable, p.User = c.secure, c.rebindable, c.user
	}
	return p
}

// Append appends the encoded peer to dst.
func (p Peer) Append(dst []byte) ([]byte, error) {
	b, err := json.Marshal(p)
	return append(dst, b...), err
}

// ReadPeer decodes the output of Peer.Append.
func ReadPeer(b []byte) (p Peer, err error) {
	if err := json.Unmarshal(b, &p); err != nil {
		return p, fmt.Errorf("decode tunnel peer: %w", err)
	}
	return p, nil
}

// Tunnel admits connections tunneled from other nodes and counts them against this node's
// limits.
type Tunnel struct {
	Budgets   []*Budget
	Addresses *Addresses
	// Open counts open tunneled connections. It must not be nil.
	Open *atomic.Int64
}

// Admit wraps the tunnel nc so that it reports the addresses and TLS state in p. It closes
// nc and returns an error if a limit is reached (ErrBudget, ErrAddressBudget) or p has an
// invalid address.
func (r *Tunnel) Admit(nc net.Conn, p Peer) (net.Conn, error) {
	c := &tunnelConn{Conn: nc, peer: p, tunnel: r}
	err := c.admit()
	if err != nil {
		_ = nc.Close()
		return nil, err
	}
	return c, nil
}

// tunnelConn is the connection of a client that is connected to another node.
type tunnelConn struct {
	net.Conn
	peer            Peer
	tunnel          *Tunnel
	remote, local   net.Addr
	client          netip.Addr
	unauthenticated atomic.Bool
	once            sync.Once
}

func (c *tunnelConn) admit() error {
	remote, err := netip.ParseAddrPort(c.peer.Remote)
	if err != nil {
		return fmt.Errorf("tunneled client address: %w", err)
	}
	local, err := netip.ParseAddrPort(c.peer.Local)
	if err != nil {
		return fmt.Errorf("tunneled local address: %w", err)
	}
	c.remote, c.local = net.TCPAddrFromAddrPort(remote), net.TCPAddrFromAddrPort(local)
	if err := acquireAll(c.tunnel.Budgets); err != nil {
		return err
	}
	if a := c.tunnel.Addresses; a != nil {
		c.client = clientOf(c.remote)
		if !a.acquire(c.client) {
			for _, b := range c.tunnel.Budgets {
				b.release()
			}
			return a.limitError()
		}
		c.unauthenticated.Store(true)
	}
	c.tunnel.Open.Add(1)
	return nil
}

// RemoteAddr is the client's address.
func (c *tunnelConn) RemoteAddr() net.Addr { return c.remote }

// LocalAddr is the address of the other node that the client connected to.
func (c *tunnelConn) LocalAddr() net.Addr { return c.local }

// Close closes the connection. Idempotent.
func (c *tunnelConn) Close() error {
	err := c.Conn.Close()
	c.once.Do(func() {
		c.markAuthenticated()
		for _, b := range c.tunnel.Budgets {
			b.release()
		}
		c.tunnel.Open.Add(-1)
	})
	return err
}

// CloseWrite shuts down the writing side. Read keeps working.
func (c *tunnelConn) CloseWrite() error {
	half, ok := c.Conn.(interface{ CloseWrite() error })
	if !ok {
		return errors.ErrUnsupported
	}
	return half.CloseWrite()
}

func (c *tunnelConn) markAuthenticated() {
	if c.unauthenticated.CompareAndSwap(true, false) {
		c.tunnel.Addresses.release(c.client)
	}
}

// Via returns the node that the client of nc is connected to, or "" for this node.
func Via(nc net.Conn) string {
	if c, ok := nc.(*tunnelConn); ok {
		return c.peer.Node
	}
	return ""
}
