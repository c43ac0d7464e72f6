package brokertest

import (
	"testing"
	"testing/synctest"
	"time"
)

// Run is t.Run for a subtest with the fake time of testing/synctest.
func Run(t *testing.T, name string, test func(*testing.T)) {
	t.Helper()
	t.Run(name, func(t *testing.T) { synctest.Test(t, test) })
}

// Pass lets d of fake time pass, and waits until the brokers have done what was due. It panics outside
// testing/synctest. The timers of an open broker cost about a second of CPU time per hour, so a test
// uses periods of minutes, or closes its broker first.
func Pass(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}
