package store

import (
	"testing"

	"github.com/trivium-mq/trivium/integration/mutants"
	"github.com/trivium-mq/trivium/integration/slow"
	"github.com/trivium-mq/trivium/storage/kv"
)

// TestClusterHistories runs seeded histories of three or five replicas on simulated
// networks, disks and clocks. TRIVIUM_HISTORIES sets their number and TRIVIUM_SEED the
// first seed.
func TestClusterHistories(t *testing.T) {
	keys, err := kv.OpenMemory()
	if err != nil {
		t.Fatal(err)
	}
	defer keys.Close()
	usual := int64(2000)
	if testing.Short() {
		usual = 100
	}
	n, first := setting("TRIVIUM_HISTORIES", usual), setting("TRIVIUM_SEED", 1)
	var all wseen
	for seed := first; seed < first+n; seed++ {
		w, err := runWorld(seed, keys, 0)
		if err != nil {
			t.Fatal(err)
		}
		all.add(&w.seen)
		if seed%50 == 0 { // check that the run is deterministic
			again, err := runWorld(seed, keys, 1)
			if err != nil || again.trace.Sum64() != w.trace.Sum64() {
				t.Fatalf("seed %d is not deterministic: trace %x, then %x (%v)", seed, w.trace.Sum64(), again.trace.Sum64(), err)
			}
		}
	}
	t.Logf("coverage: %+v", all)
	if n >= 500 && !all.enough(int(n)) {
		t.Errorf("coverage counters are below their minimums: %+v", all)
	}
}

// enough reports whether n histories reached the minimum coverage.
func (s *wseen) enough(n int) bool {
	return s.crashes > 3*n && s.powers > n/10 && s.blackouts > n/3 && s.sleeps > n/2 && s.restored > n && s.installs > n/100 &&
		s.elections > 2*n && s.truncations > n/10 && s.transfers > n/10 && s.unknown > n/200 && s.confirmed > 10*n && s.accepted > 20*n &&
		s.late > n/10 && s.pairs > n/2 && s.again > n && s.deadLettered > n && s.bound > n/100 && s.stored > n/2 && s.merges > n/10 && s.turns > n/2 && s.moves > n/2 &&
		s.reclaimed > n/10
}

func (s *wseen) add(o *wseen) {
	for _, p := range []struct{ to, from *int }{
		{&s.crashes, &o.crashes}, {&s.powers, &o.powers}, {&s.blackouts, &o.blackouts}, {&s.sleeps, &o.sleeps},
		{&s.restored, &o.restored}, {&s.installs, &o.installs}, {&s.elections, &o.elections}, {&s.truncations, &o.truncations},
		{&s.transfers, &o.transfers}, {&s.unknown, &o.unknown}, {&s.refused, &o.refused}, {&s.confirmed, &o.confirmed},
		{&s.delivered, &o.delivered}, {&s.accepted, &o.accepted}, {&s.late, &o.late}, {&s.again, &o.again}, {&s.deadLettered, &o.deadLettered},
		{&s.bound, &o.bound}, {&s.stored, &o.stored}, {&s.rebased, &o.rebased}, {&s.pulled, &o.pulled}, {&s.merges, &o.merges},
		{&s.checkpoints, &o.checkpoints}, {&s.pairs, &o.pairs}, {&s.turns, &o.turns}, {&s.moves, &o.moves}, {&s.reclaimed, &o.reclaimed},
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
		Env:     []string{"TRIVIUM_HISTORIES=1000", "TRIVIUM_SEED=1"},
		Finding: `--- FAIL: TestClusterHistories.*\n.*`,
	}, "stale-settlements", "wall-clock", "lost-dead-letters", "confirm-unknown", "no-lease", "stale-trims", "local-catalog", "no-fsync",
		"claims-not-withheld", "claims-end-at-first", "late-claims", "sender-forgets-appends")
}
