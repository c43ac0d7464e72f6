package standby

import (
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/codebase/mutants"
	"github.com/trivium-mq/trivium/integration/failures/cluster/clustertest"
	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/seeds"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// history is one run of three nodes and a standby, which ends with a promotion.
type history struct {
	*workload
	rng *rand.Rand
}

func startHistory(t *testing.T, rng *rand.Rand, config harness.ClusterConfig) *history {
	config.Nodes = 3
	return &history{startWorkload(startSites(t, config)), rng}
}

func (h *history) anyNode() *harness.Node { return h.Nodes[h.rng.IntN(len(h.Nodes))] }

func (h *history) restart(n *harness.Node) {
	n.Kill()
	harness.Must(h.t, n.Run())
}

// disturb runs some random events. A request that the cluster refuses is an event too.
func (h *history) disturb(events int) {
	for range events {
		switch h.rng.IntN(4) {
		case 0:
			h.t.Log("transfer:", h.anyNode().LeadGroup(h.rng.Uint32N(4)))
		case 1:
			h.t.Log("crash of a node")
			h.restart(h.anyNode())
		case 2:
			h.t.Log("crash of the standby")
			h.restart(h.standby)
		case 3:
			_, err := h.anyNode().Isolate(movable)
			h.t.Log("split:", err)
		}
		h.awaitSteps(1 + h.rng.Int64N(100))
	}
}

// makeOneGroupLag returns when the standby's log of the busy group is seconds behind the others.
func (h *history) makeOneGroupLag() {
	h.catchUp()
	h.link.Rate.Store(256 << 10)
	h.floods.Store(true)
	wait.Above(h.patient, "the lag in milliseconds", 4000, func() int64 { return h.first.Standby().Behind })
}

var reportedTime = regexp.MustCompile(`with the state of (\S+)`)

// disaster loses the first site, promotes the standby, and returns the findings. skew is by how much a clock may be ahead.
func (h *history) disaster(skew time.Duration) []string {
	h.loseFirstSite()
	out := mustPromote(h.t, h.standby, "--accept-loss")
	reached, err := time.Parse(time.RFC3339, reportedTime.FindStringSubmatch(out)[1])
	harness.Must(h.t, err)
	return h.audit(reached.Add(-skew))
}

func wantNoFindings(t *testing.T, findings []string) {
	t.Helper()
	for _, finding := range findings {
		t.Error(finding)
	}
}

func TestDisasterDuringASplit(t *testing.T) {
	seeds.Each(t, 2, func(t *testing.T, rng *rand.Rand) {
		h := startHistory(t, rng, harness.ClusterConfig{})
		if rng.IntN(2) > 0 {
			h.makeOneGroupLag()
		}
		wait.NoError(h.patient, "the split", func() error {
			_, err := h.first.Isolate(movable)
			return err
		})
		h.awaitSteps(1 + rng.Int64N(200))
		wantNoFindings(t, h.disaster(0))
	})
}

func TestDisasterHistories(t *testing.T) {
	seeds.Each(t, 3, func(t *testing.T, rng *rand.Rand) {
		h := startHistory(t, rng, harness.ClusterConfig{})
		h.disturb(rng.IntN(3))
		if rng.IntN(3) > 0 {
			h.makeOneGroupLag()
		}
		h.disturb(rng.IntN(3))
		wantNoFindings(t, h.disaster(0))
	})
}

// The reported time can be as wrong as a clock. The checks of the order and of the moved messages use none.
func TestDisasterHistoriesWithWrongClocks(t *testing.T) {
	clustertest.RequireNemeses(t)
	seeds.Each(t, 2, func(t *testing.T, rng *rand.Rand) {
		h := startHistory(t, rng, harness.ClusterConfig{Faults: true, ClockSteps: true})
		h.makeOneGroupLag()

		var skew time.Duration
		for _, n := range []*harness.Node{h.anyNode(), h.standby, h.anyNode(), h.anyNode()} {
			offset := time.Duration(rng.IntN(20_000)-10_000) * time.Millisecond
			harness.Must(t, n.StepClock(offset))
			skew = max(skew, offset)
			h.awaitSteps(100)
		}
		h.link.Rate.Store(2 << 20) // the cut passes the steps
		h.awaitSteps(300 + rng.Int64N(1000))

		harness.Must(t, h.standby.StepClock(0)) // the command shares its machine's clock
		wantNoFindings(t, h.disaster(skew))
	})
}

// switchSteps has, for each step of a planned switch, a function that reports whether it has begun.
var switchSteps = map[string]func(*history) bool{
	"request":   func(h *history) bool { return h.standbyHas("answer.json") },
	"seal":      func(h *history) bool { return strings.Contains(h.first.Output(), "switching to its standby") },
	"handover":  func(h *history) bool { return h.first.Standby().Switch == "handed over" },
	"promotion": func(h *history) bool { return h.standbyHas("promotion.json") },
}

func (h *history) standbyHas(file string) bool {
	_, err := os.Stat(filepath.Join(h.standby.Dir, file))
	return err == nil
}

// crashDuringSwitch starts a planned switch, and restarts nodes when a step has begun or the command has ended.
func (h *history) crashDuringSwitch(begun func(*history) bool, victims []*harness.Node) {
	var command sync.WaitGroup
	defer command.Wait()
	ended := make(chan struct{}, 1)
	command.Go(func() {
		out, _ := promote(h.t, h.standby)
		h.t.Log("the interrupted command:", out)
		ended <- struct{}{}
	})

	wait.For(h.patient, "the step", func() bool { return len(ended) > 0 || begun(h) })
	for _, n := range victims {
		n.ExpectExit()
		n.Kill()
	}
	if err := h.RunAll(victims...); err != nil && !strings.Contains(err.Error(), "has replaced this cluster") {
		h.t.Error(err)
	}
}

func (h *history) plannedSwitch() []string {
	switchTo(h.t, h.standby, h.Nodes...)
	h.stop()
	return h.audit(time.Now())
}

func TestPlannedSwitchHistories(t *testing.T) {
	for step, begun := range switchSteps {
		for _, side := range []string{"standby", "cluster"} {
			t.Run(side+" crashes at "+step, func(t *testing.T) {
				seeds.Each(t, 1, func(t *testing.T, rng *rand.Rand) {
					h := startHistory(t, rng, harness.ClusterConfig{})
					h.disturb(rng.IntN(2))
					h.catchUp()

					victims := []*harness.Node{h.standby}
					if side == "cluster" {
						victims = h.Nodes[:1+rng.IntN(len(h.Nodes))]
					}
					h.crashDuringSwitch(begun, victims)
					wantNoFindings(t, h.plannedSwitch())
				})
			})
		}
	}
}

func TestHistoriesDetectMutants(t *testing.T) {
	mutants.SkipIfUnwanted(t)
	config := harness.ClusterConfig{Binary: mutants.Broker(t, "promotion-ignores-cut", "switch-without-seals")}
	for name, end := range map[string]func(*history) []string{
		"promotion-ignores-cut": func(h *history) []string {
			h.makeOneGroupLag()
			return h.disaster(0)
		},
		"switch-without-seals": (*history).plannedSwitch,
	} {
		t.Run(name, func(t *testing.T) {
			t.Setenv("SELECTED_MUTANT", name)
			findings := end(startHistory(t, rand.New(rand.NewPCG(1, 1)), config))
			if len(findings) == 0 {
				t.Error("the history has no findings, want some")
			}
			t.Log(findings)
		})
	}
}
