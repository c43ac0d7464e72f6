package queuesettings

import (
	"cmp"

	"github.com/trivium-mq/trivium/kernel"
)

// Unit is the unit of a setting's number. It is empty for a count, and for a value that is not a number.
type Unit string

// The units of settings.
const (
	UnitMilliseconds Unit = "ms"
	UnitBytes        Unit = "bytes"
)

// UnitOf returns the unit of a policy key, or of an argument without its ArgumentPrefix. An unknown name has none.
func UnitOf(name string) Unit {
	for i := range table {
		if s := &table[i]; cmp.Or(s.policyKey, s.Name) == name {
			return s.Unit
		}
	}
	return ""
}

// Source says where the effective value of a setting comes from.
type Source string

// The sources of effective values.
const (
	FromArgument Source = "argument"
	FromPolicy   Source = "policy"
	FromDefault  Source = "default"
	// Adjusted means that the value which was asked for cannot apply, such as a shortest delay above the longest.
	Adjusted Source = "adjusted"
)

// EffectiveValue is the value that a setting has for one queue.
type EffectiveValue struct {
	Setting *Setting
	Value   any // an int64, a string or a bool
	Source  Source
}

// EffectiveValues lists the settings that have a Title and a value for a queue, in the table's order. definition has
// the entries of the queue's policies that act on it, and limits are those that the queue runs with.
func EffectiveValues(q *kernel.Queue, definition []kernel.Argument, limits *kernel.Limits) []EffectiveValue {
	var values []EffectiveValue
	for i := range table {
		s := &table[i]
		ignoredByStream := q.Type == kernel.Stream && s.apply != nil
		if s.Title == "" || ignoredByStream {
			continue
		}

		if v := s.effectiveValue(q, definition, limits); v.Value != nil {
			values = append(values, v)
		}
	}
	return values
}

func (s *Setting) effectiveValue(q *kernel.Queue, definition []kernel.Argument, limits *kernel.Limits) EffectiveValue {
	chosen, source := s.choose(q, definition)
	v := EffectiveValue{Setting: s, Source: source}
	if chosen != nil {
		v.Value = chosen.Value
	}

	if s.read != nil {
		v.Value = s.read(limits)
		if chosen != nil && chosen.Value != v.Value {
			v.Source = Adjusted
		}
	}
	return v
}

// valueIf returns v if the setting applies, and otherwise nil.
func valueIf(applies bool, v any) any {
	if !applies {
		return nil
	}
	return v
}

func readDeadLetterStrategy(l *kernel.Limits) any {
	if l.AtLeastOnce {
		return "at-least-once"
	}
	return valueIf(l.Quorum && l.DeadLetter, "at-most-once")
}
