package laws

import (
	"slices"
	"testing"
	"time"
)

// shrink removes steps from a plan for as long as it breaks the same law in the same way. It returns the
// original if the result does not fail with the full patience.
func shrink(t *testing.T, p plan, found *violation) (plan, *violation) {
	if *shrinkLimit == 0 {
		return p, found
	}
	t.Logf("shrinking the plan for up to %v, because %v", *shrinkLimit, found)

	deadline := time.Now().Add(*shrinkLimit)
	small := minimize(p, func(candidate plan) bool {
		return time.Now().Before(deadline) && reproduce(t, candidate, found, shrinkPatience) != nil
	})
	if again := reproduce(t, small, found, *patience); again != nil {
		return small, again
	}
	return p, found
}

// reproduce returns a violation of a plan that is like an earlier one, or nil.
func reproduce(t *testing.T, p plan, like *violation, patience time.Duration) *violation {
	with := execute(t, p, patience)
	found := with.violation
	if found == nil && like.law == noInterference {
		for _, d := range differences(p, execute(t, p.withoutAddition(), patience), with) {
			if d.kind == like.kind {
				return d.violation(p)
			}
		}
	}

	if found == nil || found.law != like.law || found.kind != like.kind {
		return nil
	}
	return found
}

// minimize returns a small plan that fails. It tries one node, then leaves out whole features, and then ever
// shorter ranges of steps.
func minimize(p plan, fails func(plan) bool) plan {
	try := func(candidate plan) bool {
		smaller := len(candidate.steps) < len(p.steps) || candidate.nodes < p.nodes
		if !smaller || !fails(candidate) {
			return false
		}
		p = candidate
		return true
	}

	alone := p
	alone.nodes = 1
	try(alone)
	for _, f := range slices.Backward(slices.Concat(features, batches, reconfigurations, additions, []feature{deniedObjects})) {
		try(p.without(func(s *step) bool { return s.feature == f.name }))
	}

	for length := (len(p.steps) + 1) / 2; length > 0; length /= 2 {
		for end := len(p.steps); end > 0; end = min(end-length, len(p.steps)) {
			omitted := p.steps[max(0, end-length):end]
			try(p.without(func(s *step) bool { return slices.Contains(omitted, s) }))
		}
	}
	return p
}

// without returns a plan without some steps, and without those that need them.
func (p plan) without(omit func(*step) bool) plan {
	in := newInstallation()
	var kept []*step
	for _, s := range p.steps {
		isOptional := s.feature != ending.name // or a message could wait for an operator
		if (isOptional && omit(s)) || !in.has(s.needs) {
			continue
		}
		kept = append(kept, s)
		in.now = s.id
		if s.effect != nil {
			s.effect(in)
		}
	}

	p.steps = kept
	return p
}

func TestShrinkingKeepsOnlyWhatFails(t *testing.T) {
	p := calmPlan(1)
	binding := slices.IndexFunc(p.steps, func(s *step) bool { return s.feature == "binding" })
	culprit := p.steps[binding]

	small := minimize(p, func(candidate plan) bool { return slices.Contains(candidate.steps, culprit) })
	if !slices.Contains(small.steps, culprit) || len(small.steps) > 5 {
		t.Errorf("got the plan\n%s\nwant only `%s` and what it needs", small.script(), culprit.command)
	}
}
