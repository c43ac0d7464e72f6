package kernel

import "testing"

func TestNothingAgesBetweenABackupAndItsRestore(t *testing.T) {
	list := Restores{{Taken: 10, Restored: 50}, {Taken: 60, Restored: 90}}
	for stored, want := range map[int64]int64{5: 75, 10: 80, 12: 80, 55: 85, 90: 90, 95: 95} {
		if got := list.Since(stored); got != want {
			t.Errorf("Since(%d) = %d, want %d", stored, got, want)
		}
	}
	for ms := range int64(100) {
		if at := list.Cutoff(ms); list.Since(at) > ms || list.Since(at+1) <= ms {
			t.Errorf("Cutoff(%d) = %d, want the latest time whose age counts from then or earlier", ms, at)
		}
	}
}
