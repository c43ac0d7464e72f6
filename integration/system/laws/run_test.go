package laws

import (
	"context"
	"errors"
	"maps"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

// An answer is what the broker said to a client.
type answer string

const (
	accepted   answer = "accepted"
	unroutable answer = "unroutable" // acknowledged, with the news that nothing received it
	refused    answer = "refused"
	withdrawn  answer = "withdrawn" // the client has taken the message back
	unknown    answer = "unknown"   // no answer, or one that asks to try again
)

// An outcome is the result of a step.
type outcome struct {
	answer answer
	err    error // explains a refusal or an unknown outcome. A *violation or errInconclusive ends the run
}

// errInconclusive ends a run whose installation is no longer known, because a change may or may not have taken effect.
var errInconclusive = errors.New("the outcome of a change is unknown")

// failure returns the outcome of a step that ended with err, which may be nil.
func failure(a answer, err error) outcome {
	if err == nil {
		return outcome{answer: accepted}
	}
	return outcome{a, err}
}

// verdict returns the outcome of a step that checks a law.
func verdict(found *violation) outcome {
	if found == nil {
		return outcome{answer: accepted}
	}
	return outcome{unknown, found}
}

// A run executes a plan on one broker.
type run struct {
	*installation
	t        *testing.T
	plan     plan
	patience time.Duration
	dir      string            // working directory of commands
	hosts    map[string]string // the addresses that stand-ins in commands have in this run

	network *network
	cluster *harness.Cluster
	remote  *remote     // nil until a step starts it
	service *webService // the same

	journal       *journal
	clients       *clients
	consumers     map[string]*consumer
	sessionStates map[string]*sessionState
	wills         map[string]will
	abandoned     []*sockets                 // of consumers that have left
	positions     map[string]map[int32]int64 // see readTopics
	permitted     map[string]int             // by tenant, the messages that a guarded object has moved before its denial

	outcomes     map[*step]outcome
	atRest       map[string]bool // see takeStock
	raceFrom     int             // the step after which results depend on timing; see racesForRoom
	checksStatus bool
	violation    *violation
	leastBacklog int // the fewest messages that emptyQueues has seen waiting, or 0 before its first call

	// Consumers, viewers and the second tenant go on until ctx ends.
	ctx        context.Context
	cancel     context.CancelFunc
	bursts     sync.WaitGroup
	background sync.WaitGroup
	started    map[string]bool
	topicTree  outcome // of the step that has opened it
}

func newRun(t *testing.T, p plan, patience time.Duration) *run {
	r := &run{
		installation:  newInstallation(),
		t:             t,
		plan:          p,
		patience:      patience,
		dir:           t.TempDir(),
		hosts:         map[string]string{},
		network:       newNetwork(t, p.seed, p.limits),
		journal:       &journal{},
		consumers:     map[string]*consumer{},
		sessionStates: map[string]*sessionState{},
		wills:         map[string]will{},
		positions:     map[string]map[int32]int64{},
		permitted:     map[string]int{},
		outcomes:      map[*step]outcome{},
		raceFrom:      forever,
		started:       map[string]bool{},
	}

	r.ctx, r.cancel = context.WithCancel(r.network.context(t.Context()))
	r.clients = &clients{ctx: r.ctx}
	r.startCluster(p.nodes)
	return r
}

func (r *run) startCluster(nodes int) {
	r.cluster = r.network.startCluster(r.t, nodes, r.plan.binary, r.plan.args)
}

func (r *run) close() {
	r.cancel()
	r.bursts.Wait()
	r.background.Wait()
}

// perform takes the steps of the plan, and then checks the laws. It returns a *violation, errInconclusive or nil.
func (r *run) perform() error {
	for _, s := range r.plan.steps {
		if !r.has(s.needs) {
			continue
		}
		if err := r.take(s); err != nil {
			return err
		}
	}
	r.bursts.Wait()

	checks := []func() *violation{
		r.checkStock,
		r.finish,
		func() *violation { return r.checkRetained(0) },
		func() *violation {
			r.leaveAll()
			return r.checkReleased()
		},
		r.checkAccess, // after accounting, which must not see its discards
		r.checkNoError,
	}

	for _, check := range checks {
		if found := check(); found != nil {
			return found
		}
	}
	return nil
}

// checkStock notes the state in which a calm plan ends.
func (r *run) checkStock() *violation {
	if r.plan.isBusy {
		return nil
	}

	found := r.await(accounting, "a destination cannot be read", r.takeStock)
	if *verbose {
		r.t.Logf("at rest: %q", slices.Sorted(maps.Keys(r.atRest)))
	}
	return found
}

// take takes one step. A calm plan then waits for rest, so that its results do not depend on timing.
func (r *run) take(s *step) error {
	r.setStep(s.id)
	began := time.Now()
	result := s.act(r, s)
	if *verbose {
		r.t.Logf("%4d  %s: %s %v (%v)", s.id, s.command, result.answer, result.err, time.Since(began).Round(time.Millisecond))
	}
	if _, isViolation := errors.AsType[*violation](result.err); isViolation || errors.Is(result.err, errInconclusive) {
		return result.err
	}

	r.outcomes[s] = result
	if result.answer == accepted && s.effect != nil {
		s.effect(r.installation)
	}

	if r.plan.isBusy {
		return nil
	}
	return verdict(r.awaitRest()).err
}

func (r *run) setStep(id int) {
	r.now = id
	r.journal.step.Store(int64(id))
}

func (r *run) nextStep() { r.setStep(r.now + 1) }

func (r *run) node(index int) *harness.Node { return r.cluster.Nodes[index%len(r.cluster.Nodes)] }

// addressOf returns the node at which a client finds a queue or topic.
func (r *run) addressOf(name string, node int) harness.Addresses {
	if isRemote(name) {
		return r.remote.Addresses
	}
	return r.node(node).Addresses
}

// brokers returns all nodes, with the second broker.
func (r *run) brokers() (all []harness.Addresses) {
	for _, n := range r.cluster.Nodes {
		all = append(all, n.Addresses)
	}
	if r.remote != nil {
		all = append(all, r.remote.Addresses)
	}
	return all
}

// isUnavailable matches the errors after which a command may or may not have had its effect.
var isUnavailable = regexp.MustCompile(`\b503\b|no leader|unavailable|outcome|timed out|deadline`)

// command runs the command trivium.
func (r *run) command(s *step, args []string) outcome {
	args = slices.Clone(args)
	for i := range args {
		for standIn, address := range r.hosts {
			args[i] = strings.Replace(args[i], standIn, address, 1)
		}
	}

	url := "http://" + r.node(s.node).HTTP
	if len(s.traffic.publications) > 0 {
		proxy := r.proxyWithTraffic(s)
		defer proxy.Close()
		url = proxy.URL
	}

	ctx, cancel := context.WithTimeout(r.ctx, 2*harness.Timeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, harness.Binary(r.t), args...)
	cmd.Dir = r.dir
	cmd.Env = []string{"TRIVIUM_URL=" + url, "HOME=" + r.dir}

	out, err := cmd.CombinedOutput()
	switch {
	case err == nil:
		return outcome{answer: accepted}
	case cmd.ProcessState.ExitCode() != 1: // 1 is a refusal
		r.t.Fatalf("%s: %v\n%s", s.command, err, out)
	case len(r.cluster.Nodes) > 1 && isUnavailable.Match(out):
		r.t.Logf("%s: %s", s.command, out)
		return outcome{unknown, errInconclusive}
	}
	return outcome{refused, errors.New(strings.TrimSpace(string(out)))}
}

// maxExtensions is the number of times that a wait begins again because clients still get something done.
const maxExtensions = 3

// await polls until try returns nil. If patience ends first, a law is broken. A violation from try says which.
// An overloaded broker is slow, but does not stand still, so patience begins again if consumers have received messages meanwhile.
// Consumers might receive the same messages for ever, so deliveries extend the wait only maxExtensions times. A backlog that is
// smaller than ever before always extends it.
func (r *run) await(l law, kind string, try func() error) *violation {
	const firstPause, longestPause = 5 * time.Millisecond, 500 * time.Millisecond
	deadline, received, extensions := time.Now().Add(r.patience), r.journal.received(), 0

	for pause := firstPause; ; pause = min(pause*3/2, longestPause) {
		// The last attempt begins after the deadline, so a stall of this process alone breaks no law.
		isLast := time.Now().After(deadline)
		leastBacklog := r.leastBacklog
		err := try()
		if err == nil {
			return nil
		}

		now := r.journal.received()
		isAdvancing := now > received
		received = now
		switch {
		case r.leastBacklog < leastBacklog:
			deadline = time.Now().Add(r.patience)
		case isAdvancing && time.Until(deadline) < r.patience/2 && extensions < maxExtensions:
			deadline = time.Now().Add(r.patience)
			extensions++
		case isLast:
			if found, ok := errors.AsType[*violation](err); ok {
				return found
			}
			return broken(l, kind, "%v", err)
		}
		<-time.After(pause)
	}
}
