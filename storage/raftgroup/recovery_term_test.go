package raftgroup

import (
	"math"
	"testing"
	"testing/synctest"
	"time"

	"github.com/trivium-mq/trivium/storage/vfs/vfstest"
)

func TestTermsRiseAndFitInLeaderEpochsForDecades(t *testing.T) {
	const backup = 5 // the term in a backup that is restored every hour
	var last, continued uint64
	for now := termOrigin.AddDate(1, 0, 0); now.Year() < 2058; now = now.Add(time.Hour) {
		term := termAfterRecovery(backup, now, now)
		continued = termAfterRecovery(continued, now, now)
		if term <= last || continued != term || term > math.MaxInt32 {
			t.Fatalf("terms after a recovery at %v = %d and %d, want one term above %d and below 2^31",
				now, term, continued, last)
		}
		last = term + 1000 // elections
	}
}

func TestTermJumpsByFixedGapIfClockIsWrong(t *testing.T) {
	term := termClock(termOrigin.AddDate(2, 0, 0))
	for _, year := range []int{1970, 2027, 2100, 2500} {
		now := time.Date(year, time.June, 1, 0, 0, 0, 0, time.UTC)
		if got := termAfterRecovery(term, now, now); got != term+termGap {
			t.Errorf("term after a recovery in %d = %d, want %d", year, got, term+termGap)
		}
	}
}

// Each round restores the same empty directory and restarts as fast as it can. Kafka's leader epoch is the term plus
// the number of ended processes, which the restore resets.
func TestTermRisesThroughRecoveriesInQuickSuccession(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		time.Sleep(time.Until(termOrigin.AddDate(1, 0, 0)))

		var last, lastEpoch uint64
		for round := range 3 {
			disk, options := vfstest.NewMem(), nodeOptions{timing: fastTiming, fileSize: smallFile, recovered: time.Now()}
			for start := range 2 * maxTermLead {
				n := startNode(t, "a", disk, options)
				term := n.waitLeader(t).Term
				n.close(t)

				if term <= last || (start > 0 && term != last+1) {
					t.Fatalf("term at start %d after recovery %d = %d, want it to follow %d", start, round, term, last)
				}
				epoch := term + uint64(start)
				if epoch <= lastEpoch {
					t.Fatalf("leader epoch at start %d after recovery %d = %d, want more than %d", start, round, epoch, lastEpoch)
				}
				last, lastEpoch = term, epoch
			}
		}
	})
}
