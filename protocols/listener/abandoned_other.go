//go:build !linux

package listener

import (
	"net"
	"time"
)

// Abandoned always returns false, because TCP_INFO is only used on Linux.
func Abandoned(net.Conn, time.Duration) bool { return false }
