package laws

import (
	"maps"
	"slices"
	"testing"

	"github.com/trivium-mq/trivium/integration/codebase/mutants"
	"github.com/trivium-mq/trivium/integration/support/slow"
)

// TestDefaultSeedsCatchMutants checks that a change of the generator has not cost CI's seeds what they used to find.
func TestDefaultSeedsCatchMutants(t *testing.T) {
	slow.Skip(t)
	mutants.SkipIfUnwanted(t)
	names := []string{
		"ack-settles-later-deliveries",
		"batch-delivered-in-reverse",
		"dead-letter-loses-properties",
		"leaving-loses-messages",
		"overflow-empties-queue",
		"replayed-queue-keeps-bindings",
		"shovel-edit-interrupts-feed",
		"snapshot-settles-gap",
		"stale-route",
	}
	binary := mutants.Broker(t, names...)

	for _, name := range names {
		t.Run(name, func(t *testing.T) {
			t.Setenv("SELECTED_MUTANT", name)
			for seed := uint64(1); seed <= defaultSeeds; seed++ {
				p := busyPlan(seed)
				p.nodes = 1
				p.binary = binary
				if found := execute(t, p, *patience).violation; found != nil && found.law != trueStatus {
					t.Logf("seed %d: %v", seed, found)
					return
				}
			}
			t.Errorf("none of the first %d seeds breaks a law", defaultSeeds)
		})
	}
}

// TestFleetsCatchMutants does the same for bugs in the routing of commands, which show only with several data groups.
func TestFleetsCatchMutants(t *testing.T) {
	slow.Skip(t)
	mutants.SkipIfUnwanted(t)
	wanted := map[string]law{"own-id-covers-other-sessions": accounting, "own-id-ignored": noInterference}
	binary := mutants.Broker(t, slices.Sorted(maps.Keys(wanted))...)

	for name, want := range wanted {
		t.Run(name, func(t *testing.T) {
			t.Setenv("SELECTED_MUTANT", name)
			for seed := uint64(1); seed <= defaultSeeds; seed++ {
				f := drawFleet(seed)
				if f.nodes == 1 {
					continue
				}

				f.binary = binary
				if found := f.run(t); found != nil && found.law == want {
					t.Logf("seed %d: %v", seed, found)
					return
				}
			}
			t.Errorf("none of the first %d fleets breaks the law %q", defaultSeeds, want)
		})
	}
}

// TestTrialsCatchMutants does the same for bugs in which the features of a queue harm each other.
func TestTrialsCatchMutants(t *testing.T) {
	slow.Skip(t)
	mutants.SkipIfUnwanted(t)
	wanted := map[string]struct {
		event event
		law   law
	}{
		"move-fills-target":        {moveIn, noInnocentLoss},
		"kept-message-is-passed":   {workerOutage, ordering},
		"rejected-letter-dropped":  {fullTarget, noInnocentLoss},
		"allowance-never-grows":    {workerOutage, recovery},
		"limit-ignores-scheduling": {discarding, truePreview},
	}
	binary := mutants.Broker(t, slices.Sorted(maps.Keys(wanted))...)

	for name, want := range wanted {
		t.Run(name, func(t *testing.T) {
			t.Setenv("SELECTED_MUTANT", name)
			var trials []trial
			for seed := uint64(1); seed <= defaultSeeds; seed++ {
				trials = append(trials, drawTrials(seed)...)
			}
			trials = slices.DeleteFunc(trials, func(t trial) bool { return t.event != want.event })

			found := runTrials(t, trials, 1, binary)

			i := slices.IndexFunc(found, func(v *violation) bool { return v.law == want.law })
			if i < 0 {
				t.Fatalf("no trial of the first %d seeds breaks the law %q; got %v", defaultSeeds, want.law, found)
			}
			t.Logf("%d of %d trials fail, such as: %v", len(found), len(trials), found[i])
		})
	}
}
