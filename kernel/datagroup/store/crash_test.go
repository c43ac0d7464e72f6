package store

import (
	"os"
	"strconv"
	"testing"

	"github.com/trivium-mq/trivium/integration/codebase/mutants"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/storage/kv"
)

// setting reads a number from the environment.
func setting(name string, def int64) int64 {
	if n, err := strconv.ParseInt(os.Getenv(name), 10, 64); err == nil {
		return n
	}
	return def
}

// TestHistories runs seeded histories with power losses on a simulated disk and log.
// TEST_HISTORIES sets their number and TEST_SEED the first seed.
func TestHistories(t *testing.T) {
	t.Parallel()
	keys, err := kv.OpenMemory()
	if err != nil {
		t.Fatal(err)
	}
	defer keys.Close()

	usual := int64(2000)
	if testing.Short() {
		usual = 200
	}
	n, first := setting("TEST_HISTORIES", usual), setting("TEST_SEED", 1)
	var all seen
	for seed := first; seed < first+n; seed++ {
		h := newHistory(seed, keys)
		err := h.run()
		all.add(h.seen)
		if err != nil {
			t.Fatalf("TEST_SEED=%d TEST_HISTORIES=1: %v\n%s", seed, err, h.disk)
		}
		if seed%50 == 0 { // check that the run is deterministic
			again := newHistory(seed, keys)
			again.keyID |= 1 << 31
			if err := again.run(); err != nil || again.trace.Sum64() != h.trace.Sum64() {
				t.Fatalf("seed %d is not deterministic: trace %x, then %x (%v)", seed, h.trace.Sum64(), again.trace.Sum64(), err)
			}
		}
	}

	t.Logf("coverage: %+v", all)
	if n >= 500 && (all.inOpen == 0 || all.inLog == 0 || all.inFlush == 0 || all.full == 0 || all.restored < int(n)/10 ||
		all.checkpoints < uint64(n) || all.delivered < 10*uint64(n) || all.settled < 5*uint64(n) || all.deadLettered < int(n) ||
		all.idempotent < int(n) || all.bound < int(n)/10 || all.orphans < int(n)/50 ||
		all.repeats < int(n) || all.beside < int(n)) {
		t.Errorf("coverage counters are below their minimums: %+v", all)
	}
}

// TestHistoriesCatch checks that the histories detect each mutant within 500 seeds.
func TestHistoriesCatch(t *testing.T) {
	slow.Skip(t)
	mutants.Check(t, mutants.Run{
		Test:    "TestHistories",
		Env:     []string{"TEST_HISTORIES=500", "TEST_SEED=1"},
		Finding: `--- FAIL: TestHistories.*\n.*`,
	}, "no-fsync", "confirm-before-commit", "flush-mid-entry")
}
