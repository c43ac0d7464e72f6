package page

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/trivium-mq/trivium/integration/system/bench/results"
)

// The names in the part "stack".
const (
	lowRate   = "500 readings a second"
	highRate  = "5,000 readings a second"
	peerStack = "Three brokers and a bridge"
)

var stackFigures = []results.Figure{
	results.CPUShare, results.SystemCalls, results.Memory, results.Written, results.P50, results.P99,
}

// block returns the content of a marked block.
func (r *renderer) block(name string) string {
	for _, c := range comparisons {
		if c.block == name {
			return r.compare(c)
		}
	}

	content, ok := map[string]func() string{
		"machine":    r.machine,
		"wins":       r.wins,
		"stack":      r.stack,
		"conditions": r.conditions,
		"uplinks":    r.uplinks,
		"errors":     r.errorCounts,
		"nodes":      r.nodes,
		"standby":    r.standby,
		"features":   r.features,
		"headlines":  r.headlines,
	}[name]
	if !ok {
		r.fail("there is no block %s", name)
		return ""
	}
	return content()
}

func describeMachine(m results.Machine) string {
	return fmt.Sprintf("%d cores (%s), %d GiB of memory, %s and %s", m.Cores, m.CPU, m.MemoryGiB, m.System, m.FileSystem)
}

func (r *renderer) machine() string {
	versions := map[string]bool{}
	for _, p := range r.file.Parts {
		for program, version := range p.Versions {
			versions[program+" "+version] = true
		}
	}

	return fmt.Sprintf("`make bench` has measured one build, whose commit is in the data file, on one machine.\n"+
		"That machine has %s.\nThe versions are %s.\n",
		describeMachine(r.file.Machine), strings.Join(slices.Sorted(maps.Keys(versions)), ", "))
}

// stackTable compares the stacks of main at a rate, and adds a row for each of the named stacks of variants.
func stackTable(rate string, main, variants *results.Part, names ...string) string {
	t := table{{rate}, {results.Trivium}, {peerStack}, {"Trivium's share"}}
	for _, name := range names {
		t.add(name)
	}

	for _, figure := range stackFigures {
		ours, theirs := main.Get(rate, results.Trivium, figure), main.Get(rate, peerStack, figure)
		share := ""
		if len(ours) > 0 && len(theirs) > 0 {
			share = ratio(ours.Median() / theirs.Median())
		}

		column := []string{heading(figure), spread(figure, ours), spread(figure, theirs), share}
		for _, variant := range t[len(column):] {
			column = append(column, spread(figure, variants.Get(rate, variant[0], figure)))
		}
		for i, cell := range column {
			t[i] = append(t[i], cell)
		}
	}
	return t.String()
}

func (r *renderer) stack() (text string) {
	for _, rate := range []string{lowRate, highRate} {
		text += stackTable(rate, r.part("stack"), r.part("stack-variants"), "Trivium with TLS", "Trivium on three nodes")
	}

	var uses []string
	for _, peer := range peers {
		cpu, memory := r.median("stack", lowRate, peer, results.CPUShare), r.median("stack", lowRate, peer, results.Memory)
		uses = append(uses, fmt.Sprintf("%s uses %s %% of a core and %s MiB of memory", peer, number(cpu), number(memory)))
	}
	return text + fmt.Sprintf("These are the shares of the three brokers at %s: %s.\n\n",
		lowRate, strings.Join(uses, ", "))
}

func (r *renderer) nodes() string {
	p := r.part("nodes")
	t := table{append([]string{"The busiest node"}, p.Rows()...)}
	for _, line := range []struct {
		scenario string
		figure   results.Figure
	}{
		{results.Idle, results.CPUShare},
		{results.Idle, results.SentRate},
		{results.QueuedMessage, results.CPUPerMessage},
		{results.QueuedMessage, results.BytesSent},
		{results.Command, results.CPUPerMessage},
		{results.Command, results.BytesSent},
	} {
		cells := []string{line.scenario + ": " + units[line.figure]}
		for _, size := range p.Rows() {
			cells = append(cells, spread(line.figure, p.Get(size, line.scenario, line.figure)))
		}
		t.add(cells...)
	}
	return t.String()
}

func (r *renderer) standby() string {
	p := r.part("standby")
	figures := []results.Figure{results.MedianLag, results.HighestLag, results.Promotion, results.CPURatio}
	t := table{{"Cluster"}}
	for _, figure := range figures {
		t[0] = append(t[0], heading(figure))
	}

	for _, row := range p.Rows() {
		cells := []string{row}
		for _, figure := range figures {
			cells = append(cells, spread(figure, p.Get(row, results.Trivium, figure)))
		}
		t.add(cells...)
	}
	return t.String()
}

// errorCounts sums the errors of all kinds of client during the failures, also of those that have no row on the page.
func (r *renderer) errorCounts() string {
	sums := map[string]float64{}
	for _, c := range r.part("failures").Cells {
		if runs := c.Figures[results.Errors]; len(runs) > 0 {
			sums[c.Broker] += slices.Max(runs)
		}
	}
	return fmt.Sprintf(
		"During these failures, the clients got %s errors from Trivium and %s from RabbitMQ. "+
			"For each kind of failure and of client, the total counts the run with the most errors.",
		value(results.Errors, sums[results.Trivium]), value(results.Errors, sums[results.RabbitMQ]))
}
