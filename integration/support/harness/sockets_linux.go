package harness

import (
	"fmt"
	"net/netip"
	"os"
	"strconv"

	"golang.org/x/sys/unix"
)

// EndPeerConnections shuts down the node's connections to and from other nodes, so that both ends read an orderly end.
// The cluster must have a Network, in which all nodes use the same port. It needs Linux 5.6.
func (n *Node) EndPeerConnections() error {
	process, err := unix.PidfdOpen(n.PID(), 0)
	if err != nil {
		return err
	}
	defer func() { _ = unix.Close(process) }()

	files, err := os.ReadDir(fmt.Sprintf("/proc/%d/fd", n.PID()))
	if err != nil {
		return err
	}

	port := int(netip.MustParseAddrPort(n.Peers).Port())
	for _, file := range files {
		number, _ := strconv.Atoi(file.Name()) // all names are numbers
		socket, err := unix.PidfdGetfd(process, number, 0)
		if os.IsPermission(err) {
			return err
		}
		if err != nil { // the node has closed it meanwhile
			continue
		}

		if connectsPort(socket, port) {
			_ = unix.Shutdown(socket, unix.SHUT_RDWR) // it may have ended meanwhile
		}
		_ = unix.Close(socket)
	}
	return nil
}

// connectsPort reports whether a file is a connected socket with the port at either end.
func connectsPort(socket, port int) bool {
	hasPort := func(address unix.Sockaddr) bool {
		inet, ok := address.(*unix.SockaddrInet4)
		return ok && inet.Port == port
	}

	remote, err := unix.Getpeername(socket)
	local, _ := unix.Getsockname(socket) // nil after an error
	return err == nil && (hasPort(remote) || hasPort(local))
}
