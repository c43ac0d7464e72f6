package catalog

import (
	"testing"
	"time"
)

// producerAfterRecovery returns the first producer ID after a recovery of s, and the state that has issued a million.
func producerAfterRecovery(t *testing.T, s *State, now time.Time) (int64, *State) {
	t.Helper()
	s, res, err := s.Apply([]Op{s.AddRecovery(now), TakeProducers{1_000_000}})
	if err != nil {
		t.Fatal(err)
	}
	return res.Producers, s
}

func TestTwoRestoresOfOneBackupShareNoProducerID(t *testing.T) {
	backup, _, _ := (&State{}).Apply([]Op{TakeProducers{1000}})
	now := producerOrigin.AddDate(60, 0, 0)

	first, _ := producerAfterRecovery(t, backup, now)
	second, _ := producerAfterRecovery(t, backup, now.Add(time.Second))

	if first < 1<<32 || second < first+1_000_000 || second >= 1<<52 {
		t.Errorf("first producer IDs = %d and %d, want them far ahead, a million apart and below 2^52", first, second)
	}
}

func TestProducerIDsJumpAheadIfClockIsWrong(t *testing.T) {
	last, s := producerAfterRecovery(t, &State{}, producerOrigin.AddDate(2, 0, 0))
	for i, year := range []int{1970, 2027, 2200} {
		var first int64
		first, s = producerAfterRecovery(t, s, time.Date(year, time.June, 1, 0, 0, 0, 0, time.UTC))

		if want := last + 1_000_000 + producerGap; first != want {
			t.Errorf("first producer ID after a recovery in %d = %d, want %d", year, first, want)
		}
		if got := s.LastRecovery().Count; got != uint64(i+2) {
			t.Errorf("number of recoveries = %d, want %d", got, i+2)
		}
		last = first
	}
}
