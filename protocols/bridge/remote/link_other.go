//go:build !linux

package remote

import "net"

// meter returns the connection to use in place of socket, and a function that returns how many bytes the peer
// has taken.
func meter(socket *net.TCPConn) (net.Conn, func() int64) { return countWrites(socket) }
