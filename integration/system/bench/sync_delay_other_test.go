//go:build !linux

package bench

import (
	"errors"
	"time"
)

func delaySyncs(time.Duration) error { return errors.New("-sync-delay needs Linux") }
