package snapshot

import (
	"fmt"
	"testing"

	"github.com/trivium-mq/trivium/storage/log"
)

// A peer may have carried out a queued merge, so the loss of its input must not be accepted.
func TestNoMergeIsClaimedWhileOneIsQueued(t *testing.T) {
	w := new(Writer)
	w.queue = []*Job{{merge: true}}
	w.ReleaseMerge() // as the end of an earlier merge does
	if w.ClaimMerge(1) {
		t.Error("ClaimMerge with a merge in the queue = true, want false")
	}
}

// TestChooseSegmentsToCompact checks which segments qualify for compaction.
func TestChooseSegmentsToCompact(t *testing.T) {
	seg := func(id uint64, size, live int64) log.SegmentStat {
		st := log.SegmentStat{SegmentMeta: log.SegmentMeta{ID: id, Size: size / 5}, RawSize: size, LiveBytes: live, Runs: 1}
		if live == 0 {
			st.Runs = 0
		}
		return st
	}

	var small, missing []log.SegmentStat
	for i := range uint64(8) {
		small = append(small, seg(i, 10, 10))
		missing = append(missing, seg(i, 10, 10))
	}

	missing[3].Missing = true
	for i, c := range []struct {
		list    []log.SegmentStat
		spoiled map[uint64]bool
		room    int64
		want    string
	}{
		{nil, nil, 1000, "[]"},
		{[]log.SegmentStat{seg(1, 100, 90), seg(2, 100, 80)}, nil, 1000, "[]"},                   // mostly live data
		{[]log.SegmentStat{seg(1, 100, 10), seg(2, 100, 20)}, nil, 1000, "[1 2]"},                // mostly deleted data
		{[]log.SegmentStat{seg(1, 100, 10), seg(2, 100, 0), seg(3, 90, 20)}, nil, 1000, "[1 3]"}, // an empty segment in between
		{[]log.SegmentStat{seg(1, 100, 10), seg(2, 100, 20)}, nil, 15, "[1]"},                    // little free space
		{[]log.SegmentStat{seg(1, 100, 10), seg(2, 100, 20)}, map[uint64]bool{1: true}, 1000, "[2]"},
		{[]log.SegmentStat{seg(1, 10, 2)}, nil, 1000, "[]"}, // too little to reclaim
		{small, nil, 1000, "[0 1 2 3 4 5 6 7]"},
		{small[:7], nil, 1000, "[]"},
		{missing, nil, 1000, "[]"},
	} {
		if got := fmt.Sprint(ChooseMerge(c.list, c.spoiled, 100, c.room)); got != c.want {
			t.Errorf("case %d: chose segments %s, want %s", i, got, c.want)
		}
	}
}
