//go:build !linux

package listener

import (
	"net"
	"time"
)

// Abandoned cannot be told on this system.
func Abandoned(net.Conn, time.Duration) bool { return false }
