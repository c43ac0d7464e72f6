package raftgroup

import (
	"io"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/trivium-mq/trivium/storage/vfs/vfstest"
)

// Whichever read of a start fails, the node either reports the error or applies its whole log.
func TestReadErrorDuringReplayIsNoPanic(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const count = 5
		disk, options := vfstest.NewMem(), nodeOptions{timing: fastTiming, fileSize: smallFile}
		n := startNode(t, "a", disk, options)
		n.waitLeader(t)
		n.propose(t, "x", count, 10)
		n.close(t)

		refused, delayed := 0, 0
		for reads, failed := 0, true; failed; reads++ {
			failed = false
			rule := vfstest.Rule{Op: vfstest.OpRead, Name: "*.wal", After: reads, Times: 3, Err: io.ErrNoProgress}
			rule.Before = func(vfstest.Op, string) { failed = true }
			n, err := openNode(t, "a", vfstest.NewFault(disk.RestartClone(), rule), options)
			if err != nil && strings.Contains(err.Error(), io.ErrNoProgress.Error()) { // the library does not wrap all errors
				refused++
				continue
			}
			if err != nil {
				t.Fatalf("start with a failure after %d reads = %v, want that failure or none", reads, err)
			}

			n.machine.waitFor(t, "the replay", func() bool { return n.machine.count == count })
			n.close(t)
			if failed {
				delayed++
			}
		}

		if refused == 0 || delayed == 0 {
			t.Errorf("%d starts were refused and %d delayed, want both", refused, delayed)
		}
	})
}
