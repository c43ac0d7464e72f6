package raftgroup

import (
	"testing"
	"time"
)

func TestOnlyTheLeaderCampaignsRightAfterAPause(t *testing.T) {
	at := func(seconds int64) time.Time { return time.Unix(1000+seconds, 0) }
	for _, led := range []bool{false, true} {
		r := resumeGuard{heartbeat: time.Second}
		r.tick(at(0), led)
		if r.waits(at(1)) {
			t.Errorf("led = %v: waits without a pause = true, want false", led)
		}
		if got := r.waits(at(5)); got == led {
			t.Errorf("led = %v: waits after a pause = %v, want %v", led, got, !led)
		}

		r.tick(at(5), led)
		if r.waits(at(8)) {
			t.Errorf("led = %v: waits after a second pause in a row = true, want false", led)
		}
	}
}
