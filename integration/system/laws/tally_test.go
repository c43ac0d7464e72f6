package laws

import (
	"maps"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
)

// A step that fails has no effect, and breaks no law. If a command or a route changed so that its steps
// always failed, the laws would hold without it. A tally finds such steps.
type tally struct {
	mu    sync.Mutex
	kinds map[string]*stepResults
}

// stepResults are the results of one kind of step, in all seeds.
type stepResults struct {
	succeeded bool
	failures  map[*step]error
}

// maxFailures is the number of steps of one kind that may all fail by chance.
const maxFailures = 3

// verb matches the beginning of a command, which says what it does.
var verb = regexp.MustCompile(`^(trivium (pub -p \w+|\w+( [a-z-]+ )?)|# \D*|\S+)`)

func (steps *tally) add(r *run) {
	steps.mu.Lock()
	defer steps.mu.Unlock()
	all := steps.kinds

	for s, result := range r.outcomes {
		// One full queue can refuse all the publishes of a rare feature, so publishes count together.
		kind := verb.FindString(s.command)
		if !strings.HasPrefix(kind, "trivium pub") {
			kind = s.feature + ": " + kind
		}
		if all[kind] == nil {
			all[kind] = &stepResults{failures: map[*step]error{}}
		}

		if result.err == nil {
			all[kind].succeeded = true
		} else {
			all[kind].failures[s] = result.err
		}
	}
}

// check fails the test for each kind of step that has failed repeatedly and never succeeded.
func (steps *tally) check(t *testing.T) {
	all := steps.kinds
	for _, kind := range slices.Sorted(maps.Keys(all)) {
		results := all[kind]
		if !results.succeeded && len(results.failures) > maxFailures {
			t.Errorf("the laws have not tested %q, because all these steps failed: %v",
				kind, slices.Collect(maps.Values(results.failures)))
		}
	}
}
