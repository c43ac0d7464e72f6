package laws

import (
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/kernel/rules/queuesettings"
)

// The ledger must excuse every loss that timing could explain, and the steps of a plan overlap too much to say what a queue
// holds. A trial is the opposite. It takes one queue with a random set of settings through one event, and its client knows
// the state of every job. The laws are therefore exact: see trial_events_test.go.

// An event is what happens to the queue of a trial.
type event string

const (
	workerOutage event = "an outage"
	fullTarget   event = "a full target"
	moveIn       event = "a move in"
	discarding   event = "a purge or deletion"
	rewinding    event = "a rewind"
	failover     event = "a failover"
)

var trialEvents = []event{workerOutage, fullTarget, moveIn, discarding, rewinding, failover}

const (
	trialsPerEvent = 2  // in each seed
	trialLimit     = 40 // the length limit of a queue that has one, in jobs
	jobBytes       = 16
	trialKeys      = 8 // also the larger prefetch
	setLimit       = 3 // a delivery limit that is not the default
	hourMillis     = 3_600_000
)

// A trialSetting is a setting that trials draw. None of its values makes a job leave by itself.
type trialSetting struct {
	name      string
	queueType string // the only one that accepts it, or ""
	values    []any
}

var trialSettings = []trialSetting{
	{"expires", "", []any{hourMillis}},
	{"message-ttl", "", []any{hourMillis}},
	{"dead-letter-exchange", "", []any{""}}, // completeSettings names it
	{"dead-letter-routing-key", "", []any{"dead"}},
	{"dead-letter-strategy", "quorum", []any{"at-least-once", "at-least-once", "at-most-once"}},
	{"max-length", "", []any{trialLimit}},
	{"max-length-bytes", "", []any{trialLimit * jobBytes}},
	{"max-priority", "classic", []any{5}},
	{"overflow", "", []any{"drop-head", "reject-publish", "reject-publish", "reject-publish-dlx"}},
	{"single-active-consumer", "", []any{true}},
	{"delivery-limit", "quorum", []any{setLimit}},
	{"consumer-timeout", "", []any{hourMillis}},
	{"deduplication-window", "", []any{hourMillis}},
	{"retention", "", []any{hourMillis}},
	{"retention-bytes", "", []any{1 << 20}},
	{"data-group", "", []any{1}},
	{"delayed-retry-type", "", []any{"all", "failed", "returned"}},
	{"delayed-retry-min", "", []any{2}},
	{"delayed-retry-max", "", []any{10}},
	{"delayed-retry-multiplier", "", []any{2}},
	{"order-by", "", []any{"key", "header:customer"}},
}

// untriedSettings are not for the queue of a trial, or have no effect.
var untriedSettings = []string{
	"max-age",      // of streams
	"start-offset", // of further share groups

	"max-in-memory-length", "max-in-memory-bytes", "queue-mode", "queue-version", "quorum-initial-group-size",
	"stream-max-segment-size-bytes", "stream-filter-size-bytes", "initial-cluster-size", "queue-leader-locator",
	"queue-master-locator", "target-group-size", "consumer-disconnected-timeout", "member-placement-tag", "ha-mode", "ha-params",
	"ha-sync-mode", "ha-sync-batch-size", "ha-promote-on-shutdown", "ha-promote-on-failure",
}

// decisiveSettings are those without which an event shows little. A trial has one entry of its event, which may be none.
var decisiveSettings = map[event][]string{
	workerOutage: {"single-active-consumer", "order-by", ""},
	fullTarget:   {"dead-letter-exchange"},
	moveIn:       {"max-length", "max-length-bytes"},
	discarding:   {"delayed-retry-type", "dead-letter-exchange"},
	rewinding:    {"max-length", ""},
	failover:     {"single-active-consumer", "order-by", ""},
}

// A trial is what a seed has drawn for one queue.
type trial struct {
	queue     string
	event     event
	queueType string
	settings  settings

	hasPriorities bool // its jobs have different priorities
	prefetch      int
	node          int    // of its client
	choices       uint64 // seeds what the event draws
}

func (t trial) String() string {
	return fmt.Sprintf("%s of the %s queue %s with %v, priorities: %t, prefetch: %d",
		t.event, t.queueType, t.queue, t.settings, t.hasPriorities, t.prefetch)
}

func drawTrials(seed uint64) (trials []trial) {
	random := rand.New(rand.NewPCG(seed, trialStream))
	for _, e := range trialEvents {
		for range trialsPerEvent {
			trials = append(trials, drawTrial(random, fmt.Sprintf("trial%d-%d", seed, len(trials)), e))
		}
	}
	return trials
}

func drawTrial(random *rand.Rand, queue string, e event) trial {
	t := trial{
		queue:     queue,
		event:     e,
		queueType: oneOf(random, "classic", "classic", "quorum"),
		settings:  settings{},
		prefetch:  oneOf(random, 1, trialKeys, trialKeys),
		node:      random.IntN(3),
		choices:   random.Uint64(),
	}

	// Many settings make many pairs, but one of them often hides a fault of the others. A trial with few has the defaults of a
	// quorum queue, under which the most messages wait.
	chance := 0.5
	isSparse := random.IntN(2) == 0
	if isSparse {
		chance, t.queueType = 0.05, "quorum"
	}

	decisive := oneOf(random, decisiveSettings[e]...)
	for _, s := range trialSettings {
		if s.fits(t.queueType) && (s.name == decisive || random.Float64() < chance) {
			t.settings[s.name] = oneOf(random, s.values...)
		}
	}

	t.completeSettings()
	t.hasPriorities = t.has("max-priority") || (t.queueType == "quorum" && random.Float64() < chance)
	if t.has("single-active-consumer") && (isSparse || random.IntN(2) == 0) {
		t.prefetch = 1
	}
	return t
}

func (s trialSetting) fits(queueType string) bool {
	return s.queueType == "" || s.queueType == queueType
}

// completeSettings adds the settings that the drawn ones need.
func (t trial) completeSettings() {
	s := t.settings
	if t.has("dead-letter-exchange") || t.has("dead-letter-routing-key") || s.keepsDeadLetters() {
		s["dead-letter-exchange"] = t.deadLetters()
	}
	if s.keepsDeadLetters() {
		s["overflow"] = "reject-publish"
	}

	switch {
	case !t.has("delayed-retry-type"):
	case t.delaysLast():
		s["delayed-retry-min"] = hourMillis
		if t.has("delayed-retry-max") {
			s["delayed-retry-max"] = hourMillis
		}
	default: // the defaults would make an outage last for hours
		s["delayed-retry-min"] = 2
		s["delayed-retry-max"] = 10
	}
}

func (t trial) has(setting string) bool { return t.settings[setting] != nil }

// delaysLast reports whether a job that fails stays delayed until an operator ends the delay.
func (t trial) delaysLast() bool {
	return t.has("delayed-retry-type") && (t.event == moveIn || t.event == discarding)
}

// deadLetters names both the dead-letter exchange and the queue that is bound to it.
func (t trial) deadLetters() string { return t.queue + ".dead" }

// source names the queue from which jobs are moved in.
func (t trial) source() string { return t.queue + ".old" }

// runTrials runs trials at once on a new broker, and returns their violations. An empty binary selects the default.
func runTrials(t *testing.T, trials []trial, nodes int, binary string) (found []*violation) {
	cluster := newNetwork(t, 0, nil).startCluster(t, nodes, binary, nil)

	// The failover comes once each trial has ended or waits for it.
	var prepared, ended sync.WaitGroup
	hasFailedOver := make(chan struct{})
	runs := make([]*trialRun, len(trials))
	for i, drawn := range trials {
		prepared.Add(1)
		isPrepared := sync.OnceFunc(prepared.Done)
		runs[i] = newTrialRun(t, drawn, cluster, func() {
			isPrepared()
			<-hasFailedOver
		})
		ended.Go(func() {
			defer isPrepared()
			runs[i].perform()
		})
	}

	prepared.Wait()
	var err error
	if i := slices.IndexFunc(trials, func(t trial) bool { return t.event == failover }); i >= 0 {
		err = crashLeader(cluster, trials[i].queue)
	}
	close(hasFailedOver)
	ended.Wait()
	harness.Must(t, err)

	for _, r := range runs {
		if errors.Is(r.err, errInconclusive) {
			t.Logf("%v ends without a verdict: %v", r.trial, r.err)
		} else if v, ok := errors.AsType[*violation](r.err); ok {
			found = append(found, broken(v.law, v.kind, "%s\n\tin %v", v.detail, r.trial))
		}
	}
	return found
}

// crashLeader kills the node that leads a queue, and starts it again.
func crashLeader(cluster *harness.Cluster, queue string) error {
	leader := cluster.Nodes[0]
	if len(cluster.Nodes) > 1 {
		group, err := leader.QueueGroup(queue)
		if err != nil {
			return err
		}
		if leader, err = cluster.GroupLeader(group, harness.Timeout); err != nil {
			return err
		}
	}

	leader.Kill()
	if err := leader.Run(); err != nil {
		return err
	}
	return cluster.WaitHealthy(3 * harness.Timeout)
}

// testTrials runs the trials of a seed.
func testTrials(t *testing.T, seed uint64) {
	t.Run("trials", func(t *testing.T) {
		for _, found := range runTrials(t, drawTrials(seed), nodesOf(seed), "") {
			t.Errorf("%v\nTEST_SEED=%d with -trials repeats this", found, seed)
		}
	})
}

func TestTrialsKnowEverySetting(t *testing.T) {
	unknown := map[string]bool{}
	for _, s := range queuesettings.All() {
		unknown[s.Name] = true
	}

	for _, name := range untriedSettings {
		delete(unknown, name)
	}
	for _, s := range trialSettings {
		delete(unknown, s.name)
	}
	if len(unknown) > 0 {
		t.Errorf("got the queue settings %v, want them in trialSettings", slices.Sorted(maps.Keys(unknown)))
	}
}

func TestDefaultSeedsHaveEveryPair(t *testing.T) {
	var trials []trial
	for seed := uint64(1); seed <= defaultSeeds; seed++ {
		trials = append(trials, drawTrials(seed)...)
	}
	expect := func(what string, matches func(trial) bool) {
		if !slices.ContainsFunc(trials, matches) {
			t.Errorf("no trial of the first %d seeds has %s", defaultSeeds, what)
		}
	}

	for i, s := range trialSettings {
		for _, other := range trialSettings[:i] {
			if s.queueType == "" || other.fits(s.queueType) {
				expect(s.name+" with "+other.name, func(t trial) bool { return t.has(s.name) && t.has(other.name) })
			}
		}
		for _, e := range trialEvents {
			expect(s.name+" with "+string(e), func(t trial) bool { return t.has(s.name) && t.event == e })
		}
		for _, queueType := range []string{"classic", "quorum"} {
			if s.fits(queueType) {
				expect(s.name+" with "+queueType, func(t trial) bool { return t.has(s.name) && t.queueType == queueType })
			}
		}
	}
}
