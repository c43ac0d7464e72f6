package page

import (
	"fmt"
	"strings"

	"github.com/trivium-mq/trivium/integration/system/bench/results"
)

// maxGrowth is how many times longer an operation may take at ten times the size before it counts as a gap.
const maxGrowth = 15

// features returns the gaps that the part "features" shows.
func (r *renderer) features() string {
	p := r.part("features")
	gaps := table{{"Scenario", "Operation", "Gap"}}
	for _, row := range p.Rows() {
		l := line{part: p, name: row}
		for _, cell := range p.Cells {
			if cell.Row == row && cell.Broker != results.Trivium {
				l.peer = cell.Broker
			}
		}

		scenario, operation, _ := strings.Cut(row, ": ")
		scenario = "`" + scenario + "`"
		if list := l.gaps(); len(list) > 0 {
			gaps.add(scenario, operation, "It takes "+strings.Join(list, ", and "))
		}
	}
	return gaps.orNone()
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
