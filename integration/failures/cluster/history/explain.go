package history

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/anishathalye/porcupine"
)

const (
	// explainTime bounds the search for the longest sequence of operations that can be linearized.
	explainTime = 20 * time.Second
	// around is the minimum history printed before the failing operation.
	around = 3 * time.Second
	// maxExplained limits the number of operations printed.
	maxExplained = 200
)

// explain prints the first operation that cannot be linearized, with its context.
// Asterisks mark the longest valid order.
func (o *Objects) explain(model porcupine.Model, ops []porcupine.Operation) string {
	_, info := porcupine.CheckOperationsVerbose(model, ops, explainTime)
	ordered := map[int]bool{}
	for _, lists := range info.PartialLinearizations() {
		for _, list := range lists {
			if len(list) > len(ordered) {
				clear(ordered)
				for _, i := range list {
					ordered[i] = true
				}
			}
		}
	}
	first := -1
	for i, op := range ops {
		if !ordered[i] && (first < 0 || op.Return < ops[first].Return) {
			first = i
		}
	}
	if first < 0 {
		return "nothing is left out"
	}
	near, from := []int(nil), ops[first].Call-int64(around)
	for _, op := range ops { // operations in flight then may have taken effect long before
		if op.Call <= ops[first].Return && op.Return >= ops[first].Call {
			from = min(from, op.Call)
		}
	}
	for i, op := range ops {
		if op.Call <= ops[first].Return && op.Return >= from {
			near = append(near, i)
		}
	}
	slices.SortFunc(near, func(a, b int) int { return int(ops[a].Call - ops[b].Call) })
	lines := []string{"cannot linearize " + o.format(ops[first])}
	for _, i := range near[max(0, len(near)-maxExplained):] {
		mark := "  "
		if ordered[i] {
			mark = "* "
		}
		lines = append(lines, mark+o.format(ops[i]))
	}
	return strings.Join(lines, "\n")
}

// format describes an operation, with the times of day at which it began and ended.
func (o *Objects) format(op porcupine.Operation) string {
	a := op.Input.(action)
	at := func(t int64) string { return clock(o.begin.Add(time.Duration(t))) }
	return fmt.Sprintf("%s to %s: %s %s %d: %s", at(op.Call), at(op.Return), a.client, a.verb, a.token, op.Output)
}
