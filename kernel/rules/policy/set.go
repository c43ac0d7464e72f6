package policy

import (
	"cmp"
	"iter"
	"slices"
	"sync/atomic"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/access/pattern"
)

// Set holds the policies of one tenant, ready to be matched. It is immutable, and the zero value has no policies.
type Set struct {
	own, operator []rule // by falling priority, then by name
}

type rule struct {
	*kernel.Policy
	pattern *pattern.Pattern
	aborted *atomic.Int32 // matches that exceeded the time limit
}

// maxAborted is how many timed-out matches disable a rule until the Set is rebuilt. A
// rule is matched against every queue, so a slow one would stall listings and failover.
const maxAborted = 3

func (r *rule) matches(name string) bool {
	if r.aborted.Load() >= maxAborted {
		return false
	}
	matched, aborted := r.pattern.Match(name)
	if aborted {
		r.aborted.Add(1)
	}
	return matched
}

// New returns a set of policies, which must all have passed Check. The set retains them.
func New(policies []*kernel.Policy) *Set {
	s := &Set{}
	s.add(policies)
	return s
}

func (s *Set) add(policies []*kernel.Policy) {
	for _, p := range policies {
		re, err := pattern.Compile(p.Pattern)
		if err != nil {
			continue // it has passed Check
		}
		if p.Operator {
			s.operator = append(s.operator, rule{p, re, new(atomic.Int32)})
		} else {
			s.own = append(s.own, rule{p, re, new(atomic.Int32)})
		}
	}

	order := func(a, b rule) int {
		return cmp.Or(cmp.Compare(b.Priority, a.Priority), cmp.Compare(a.Name, b.Name))
	}
	slices.SortFunc(s.own, order)
	slices.SortFunc(s.operator, order)
}

func (s *Set) rules(operator bool) []rule {
	switch {
	case s == nil:
		return nil
	case operator:
		return s.operator
	}
	return s.own
}

// Effective holds an object's policy and operator policy; either may be nil.
type Effective struct {
	Policy, Operator *kernel.Policy
}

// For returns the policies that apply to a subject; see Choose.
func (s *Set) For(subject Subject) Effective {
	return Effective{s.Choose(subject, false), s.Choose(subject, true)}
}

// Choose returns the policy, or the operator policy, that applies to a subject, or nil. Of those that match, it is the
// one with the highest priority, and of equal ones the first by name. As in RabbitMQ, a queue passes over a whole
// policy if one of its keys does not suit the queue's type. For example, a quorum queue takes no policy with ha-mode.
func (s *Set) Choose(subject Subject, operator bool) *kernel.Policy {
	for p := range s.Matching(subject, operator) {
		if subject.UnsuitableKey(p) == "" {
			return p
		}
	}
	return nil
}

// Matching yields the policies, or the operator policies, whose apply-to and pattern match a subject, in the order
// of their precedence. That includes those which the subject passes over.
func (s *Set) Matching(subject Subject, operator bool) iter.Seq[*kernel.Policy] {
	return func(yield func(*kernel.Policy) bool) {
		for _, r := range s.rules(operator) {
			if subject.IsTargetOf(r.Policy) && r.matches(subject.Name) && !yield(r.Policy) {
				return
			}
		}
	}
}

// Matches reports whether Matching yields any policy or operator policy.
func (s *Set) Matches(subject Subject) bool {
	for _, operator := range []bool{false, true} {
		for range s.Matching(subject, operator) {
			return true
		}
	}
	return false
}

// Exchange returns the policy that applies to an exchange, or nil.
func (s *Set) Exchange(name string) *kernel.Policy {
	for _, r := range s.rules(false) {
		isTarget := r.ApplyTo == kernel.PolicyAll || r.ApplyTo == kernel.PolicyExchanges
		if isTarget && r.matches(name) {
			return r.Policy
		}
	}
	return nil
}

// Value returns a setting of p, which may be nil.
func Value(p *kernel.Policy, name string) (any, bool) {
	if p == nil {
		return nil, false
	}
	for _, a := range p.Definition {
		if a.Name == name {
			return a.Value, true
		}
	}
	return nil, false
}

// Definition returns the merged settings of the policy and the operator policy. If both set a key, the smaller limit
// wins; for a value that is not a number, the operator policy wins.
func (e Effective) Definition() []kernel.Argument {
	var list []kernel.Argument
	if e.Policy != nil {
		list = slices.Clone(e.Policy.Definition)
	}
	if e.Operator == nil {
		return list
	}

	for _, a := range e.Operator.Definition {
		i := slices.IndexFunc(list, func(b kernel.Argument) bool { return b.Name == a.Name })
		if i < 0 {
			list = append(list, a)
		} else if limit, ok := a.Value.(int64); !ok || tighter(limit, list[i].Value) {
			list[i] = a
		}
	}
	Sort(list)
	return list
}

// Acting returns the entries of Definition that can have an effect on a subject.
func (e Effective) Acting(subject Subject) []kernel.Argument {
	return slices.DeleteFunc(e.Definition(), func(a kernel.Argument) bool { return !subject.Takes(a) })
}

// tighter reports whether limit is smaller than another one; a negative one is
// no limit at all.
func tighter(limit int64, than any) bool {
	other, ok := than.(int64)
	return !ok || (limit >= 0 && (other < 0 || limit < other))
}
