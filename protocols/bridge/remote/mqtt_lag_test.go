package remote

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestMQTTLagIsZeroOnlyWithoutABacklog(t *testing.T) {
	for _, c := range []struct {
		name       string
		inFlight   int
		busy, idle time.Duration
		want       int64
	}{
		{"steady traffic", 2, time.Millisecond, 10 * time.Millisecond, 0},
		{"full window of a distant broker", 20, time.Millisecond, 300 * time.Millisecond, -1},
		{"window of one and a slow target", 1, 50 * time.Millisecond, 20 * time.Millisecond, -1},
		{"end of a backlog", 20, time.Hour, refillTime, 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			lag := newMQTTLag(1000)
			for range 200 {
				for range c.inFlight {
					lag.arrive()
				}
				<-time.After(c.busy)
				lag.settle(c.inFlight)
				<-time.After(c.idle)
			}

			if got := lag.estimate(); got != c.want {
				t.Errorf("lag with %s: got %d, want %d", c.name, got, c.want)
			}
		})
	}
}
