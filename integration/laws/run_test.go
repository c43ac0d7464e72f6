package laws

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/harness"
	"github.com/trivium-mq/trivium/integration/wait"
)

// An answer is what the broker said to a client.
type answer string

const (
	accepted   answer = "accepted"
	unroutable answer = "unroutable" // acknowledged, with the news that nothing received it
	refused    answer = "refused"
	unknown    answer = "unknown" // no answer, or one that asks to try again
)

// An outcome is the result of a step.
type outcome struct {
	answer answer
	err    error // explains any answer but accepted; a *violation ends the run
}

// failure returns the outcome of a step that ended with err, which may be nil.
func failure(a answer, err error) outcome {
	if err == nil {
		return outcome{answer: accepted}
	}
	return outcome{a, err}
}

// A run executes a plan on one broker, and keeps what the clients saw.
type run struct {
	*installation
	t        *testing.T
	cluster  *harness.Cluster
	part     part
	patience time.Duration
	dir      string // working directory of commands
	clients  *clients
	service  webService

	outcomes  map[*step]outcome
	received  map[string]map[string]bool // the bodies that were read from each destination
	atRest    map[string]bool            // see takeStock
	raceFrom  int                        // the step after which results depend on timing; see racesForRoom
	counted   map[string]int             // by reason, the discards of the processes that have stopped
	violation *violation

	clock  atomic.Int64   // installation.now, for publishers in the background
	bursts sync.WaitGroup // those publishers

	// Viewers and the second tenant go on until ctx ends.
	ctx        context.Context
	cancel     context.CancelFunc
	background sync.WaitGroup
	started    map[string]bool
	topicTree  outcome // of the step that has opened it

	mu       sync.Mutex
	messages []message
}

func newRun(t *testing.T, cluster *harness.Cluster, with part, patience time.Duration) *run {
	r := &run{
		installation: newInstallation(), t: t, cluster: cluster, part: with, patience: patience, dir: t.TempDir(), raceFrom: forever,
		outcomes: map[*step]outcome{}, received: map[string]map[string]bool{}, counted: map[string]int{}, started: map[string]bool{},
	}
	r.ctx, r.cancel = context.WithCancel(t.Context())
	r.clients = &clients{t: t}
	return r
}

func (r *run) close() {
	r.cancel()
	r.bursts.Wait()
	r.background.Wait()
	r.clients.close()
}

// perform takes the steps of the run, and then checks the first law, the fourth and the end of the third.
func (r *run) perform(p plan) (found *violation) {
	defer func() {
		if found != nil {
			found.part = r.part
		}
	}()

	for _, s := range p.steps {
		if (s.part != plain && s.part != r.part) || !r.has(s.needs) {
			continue
		}
		if found := r.take(s); found != nil {
			return found
		}
	}

	r.bursts.Wait()
	if r.part != loaded {
		if found := r.await(accounting, "a destination cannot be read", r.takeStock); found != nil {
			return found
		}
		if *verbose {
			r.t.Logf("at rest: %q", slices.Sorted(maps.Keys(r.atRest)))
		}
		return r.checkAccounting()
	}

	if found := r.checkSymptoms(); found != nil {
		return found
	}
	if found := r.checkAccounting(); found != nil {
		return found
	}
	if found := r.checkAccess(); found != nil {
		return found
	}
	return r.checkNoError()
}

// take takes one step. Runs that are compared then wait for rest, so that their results do not depend on timing.
func (r *run) take(s *step) *violation {
	r.now = s.id
	r.clock.Store(int64(s.id))
	result := s.act(r, s)
	if found, ok := errors.AsType[*violation](result.err); ok {
		return found
	}

	r.outcomes[s] = result
	if *verbose {
		r.t.Logf("%s: %s %v", s.command, result.answer, result.err)
	}
	if result.answer == accepted && s.effect != nil {
		s.effect(r.installation)
	}

	if r.part == loaded {
		return nil
	}
	return r.awaitRest()
}

func (r *run) node(index int) *harness.Node { return r.cluster.Nodes[index%len(r.cluster.Nodes)] }

// command runs the command trivium.
func (r *run) command(s *step, args []string) outcome {
	ctx, cancel := context.WithTimeout(r.ctx, 2*harness.Timeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, harness.Binary(r.t), args...)
	cmd.Dir = r.dir
	cmd.Env = []string{"TRIVIUM_URL=http://" + r.node(s.node).HTTP, "HOME=" + r.dir}

	out, err := cmd.CombinedOutput()
	if err != nil && cmd.ProcessState.ExitCode() != 1 { // 1 is a refusal
		r.t.Fatalf("%s: %v\n%s", s.command, err, out)
	}
	if err != nil {
		return outcome{refused, errors.New(strings.TrimSpace(string(out)))}
	}
	return outcome{answer: accepted}
}

// request calls the HTTP API, and returns the body of the response.
func (r *run) request(node int, user, method, path, body string) (string, outcome) {
	api := r.node(node).API().As(user, password(user))
	api.Timeout = harness.Timeout
	resp, err := api.Send(method, path, body)
	if err != nil {
		return "", outcome{unknown, err}
	}

	err = fmt.Errorf("%s: status %d: %s", path, resp.Status, resp.Body)
	switch {
	case resp.Status < http.StatusMultipleChoices:
		return resp.Body, outcome{answer: accepted}
	case resp.Status == http.StatusTooManyRequests || resp.Status == http.StatusServiceUnavailable:
		return "", outcome{unknown, err}
	}
	return "", outcome{refused, err}
}

// get decodes a response of the HTTP API.
func (r *run) get(path string, out any) error {
	body, result := r.request(0, admin, http.MethodGet, path, "")
	if result.err != nil {
		return result.err
	}
	return json.Unmarshal([]byte(body), out)
}

// await polls until try returns nil. If patience ends first, a law is broken. A violation from try says which.
func (r *run) await(l law, kind string, try func() error) *violation {
	const pause = 5 * time.Millisecond // leaves the CPU to the broker
	err := wait.Poll(r.patience, func() error {
		err := try()
		if err != nil {
			<-time.After(pause)
		}
		return err
	})
	if found, ok := errors.AsType[*violation](err); ok {
		return found
	}
	if err != nil {
		return &violation{law: l, kind: kind, detail: err.Error()}
	}
	return nil
}

// restart stops a node and starts it again. Its counters end with it, so they are read at rest before.
func (r *run) restart(s *step) outcome {
	r.bursts.Wait()
	if found := r.awaitRest(); found != nil {
		return outcome{unknown, found}
	}

	startWebhooks, found := r.stopBlockedWebhooks(s)
	if found != nil {
		return outcome{unknown, found}
	}

	n := r.node(s.node)
	r.clients.close()
	for reason, count := range r.discardsOf(n) {
		r.counted[reason] += count
	}

	_, err := n.Stop()
	harness.Must(r.t, err)
	harness.Must(r.t, n.Run())
	harness.Must(r.t, r.cluster.WaitHealthy(3*harness.Timeout))
	startWebhooks()
	return outcome{answer: accepted}
}

// keepDoing calls a function again and again until the run ends, unless an earlier step has the same command.
func (r *run) keepDoing(s *step, do func()) (first bool) {
	if r.started[s.command] {
		return false
	}
	r.started[s.command] = true

	r.background.Go(func() {
		for {
			do()
			select {
			case <-r.ctx.Done():
				return
			case <-time.After(20 * time.Millisecond):
			}
		}
	})
	return true
}

// receive records that a client has read a message from a destination.
func (r *run) receive(name, body string) {
	if r.received[name] == nil {
		r.received[name] = map[string]bool{}
	}
	r.received[name][body] = true
}

// sent returns the messages that were published so far.
func (r *run) sent() []message {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Clone(r.messages)
}
