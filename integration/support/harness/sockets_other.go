//go:build !linux

package harness

import "errors"

// EndPeerConnections needs Linux.
func (n *Node) EndPeerConnections() error { return errors.ErrUnsupported }
