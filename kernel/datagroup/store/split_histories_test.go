package store_test

import (
	"testing"

	"github.com/trivium-mq/trivium/integration/codebase/mutants"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/kernel/datagroup/store"
	"github.com/trivium-mq/trivium/kernel/node/datadir"
)

// TestSplitHistories is TestClusterHistories with up to three splits in each history.
func TestSplitHistories(t *testing.T) {
	t.Parallel()
	store.RunSplitHistories(t, store.DataDir{
		CreateGroup: datadir.CreateGroup,
		FinishDrop:  datadir.FinishDrop,
		GroupDir:    datadir.GroupDir,
	})
}

// TestSplitHistoriesCatch checks that the histories detect each mutant within 500 seeds.
func TestSplitHistoriesCatch(t *testing.T) {
	slow.Skip(t)
	mutants.Check(t, mutants.Run{
		Test:    "TestSplitHistories",
		Env:     []string{"TEST_HISTORIES=500", "TEST_SEED=1"},
		Finding: `--- FAIL: TestSplitHistories.*\n.*TEST_SEED.*`,
	}, "split-no-fence", "split-early-drop", "split-early-key-drop",
		"split-resets-term", "split-replaces-replica", "split-keeps-partial-replica",
		"split-keeps-senders", "split-omits-segments", "split-ignores-withdrawal",
		"split-withdrawn-late", "split-while-incomplete")
}

// TestStorageFaultHistories is TestClusterHistories with damaged files and I/O errors, and with a split in some histories.
func TestStorageFaultHistories(t *testing.T) {
	t.Parallel()
	store.RunStorageHistories(t, store.DataDir{
		CreateGroup: datadir.CreateGroup,
		FinishDrop:  datadir.FinishDrop,
		GroupDir:    datadir.GroupDir,
	})
}

// TestStorageFaultHistoriesCatch checks that the histories detect each mutant within 1000 seeds.
func TestStorageFaultHistoriesCatch(t *testing.T) {
	slow.Skip(t)
	mutants.Check(t, mutants.Run{
		Test:    "TestStorageFaultHistories",
		Env:     []string{"TEST_HISTORIES=1000", "TEST_SEED=1"},
		Finding: `--- FAIL: TestStorageFaultHistories.*\n.*TEST_SEED.*`,
	}, "unreadable-skipped", "loss-without-operator", "merge-given-up-alone",
		"merge-never-cancelled", "short-log-opens", "tail-not-rewritten",
		"rewrite-unchecked", "rewrite-during-change", "seek-forgets-gaps")
}
