package laws

import (
	"fmt"
	"maps"
	"slices"
	"testing"
)

// A difference is something that clients got in a plain run, and not in the run with the addition.
type difference struct {
	kind, subject string
	detail        string
}

// interference checks the second law. Timing can still decide a result, such as which message a shovel has
// taken from a queue before it overflowed. A difference therefore counts only if a second pair of runs has it too.
func interference(t *testing.T, p plan, without, with *run) *violation {
	first := differences(p, without, with)
	if len(first) == 0 {
		return nil
	}

	without = execute(t, p, plain, without.patience)
	with = execute(t, p, added, with.patience)
	for _, r := range []*run{without, with} {
		if r.violation != nil {
			return r.violation
		}
	}

	for _, d := range differences(p, without, with) {
		if slices.ContainsFunc(first, func(e difference) bool { return e.kind == d.kind && e.subject == d.subject }) {
			return d.violation(p)
		}
	}
	t.Logf("the runs differed only once: %v", first)
	return nil
}

func (d difference) violation(p plan) *violation {
	return &violation{law: noInterference, kind: d.kind, detail: fmt.Sprintf("with %s, %s %s", p.addition, d.subject, d.detail), part: added}
}

// differences compares the outcomes of the plain steps, and the messages that were read from each destination.
func differences(p plan, without, with *run) (all []difference) {
	for _, s := range p.steps {
		before, taken := without.outcomes[s]
		after := with.outcomes[s]
		if !taken || before.answer == after.answer || before.answer == unknown || after.answer == unknown {
			continue
		}

		subject := "`" + s.command + "`"
		detail := fmt.Sprintf("is %s (%v), and otherwise %s", after.answer, after.err, before.answer)
		if after.answer == refused {
			all = append(all, difference{"a new refusal", subject, detail})
		} else if p.addition == viewer {
			all = append(all, difference{"another outcome", subject, detail})
		}
	}

	for _, subject := range missing(without, with) {
		all = append(all, difference{"a new loss", subject, "is missing"})
	}
	if p.addition == viewer {
		for _, subject := range missing(with, without) {
			all = append(all, difference{"another outcome", subject, "is new"})
		}
	}
	return all
}

// missing lists the messages that were read in one run and not in another.
func missing(one, other *run) (all []string) {
	for _, name := range slices.Sorted(maps.Keys(one.received)) {
		for _, body := range slices.Sorted(maps.Keys(one.received[name])) {
			if !other.received[name][body] {
				all = append(all, body+" in "+name)
			}
		}
	}
	return all
}
