// Package laws tests the whole broker against four laws, on random installations.
//
//  1. Accounting. An acknowledged message is delivered, is still stored, or is counted as discarded for a
//     reason that the installation explains.
//  2. No interference. A viewer, a reader, an unused rule or another tenant changes nothing for the others.
//  3. A true status. The status names what refuses publishes or is stuck, and has no error afterwards.
//  4. Access. No binding, dead letter, log, route or shovel moves a message that was published after a denial
//     that stops it.
//
// A seed draws a plan, which is a list of steps. The plan runs three times, each on a new broker: plain,
// with one addition, and under load. The first law holds for each run. The second compares the first two,
// and the others are checked in the last. The test sees only what clients, the API and the metrics show.
//
// To add a feature, add an entry to features in features_test.go. The exceptions to the laws and the
// known faults are in exceptions_test.go.
package laws

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/harness"
	"github.com/trivium-mq/trivium/integration/slow"
)

// defaultSeeds is the number of seeds that CI runs.
const defaultSeeds = 8

var (
	seedCount   = flag.Uint64("seeds", defaultSeeds, "number of seeds, from TEST_SEED or 1")
	minutes     = flag.Int("minutes", 0, "run seeds for this long instead, from TEST_SEED or a random one")
	nodeCount   = flag.Int("nodes", 0, "number of nodes; 0 gives every fourth seed three, and the others one")
	onlyAdd     = flag.String("addition", "", "the addition of every seed: viewer, reader, rule or tenant")
	knownToo    = flag.Bool("known", false, "also look for the known faults")
	shrinkLimit = flag.Duration("shrink", 3*time.Minute, "time to spend on shrinking a failure")
	patience    = flag.Duration("patience", time.Minute, "time for which a law may be false before it is broken")
	verbose     = flag.Bool("steps", false, "log each step with its outcome")
)

// shrinkPatience replaces patience while a failure is shrunk. The result is checked again with patience.
const shrinkPatience = 2 * time.Second

// A law is one of the four laws.
type law string

const (
	accounting     law = "accounting"
	noInterference law = "no interference"
	trueStatus     law = "a true status"
	access         law = "access"
)

// A violation is a broken law. Shrinking keeps its law and its kind.
type violation struct {
	law    law
	kind   string
	detail string
	part   part // of the run that showed it
}

func (v *violation) Error() string {
	return fmt.Sprintf("the law %q is broken: %s: %s", v.law, v.kind, v.detail)
}

func TestLaws(t *testing.T) {
	slow.Skip(t)
	first, err := strconv.ParseUint(os.Getenv("TEST_SEED"), 10, 64)
	if err != nil {
		first = 1
		if *minutes > 0 {
			first = rand.Uint64N(1e9)
		}
	}

	deadline := time.Now().Add(time.Duration(*minutes) * time.Minute)
	more := func(done uint64) bool {
		if *minutes > 0 {
			return time.Now().Before(deadline)
		}
		return done < *seedCount
	}

	var done uint64
	steps := tally{}
	for ; more(done); done++ {
		seed := first + done
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) { testSeed(t, seed, steps) })
	}
	t.Logf("ran %d seeds, from %d", done, first)

	if done >= defaultSeeds {
		steps.check(t)
	}
}

func testSeed(t *testing.T, seed uint64, steps tally) {
	p := generate(seed)
	found := check(t, p, steps)
	if found == nil {
		return
	}

	p, found = shrink(t, p, found)
	t.Errorf("%v\nTEST_SEED=%d repeats the seed. These commands reproduce the failure:\n\n%s", found, seed, p.script(found.part))
}

// check returns the first violation in the runs of a plan, or nil.
func check(t *testing.T, p plan, steps tally) *violation {
	without := execute(t, p, plain, *patience)
	if without.violation != nil {
		return without.violation
	}

	with := execute(t, p, added, *patience)
	if with.violation != nil {
		return with.violation
	}
	steps.add(with)

	if found := interference(t, p, without, with); found != nil {
		return found
	}

	underLoad := execute(t, p, loaded, *patience)
	steps.add(underLoad)
	return underLoad.violation
}

func TestSeedFixesThePlan(t *testing.T) {
	for seed := range uint64(50) {
		if got, want := generate(seed).script(loaded), generate(seed).script(loaded); got != want {
			t.Fatalf("seed %d: got the plan\n%s\nwant the same as before:\n%s", seed, got, want)
		}
	}
}

func TestEveryFeatureIsDrawn(t *testing.T) {
	drawn := map[string]bool{}
	for seed := range uint64(200) {
		for _, s := range draw(seed, nil).steps {
			drawn[s.feature] = true
		}
	}

	for _, f := range features {
		if !drawn[f.name] {
			t.Errorf("no plan of 200 has the feature %q", f.name)
		}
	}
}

func TestDefaultSeedsHaveEveryAddition(t *testing.T) {
	if *onlyAdd != "" {
		t.Skip("-addition selects one")
	}

	drawn := map[addition]bool{}
	for seed := range uint64(defaultSeeds) {
		drawn[generate(seed+1).addition] = true
	}
	for _, want := range []addition{viewer, reader, unusedRule, secondTenant} {
		if !drawn[want] {
			t.Errorf("none of the first %d seeds adds a %s", defaultSeeds, want)
		}
	}
}

// execute runs the plain steps of a plan and those of one more part, on a new broker.
func execute(t *testing.T, p plan, with part, patience time.Duration) (r *run) {
	ok := t.Run(strings.ReplaceAll(string(with), " ", "-"), func(t *testing.T) {
		cluster := harness.StartCluster(t, harness.ClusterConfig{Nodes: p.nodes, Guest: true})
		harness.Must(t, cluster.WaitHealthy(3*harness.Timeout))
		r = newRun(t, cluster, with, patience)
		defer r.close()
		r.violation = r.perform(p)
	})
	if !ok {
		t.Fatalf("the run failed before a law was checked; its steps are:\n\n%s", p.script(with))
	}
	if r == nil {
		t.Skip("-run excludes a run of this seed")
	}
	return r
}
