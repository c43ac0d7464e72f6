//go:build !linux

package listener

import (
	"net"
	"time"
)

// Abandoned always returns false, because TCP_INFO is only used on Linux.
func Abandoned(net.Conn, time.Duration) bool { return false }

// RoundTrip always returns 0, for the same reason.
func RoundTrip(net.Conn) time.Duration { return 0 }
