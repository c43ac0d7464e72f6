package store

import (
	"testing"

	"github.com/trivium-mq/trivium/integration/codebase/mutants"
	"github.com/trivium-mq/trivium/integration/support/slow"
)

// TestClusterHistories runs seeded histories of three or five replicas on simulated
// networks, disks and clocks. TEST_HISTORIES sets their number and TEST_SEED the
// first seed.
func TestClusterHistories(t *testing.T) {
	t.Parallel()
	usual := int64(2000)
	if testing.Short() {
		usual = 100
	}
	n, all := runHistories(t, usual, func(*world) {})
	if n >= 500 && !all.enough(n) {
		t.Errorf("coverage counters are below their minimums: %+v", all)
	}
}

func TestHistoriesWithOverlappingEntries(t *testing.T) {
	t.Parallel()
	usual := int64(500)
	if testing.Short() {
		usual = 25
	}
	runHistories(t, usual, func(w *world) { w.distant = true })
}

// runHistories runs the histories that the environment selects, or else the usual number. prepare is
// called with each new world.
func runHistories(t *testing.T, usual int64, prepare func(*world)) (count int, all worldCoverage) {
	keys := openWorldKeys(t)
	run := func(seed int64) *world {
		w := newWorld(seed, keys)
		prepare(w)
		if err := w.run(); err != nil {
			t.Fatalf("TEST_SEED=%d TEST_HISTORIES=1: %v", seed, err)
		}
		return w
	}

	n, first := setting("TEST_HISTORIES", usual), setting("TEST_SEED", 1)
	for seed := first; seed < first+n; seed++ {
		w := run(seed)
		all.add(&w.seen)
		if seed%50 != 0 {
			continue
		}
		if again := run(seed); again.trace.Sum64() != w.trace.Sum64() {
			t.Fatalf("seed %d is not deterministic: trace %x, then %x", seed, w.trace.Sum64(), again.trace.Sum64())
		}
	}

	t.Logf("coverage: %+v", all)
	if n >= 20 && all.joined == 0 {
		t.Errorf("got no joined batch in %d histories, want some", n)
	}
	return int(n), all
}

// enough reports whether n histories reached the minimum coverage.
func (s *worldCoverage) enough(n int) bool {
	return s.crashes > 3*n && s.powers > n/10 && s.blackouts > n/3 && s.sleeps > n/2 && s.restored > n && s.installs > n/100 &&
		s.elections > 2*n && s.truncations > n/10 && s.transfers > n/10 &&
		s.unknown > n/200 && s.confirmed > 10*n && s.accepted > 20*n &&
		s.late > n/10 && s.pairs > n/2 && s.again > n && s.deadLettered > n && s.bound > n/100 &&
		s.stored > n/2 && s.merges > n/10 && s.turns > n/2 && s.moves > n/2 &&
		s.reclaimed > n/10
}

func (s *worldCoverage) add(o *worldCoverage) {
	for _, p := range []struct{ to, from *int }{
		{&s.crashes, &o.crashes}, {&s.powers, &o.powers}, {&s.blackouts, &o.blackouts}, {&s.sleeps, &o.sleeps},
		{&s.restored, &o.restored}, {&s.installs, &o.installs}, {&s.elections, &o.elections}, {&s.truncations, &o.truncations},
		{&s.transfers, &o.transfers}, {&s.unknown, &o.unknown}, {&s.refused, &o.refused}, {&s.confirmed, &o.confirmed},
		{&s.delivered, &o.delivered}, {&s.accepted, &o.accepted}, {&s.late, &o.late},
		{&s.again, &o.again}, {&s.deadLettered, &o.deadLettered},
		{&s.bound, &o.bound}, {&s.stored, &o.stored}, {&s.rebased, &o.rebased}, {&s.pulled, &o.pulled}, {&s.merges, &o.merges},
		{&s.checkpoints, &o.checkpoints}, {&s.pairs, &o.pairs}, {&s.joined, &o.joined},
		{&s.turns, &o.turns}, {&s.moves, &o.moves}, {&s.reclaimed, &o.reclaimed},
		{&s.splits, &o.splits}, {&s.missed, &o.missed}, {&s.interrupted, &o.interrupted},
		{&s.repeated, &o.repeated}, {&s.fenced, &o.fenced},
		{&s.halves, &o.halves}, {&s.divided, &o.divided}, {&s.withdrawn, &o.withdrawn},
	} {
		*p.to += *p.from
	}
}

// TestClusterHistoriesCatch checks that the histories detect each mutant within 1000
// seeds.
func TestClusterHistoriesCatch(t *testing.T) {
	slow.Skip(t)
	mutants.Check(t, mutants.Run{
		Test:    "TestClusterHistories",
		Env:     []string{"TEST_HISTORIES=1000", "TEST_SEED=1"},
		Finding: `--- FAIL: TestClusterHistories.*\n.*`,
	}, "stale-settlements", "wall-clock", "lost-dead-letters", "confirm-unknown",
		"no-lease", "stale-trims", "local-catalog", "no-fsync",
		"claims-not-withheld", "claims-end-at-first", "late-claims", "sender-forgets-appends")
}
