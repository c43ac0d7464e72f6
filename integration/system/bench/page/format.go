package page

import (
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/trivium-mq/trivium/integration/system/bench/results"
)

// units names each figure in the head of a column.
var units = map[results.Figure]string{
	results.Rate:            "msg/s",
	results.MessagesPerSync: "messages per sync",
	results.P50:             "p50 ms",
	results.P99:             "p99 ms",
	results.MeanLatency:     "mean ms",
	results.CPUPerMessage:   "CPU µs per message",
	results.CPUPerDevice:    "CPU µs per device",
	results.MemoryPerDevice: "KiB per device",
	results.CPUShare:        "CPU, % of a core",
	results.CPUTime:         "CPU seconds",
	results.SystemCalls:     "system calls per message",
	results.Memory:          "memory, MiB",
	results.PeakMemory:      "peak MiB",
	results.CommandMemory:   "the command's peak MiB",
	results.Written:         "written, MiB a minute",
	results.BytesRead:       "bytes read",
	results.BytesStored:     "bytes stored",
	results.BytesFetched:    "bytes fetched",
	results.BytesSent:       "bytes sent",
	results.LinkBytes:       "bytes between nodes",
	results.DiskBytes:       "bytes written",
	results.SentRate:        "kB sent a second",
	results.Elapsed:         "seconds",
	results.LongestWait:     "longest wait, s",
	results.Syncs:           "syncs in a row",
	results.MedianLag:       "median lag, s",
	results.HighestLag:      "highest lag, s",
	results.Promotion:       "from `promote` to the first confirm, s",
	results.CPURatio:        "CPU time, compared with no standby",
	results.Errors:          "errors",
	results.Repeats:         "repeats",
	results.Lost:            "lost",
	results.UsualSize:       "N",
	results.UsualTime:       "ms for N",
	results.TenfoldTime:     "ms for 10 N",
}

// number rounds a value to three significant digits from 100 on, and to two below.
func number(v float64) string {
	switch {
	case v == 0:
		return "0"
	case v < 0.995:
		return fmt.Sprintf("%.2f", v)
	case v < 9.95:
		return fmt.Sprintf("%.1f", v)
	}
	unit := max(math.Pow10(int(math.Log10(v))-2), 1)
	return thousands(int(math.Round(v/unit) * unit))
}

// ratio is number with another digit where the brokers are close.
func ratio(v float64) string {
	if v < 1.995 {
		return fmt.Sprintf("%.2f", v)
	}
	return number(v)
}

func thousands(n int) string {
	if n < 1000 {
		return strconv.Itoa(n)
	}
	return fmt.Sprintf("%s,%03d", thousands(n/1000), n%1000)
}

func value(figure results.Figure, v float64) string {
	switch {
	case figure == results.Errors || figure == results.Repeats || figure == results.Lost:
		return thousands(int(math.Round(v)))
	case figure == results.CPURatio:
		return ratio(v)
	case figure == results.LongestWait && v >= results.WaitLimit:
		return fmt.Sprint("over ", results.WaitLimit)
	}
	return number(v)
}

// spread returns the median of the runs, and their range unless it is too small to show. It is empty without runs.
func spread(figure results.Figure, runs results.Runs) string {
	if len(runs) == 0 {
		return ""
	}
	median, low, high := value(figure, runs.Median()), value(figure, slices.Min(runs)), value(figure, slices.Max(runs))
	if low == high {
		return median
	}
	return fmt.Sprintf("%s (%s–%s)", median, low, high)
}

// advantage returns how many times better our median is than theirs. Both need runs.
func advantage(figure results.Figure, ours, theirs results.Runs) float64 {
	if figure == results.Rate {
		return ours.Median() / theirs.Median()
	}
	return theirs.Median() / ours.Median()
}

// heading returns the unit of a figure for a column that has only that figure.
func heading(figure results.Figure) string {
	unit := units[figure]
	if figure == results.Rate || figure == results.P50 || figure == results.P99 {
		return unit
	}
	return strings.ToUpper(unit[:1]) + unit[1:]
}

// table holds the cells of a Markdown table. The first row is the head.
type table [][]string

func (t *table) add(cells ...string) { *t = append(*t, cells) }

// String leaves out the columns that have nothing below their head.
func (t table) String() string {
	var columns []int
	for i := range t[0] {
		if slices.ContainsFunc(t[1:], func(row []string) bool { return row[i] != "" }) {
			columns = append(columns, i)
		}
	}

	var out strings.Builder
	for n, row := range t {
		for _, i := range columns {
			out.WriteString("| " + row[i] + " ")
		}
		out.WriteString("|\n")
		if n == 0 {
			out.WriteString(strings.Repeat("|---", len(columns)) + "|\n")
		}
	}
	return out.String() + "\n"
}

// Summary returns a table with all figures of a part, or nothing if it has none.
func Summary(p *results.Part) string {
	if len(p.Cells) == 0 {
		return ""
	}

	figures := slices.Sorted(maps.Keys(units))
	t := table{{"Scenario", "Broker", "Trivium's rate / this"}}
	for _, figure := range figures {
		t[0] = append(t[0], heading(figure))
	}
	for _, c := range p.Cells {
		row := []string{c.Row, c.Broker, ""}
		ours, theirs := p.Get(c.Row, results.Trivium, results.Rate), c.Figures[results.Rate]
		if c.Broker != results.Trivium && len(ours) > 0 && len(theirs) > 0 {
			row[2] = fmt.Sprintf("%.2f", advantage(results.Rate, ours, theirs))
		}
		for _, figure := range figures {
			row = append(row, spread(figure, c.Figures[figure]))
		}
		t.add(row...)
	}
	return "\n" + t.String()
}
