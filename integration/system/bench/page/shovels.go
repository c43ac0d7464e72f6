package page

import (
	"slices"

	"github.com/trivium-mq/trivium/integration/system/bench/results"
)

// conditions compares shovels that have a condition with one that has none.
func (r *renderer) conditions() string {
	p := r.part("shovels")
	t := table{{"Shovel", "msg/s", "Ratio", heading(results.CPUPerMessage), "Ratio"}}
	for _, row := range p.Rows() {
		if slices.Contains(results.Uplinks, row) {
			continue
		}

		cells := []string{row}
		for _, figure := range []results.Figure{results.Rate, results.CPUPerMessage} {
			runs, plain := p.Get(row, results.Trivium, figure), p.Get(results.NoCondition, results.Trivium, figure)
			times := ""
			if len(runs) > 0 && len(plain) > 0 {
				times = ratio(runs.Median() / plain.Median())
			}
			cells = append(cells, spread(figure, runs), times)
		}
		t.add(cells...)
	}

	if len(t) == 1 {
		return "The data file has no figures for this."
	}
	return t.String()
}

// uplinks gives the traffic of each kind of uplink.
func (r *renderer) uplinks() string {
	t := table{{"Uplink", "kB for a backlog of 10,000 readings", "kB for 10,000 readings, one at a time"}}
	for _, kind := range results.Uplinks {
		kilobytes := func(way string) string { return number(10 * r.median("shovels", kind, way, results.BytesSent)) }
		t.add(kind, kilobytes(results.Backlog), kilobytes(results.OneAtATime))
	}
	return t.String()
}
