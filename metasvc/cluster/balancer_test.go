package cluster

import (
	"testing"
	"time"
)

func TestOnlyANewMinimumOfMissingBytesIsProgress(t *testing.T) {
	for name, c := range map[string]struct {
		missing []int64 // one for each second
		want    int64   // the second of the last progress
	}{
		"nothing to fetch": {[]int64{0, 0, 0}, 0},
		"a copy":           {[]int64{0, 0, 90, 60, 30, 0, 0}, 5},
		"growth":           {[]int64{10, 20, 30}, 0},
		"back and forth":   {[]int64{50, 40, 50, 40, 50, 40}, 1},
		"restarts":         {[]int64{0, 50, 0, 50, 0, 50}, 2},
	} {
		var progress groupProgress
		for second, missing := range c.missing {
			progress = progress.next(missing, time.Unix(int64(second), 0))
		}
		if got := progress.since.Unix(); got != c.want {
			t.Errorf("%s: last progress at second %d, want %d", name, got, c.want)
		}
	}
}

func TestRecoveryOfASlowDiskResumesOnlyARecentRun(t *testing.T) {
	var slow slowDisks
	ended := time.Now()
	slow.endRun(2, ended)
	if slow.resume(2, ended) {
		t.Error("the run is resumed while the disks are slow, want it to rest")
	}
	if !slow.resume(1, ended.Add(resumeTime/2)) {
		t.Error("the run rests after an early recovery, want it resumed")
	}

	slow.endRun(1, ended.Add(resumeTime/2))
	if slow.resume(0, ended.Add(resumeTime)) {
		t.Errorf("the run is resumed %v after its first end, want it to rest", resumeTime)
	}
}
