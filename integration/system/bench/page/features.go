package page

import (
	"fmt"
	"strings"

	"github.com/trivium-mq/trivium/integration/system/bench/results"
)

// maxGrowth is how many times longer an operation may take at ten times the size before it counts as a gap.
const maxGrowth = 15

// features returns the gaps that the part "features" shows, and then all its figures.
func (r *renderer) features() string {
	p := r.part("features")
	gaps := table{{"Scenario", "Operation", "Gap"}}
	all := table{{"Scenario", "Operation", "N", "Trivium, ms for N", "For 10 N", "Peer", "Peer, ms for N", "For 10 N"}}
	for _, row := range p.Rows() {
		l := line{part: p, name: row}
		for _, cell := range p.Cells {
			if cell.Row == row && cell.Broker != results.Trivium {
				l.peer = cell.Broker
			}
		}

		scenario, operation, _ := strings.Cut(row, ": ")
		scenario = "`" + scenario + "`"
		all.add(scenario, operation, l.median(results.Trivium, results.UsualSize),
			l.median(results.Trivium, results.UsualTime), l.median(results.Trivium, results.TenfoldTime),
			l.peer, l.median(l.peer, results.UsualTime), l.median(l.peer, results.TenfoldTime))
		if list := l.gaps(); len(list) > 0 {
			gaps.add(scenario, operation, "It takes "+strings.Join(list, ", and "))
		}
	}
	return "The gaps:\n\n" + gaps.orNone() + "All operations:\n\n" + all.String()
}

// median returns the median of a figure, or nothing without runs.
func (l line) median(broker string, figure results.Figure) string {
	runs := l.runs(broker, figure)
	switch {
	case len(runs) == 0:
		return ""
	case figure == results.UsualSize:
		return thousands(int(runs.Median()))
	}
	return number(runs.Median())
}

// gaps says how a row of the part "features" falls short.
func (l line) gaps() (list []string) {
	for _, size := range []struct {
		name   string
		figure results.Figure
	}{{"N", results.UsualTime}, {"10 N", results.TenfoldTime}} {
		times, ok := l.advantage(l.peer, size.figure)
		if ok && times <= 1/winMargin && l.peer != results.Mosquitto { // Mosquitto acknowledges from memory
			list = append(list, fmt.Sprintf("%s times as long as %s for %s", number(1/times), l.peer, size.name))
		}
	}

	usual, tenfold := l.runs(results.Trivium, results.UsualTime), l.runs(results.Trivium, results.TenfoldTime)
	if len(usual) > 0 && len(tenfold) > 0 && tenfold.Median() > maxGrowth*usual.Median() {
		list = append(list, number(tenfold.Median()/usual.Median())+" times as long for 10 N as for N")
	}
	return list
}
