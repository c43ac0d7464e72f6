// Package laws tests the whole broker against ten laws, on random installations.
//
//  1. Accounting. An acknowledged message reaches each of its destinations and no other, unchanged, and is not delivered
//     again once it is settled. A destination may lack it only if its own limits, or what a client did to that message,
//     explain the loss, and if the discard is counted. It keeps its properties, and its publisher's order.
//  2. Progress. Once the faults have ended, whatever has a willing consumer or target arrives, with no operator. A publish
//     is refused only for a reason, and what belongs to a connection ends with it.
//  3. Access. No binding, dead letter, log, route or shovel moves a message that was published after a denial
//     that stops it. Neither does an open connection.
//  4. A true status. The status names what refuses publishes or is stuck, and has no error afterwards.
//  5. No interference. A viewer, a reader, an unused rule or another tenant changes nothing for the others.
//  6. Conformance. Every packet decodes in its client's version of the protocol, and respects that client's limits.
//  7. No innocent loss. A length limit costs a message only if the queue's own publishers have filled it. A dead letter waits
//     for a full target. A move, replay, import or preview loses nothing while live traffic stays below half of the limit.
//  8. Order. With order by key, or with a single active consumer whose prefetch is 1, acknowledgements follow the publishes
//     through failures and failovers. Priorities and a retry delay that was set are exceptions for the latter.
//  9. Recovery. Once a worker is healthy and the delays have ended, it gets its whole prefetch again, with no operator.
//  10. A true preview. In a quiet queue, an operation discards what its preview has counted, and no more than its limit.
//
// The test sees only what clients, the API and the metrics show. It has four parts:
//
//   - A generator draws a plan from a seed. A plan is a list of steps, each drawn by one of the features in features_test.go.
//   - A run takes the steps on a new broker. Its consumers are applications that go on working in the background. They hold,
//     requeue and reject messages, leave with them, and connect again after a restart.
//   - The installation records what the steps have created and when, and the journal what the clients have seen. Time is
//     counted in steps.
//   - The ledger combines the two. It does not predict the broker, because timing decides most outcomes. For each message
//     it finds where that message must have arrived, where it may have, and how it may have left.
//
// Each seed has a busy plan for the first four laws. Some also have a calm plan, which runs twice for the fifth law.
// Before them it runs a fleet, whose clients fill their windows and buffers; see fleet_test.go. In all of these, the seed
// draws the limits of the nodes, each client draws a profile, and the sixth law is checked. Meanwhile its trials check
// the last four laws on a broker of their own; see trial_test.go.
//
// To add a feature, add an entry to features. If it gives a message a new way to leave a destination, add that to the exits
// in ledger_test.go. The exceptions to the laws and the known faults are in exceptions_test.go. A new setting of queues
// also belongs in trialSettings.
package laws

import (
	"cmp"
	"errors"
	"flag"
	"fmt"
	"iter"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/support/slow"
)

// defaultSeeds is the number of seeds that CI runs.
const defaultSeeds = 16

var (
	seedCount   = flag.Uint64("seeds", defaultSeeds, "number of seeds, from TEST_SEED or 1")
	minutes     = flag.Int("minutes", 0, "start seeds for this long instead, from TEST_SEED or a random one")
	corrected   = flag.Bool("corrected", false, "first run the seeds that have once failed")
	atOnce      = flag.Int("at-once", 6, "number of seeds that run at the same time")
	keepGoing   = flag.Bool("keep-going", false, "start further seeds after a failure")
	nodeCount   = flag.Int("nodes", 0, "number of nodes; 0 gives every fourth seed three, and the others one")
	onlyAdd     = flag.String("addition", "", "give every seed a calm plan with this addition: viewer, reader, rule or tenant")
	onlyFleets  = flag.Bool("fleets", false, "run only the fleet of each seed")
	onlyTrials  = flag.Bool("trials", false, "run only the trials of each seed")
	knownToo    = flag.Bool("known", false, "also look for the known faults")
	shrinkLimit = flag.Duration("shrink", 3*time.Minute, "time to spend on shrinking the first failure")
	patience    = flag.Duration("patience", time.Minute, "time for which a law may be false before it is broken")
	verbose     = flag.Bool("steps", false, "log each step with its outcome")
)

// shrinkPatience replaces patience while a failure is shrunk. The result is checked again with patience.
const shrinkPatience = 3 * time.Second

// A law is one of the laws of the package comment.
type law string

const (
	accounting     law = "accounting"
	progress       law = "progress"
	access         law = "access"
	trueStatus     law = "a true status"
	noInterference law = "no interference"
	conformance    law = "conformance"
	noInnocentLoss law = "no innocent loss"
	ordering       law = "order"
	recovery       law = "recovery"
	truePreview    law = "a true preview"
)

// A violation is a broken law. Shrinking keeps its law and its kind.
type violation struct {
	law    law
	kind   string
	detail string
}

func broken(l law, kind, format string, args ...any) *violation {
	return &violation{l, kind, fmt.Sprintf(format, args...)}
}

func (v *violation) Error() string {
	return fmt.Sprintf("the law %q is broken: %s: %s", v.law, v.kind, v.detail)
}

// calmInterval is the distance between the seeds that have a calm plan.
const calmInterval = 3

func hasCalmPlan(seed uint64) bool { return seed%calmInterval == 0 || *onlyAdd != "" }

// A campaign is the state that the seeds of a test share.
type campaign struct {
	steps     tally
	hasFailed atomic.Bool
}

func TestLaws(t *testing.T) {
	slow.Skip(t)

	// A seed mostly waits for timers and for the disk, so more seeds run at once than the machine has cores.
	c := &campaign{steps: tally{kinds: map[string]*stepResults{}}}
	slots := make(chan struct{}, *atOnce)
	var seeds sync.WaitGroup
	var started uint64
	first := firstSeed()
	for seed := range seedsToRun(first) {
		slots <- struct{}{}
		if t.Failed() && !*keepGoing {
			break
		}

		started++
		seeds.Go(func() {
			defer func() { <-slots }()
			t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) { c.testSeed(t, seed) })
		})
	}

	seeds.Wait()
	t.Logf("ran %d seeds; the consecutive ones began at %d", started, first)

	if started >= defaultSeeds {
		c.steps.check(t)
	}
}

// firstSeed returns TEST_SEED. Without that variable, a run for some minutes draws a new seed, and any other run begins at 1.
func firstSeed() uint64 {
	if seed, err := strconv.ParseUint(os.Getenv("TEST_SEED"), 10, 64); err == nil {
		return seed
	}
	if *minutes > 0 {
		return rand.Uint64N(1e9)
	}
	return 1
}

// seedsToRun yields the corrected seeds if the flags ask for them, and then consecutive seeds until the count or the time
// is reached.
func seedsToRun(first uint64) iter.Seq[uint64] {
	deadline := time.Now().Add(time.Duration(*minutes) * time.Minute)
	isWanted := func(seed uint64) bool {
		if *minutes > 0 {
			return time.Now().Before(deadline)
		}
		return seed < first+*seedCount
	}

	return func(yield func(uint64) bool) {
		if *corrected {
			for _, seed := range correctedSeeds {
				if !yield(seed) {
					return
				}
			}
		}

		for seed := first; isWanted(seed); seed++ {
			if !yield(seed) {
				return
			}
		}
	}
}

func (c *campaign) testSeed(t *testing.T, seed uint64) {
	// Trials mostly wait for delays, so they run beside the rest.
	var trials sync.WaitGroup
	defer trials.Wait()
	if !*onlyFleets {
		trials.Go(func() { testTrials(t, seed) })
	}

	if *onlyTrials || !testFleet(t, seed) || *onlyFleets {
		return
	}

	p := busyPlan(seed)
	r := execute(t, p, *patience)
	c.steps.add(r)
	found := r.violation

	if found == nil && hasCalmPlan(seed) {
		p = calmPlan(seed)
		found = c.compare(t, p)
	}
	if found == nil {
		return
	}

	t.Errorf("seed %d: %v", seed, found)
	if !c.hasFailed.Swap(true) {
		p, found = shrink(t, p, found)
	}
	t.Logf("TEST_SEED=%d repeats the seed. These steps show that %v\n\n%s", seed, found, p.script())
}

// compare runs a calm plan with and without its addition, and returns the first violation or nil.
func (c *campaign) compare(t *testing.T, p plan) *violation {
	without := execute(t, p.withoutAddition(), *patience)
	if without.violation != nil {
		return without.violation
	}

	with := execute(t, p, *patience)
	if with.violation != nil {
		return with.violation
	}
	c.steps.add(with)
	return interference(t, p, without, with)
}

// execute runs a plan on a new broker.
func execute(t *testing.T, p plan, patience time.Duration) (r *run) {
	name := "calm"
	if p.isBusy {
		name = "busy"
	}

	ok := t.Run(name, func(t *testing.T) {
		r = newRun(t, p, patience)
		defer r.close()

		err := r.perform()
		r.violation, _ = errors.AsType[*violation](err)
		r.violation = cmp.Or(r.network.violation.Load(), r.violation) // a wrong packet may have caused the other
		if r.violation != nil && r.violation.law == progress {
			r.logStall()
		}
		if errors.Is(err, errInconclusive) {
			r.raceFrom = min(r.raceFrom, r.now)
			t.Logf("the run ends at step %d without a verdict: %v", r.now, err)
		}
	})

	if !ok {
		t.Fatalf("the run failed before a law was checked; its steps are:\n\n%s", p.script())
	}

	if r == nil {
		t.Skip("-run excludes a run of this seed")
	}
	return r
}

func TestSeedFixesThePlan(t *testing.T) {
	for seed := range uint64(20) {
		for _, draw := range []func(uint64) plan{busyPlan, calmPlan} {
			if got, want := draw(seed).script(), draw(seed).script(); got != want {
				t.Fatalf("seed %d: got the plan\n%s\nwant the same as before:\n%s", seed, got, want)
			}
		}
	}
}

func TestDefaultSeedsHaveEveryFeature(t *testing.T) {
	if *onlyAdd != "" {
		t.Skip("-addition selects one")
	}

	drawn := map[string]bool{}
	for seed := uint64(1); seed <= defaultSeeds; seed++ {
		steps := busyPlan(seed).steps
		if hasCalmPlan(seed) {
			steps = append(steps, calmPlan(seed).steps...)
			drawn[string(calmPlan(seed).addition)] = true
		}
		for _, s := range steps {
			drawn[s.feature] = true
		}
	}

	for _, f := range slices.Concat(features, batches, reconfigurations, []feature{restartFromSnapshot, stuckMessage}) {
		if !drawn[f.name] {
			t.Errorf("none of the first %d seeds has the feature %q", defaultSeeds, f.name)
		}
	}

	for _, f := range additions {
		if !drawn[string(f.only)] {
			t.Errorf("none of the first %d seeds adds a %s", defaultSeeds, f.only)
		}
	}
}
