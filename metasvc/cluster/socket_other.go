//go:build !linux

package cluster

import "time"

// setUserTimeout does nothing on this platform.
func setUserTimeout(uintptr, time.Duration) {}

// setUnsentLimit does nothing on this platform.
func setUnsentLimit(uintptr, int) {}
