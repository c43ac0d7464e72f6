package bench

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/cmd/trivium/bench"
	"github.com/trivium-mq/trivium/integration/harness"
)

var (
	csvFile  = flag.String("csv", "", "file to which BenchmarkSweep writes its results")
	chartDir = flag.String("charts", "", "directory in which BenchmarkSweep draws SVG charts")
)

// sweepLoad is a row of BenchmarkSweep.
type sweepLoad struct {
	series      string // the chart that it belongs to
	size        int
	outstanding int // per publisher
	queues      int
	rate        int // 0 is unlimited
}

var sweepLoads = []sweepLoad{
	{"size", 100, 1000, 1, 0},
	{"size", 1 << 10, 1000, 1, 0},
	{"size", 16 << 10, 200, 1, 0},
	{"size", 64 << 10, 50, 1, 0},
	{"size", 256 << 10, 16, 1, 0},
	{"size", 1 << 20, 8, 1, 0},
	{"low-rate", 100, 1000, 1, 30},
	{"queues", 100, 1000, 10, 0},
	{"queues", 100, 1000, 100, 0},
	{"queues", 100, 1000, 1000, 0},
}

func (l sweepLoad) title() string {
	switch {
	case l.rate > 0:
		return fmt.Sprintf("%s at %d msg/s", sizeLabel(l.size), l.rate)
	case l.queues > 1:
		return fmt.Sprintf("%s, %s queues", sizeLabel(l.size), thousands(l.queues))
	}
	return sizeLabel(l.size)
}

func sizeLabel(size int) string {
	switch {
	case size >= 1<<20:
		return fmt.Sprint(size>>20, " MiB")
	case size >= 1<<10:
		return fmt.Sprint(size>>10, " KiB")
	}
	return fmt.Sprint(size, " B")
}

func thousands(n int) string {
	if n < 1000 {
		return strconv.Itoa(n)
	}
	return fmt.Sprintf("%s,%03d", thousands(n/1000), n%1000)
}

// sweepRun is the result of one run.
type sweepRun struct {
	bench.Result
	writtenPerByte float64 // bytes passed to the disk in the run and the pause after it, per payload byte
}

// sweepRow holds the runs of both brokers under one load.
type sweepRow struct {
	sweepLoad
	results [2][]sweepRun
}

// sweepFigure is a column of the table and of the CSV file.
type sweepFigure struct {
	title, field string
	digits       int
	value        func(sweepRun) float64
}

var (
	rateFigure    = sweepFigure{"msg/s", "messages_per_second", 0, func(r sweepRun) float64 { return r.Rate }}
	p50Figure     = sweepFigure{"p50 ms", "p50_ms", 2, func(r sweepRun) float64 { return r.P50 }}
	p99Figure     = sweepFigure{"p99 ms", "p99_ms", 1, func(r sweepRun) float64 { return r.P99 }}
	writtenFigure = sweepFigure{"Bytes written per payload byte", "written_per_byte", 2, func(r sweepRun) float64 { return r.writtenPerByte }}
	cpuFigure     = sweepFigure{"CPU µs per message", "cpu_us_per_message", 1, func(r sweepRun) float64 { return r.CPUMicros }}
	sweepFigures  = []sweepFigure{rateFigure, p50Figure, p99Figure, writtenFigure, cpuFigure}
)

// BenchmarkSweep compares one node with RabbitMQ, or with the build that -baseline names, across
// message sizes and queue counts. It uses quorum queues, confirms and manual acks. Latency is from
// the publish to the delivery.
func BenchmarkSweep(b *testing.B) {
	pair := [2]target{triviumTarget(b, "Trivium", harness.Binary(b))}
	if *baseline != "" {
		pair[1] = triviumTarget(b, "Baseline", *baseline)
	} else {
		pair[1] = rabbitMQTargets(b, 1)[0]
	}
	names := [2]string{pair[0].name, pair[1].name}
	columns := []string{names[0] + " / " + names[1] + " (ratio)"}
	for _, f := range sweepFigures {
		columns = append(columns, f.title)
	}
	printHeader(columns...)
	var rows []sweepRow
	for _, load := range sweepLoads {
		if !selected(b, load.title()) {
			continue
		}
		rounds := *runs
		if load.queues >= 1000 {
			rounds = 1 // RabbitMQ takes long to declare so many
		}
		row := sweepRow{load, alternate(rounds, func(i int) sweepRun { return load.run(b, pair[i]) })}
		row.print()
		rows = append(rows, row)
		if *csvFile != "" {
			writeFile(b, *csvFile, sweepCSV(names, rows))
		}
	}
	if *chartDir != "" {
		drawSweep(b, names, rows)
	}
}

func (l sweepLoad) run(b *testing.B, t target) sweepRun {
	connections := 2
	if l.rate > 0 {
		connections = 1
	}
	args := fmt.Sprintf("%s --size %d --outstanding %d --queues %d --rate %d --publishers %d --consumers %[6]d",
		duration(2), l.size, l.outstanding, l.queues, l.rate, connections)
	before := t.WrittenBytes()
	r := t.run(b, "amqp-live", strings.Fields(args)...)
	if r.Lost > 0 || r.Duplicates > 0 {
		b.Fatalf("%s, %s: %d messages were lost and %d repeated", t.name, l.title(), r.Lost, r.Duplicates)
	}
	pause := 200 * time.Millisecond
	if l.series == "size" {
		pause = 1100 * time.Millisecond // after large batches, Trivium's last flush waits a second for its log file to fill
	}
	written := awaitIdleDisk(t, pause) - before
	return sweepRun{r, float64(written) / float64(r.Confirmed) / float64(l.size)}
}

// awaitIdleDisk waits for a broker's background writes, so that they count for this run and do not
// slow the next. It returns the bytes that the broker has written.
func awaitIdleDisk(t target, pause time.Duration) int64 {
	written := t.WrittenBytes()
	for range 5 {
		<-time.After(pause)
		before := written
		written = t.WrittenBytes()
		if written-before < 1<<20 {
			break
		}
	}
	return written
}

func (r sweepRow) print() {
	cells := []string{r.title()}
	for _, f := range sweepFigures {
		ours, theirs := median(r.results[0], f.value), median(r.results[1], f.value)
		cell := fmt.Sprintf("%.*f / %.*f (%.2f)", f.digits, ours, f.digits, theirs, ours/theirs)
		if f.field == writtenFigure.field && r.size < 1<<10 {
			cell = "" // headers and declarations outweigh the payload
		}
		cells = append(cells, cell)
	}
	printRow(cells...)
}

func sweepCSV(names [2]string, rows []sweepRow) string {
	lines := []string{"series,size_bytes,queues,broker"}
	for _, f := range sweepFigures {
		lines[0] += "," + f.field
	}
	for _, r := range rows {
		for i, name := range names {
			line := fmt.Sprintf("%s,%d,%d,%s", r.series, r.size, r.queues, name)
			for _, f := range sweepFigures {
				line += fmt.Sprintf(",%.3f", median(r.results[i], f.value))
			}
			lines = append(lines, line)
		}
	}
	return strings.Join(lines, "\n") + "\n"
}

// drawSweep writes charts of rate and latency against message size and against queue count.
func drawSweep(b *testing.B, names [2]string, rows []sweepRow) {
	for _, axis := range []struct {
		series, title string
		label         func(int) string
		x             func(sweepRow) int
	}{
		{"size", "Message size", sizeLabel, func(r sweepRow) int { return r.size }},
		{"queues", "Queues, with messages of 100 B", thousands, func(r sweepRow) int { return r.queues }},
	} {
		c := chart{xTitle: axis.title, xLabel: axis.label}
		var drawn []sweepRow
		for _, r := range rows {
			if r.series == axis.series || r.sweepLoad == sweepLoads[0] {
				drawn = append(drawn, r)
				c.xs = append(c.xs, axis.x(r))
			}
		}
		if len(drawn) < 2 {
			continue
		}
		lines := func(f sweepFigure, suffix string, dashed bool) (list []chartLine) {
			for i, name := range names {
				line := chartLine{name: name + suffix, color: chartColors[i], dashed: dashed}
				for _, r := range drawn {
					line.ys = append(line.ys, median(r.results[i], f.value))
				}
				list = append(list, line)
			}
			return list
		}
		writeFile(b, filepath.Join(*chartDir, "rate-by-"+axis.series+".svg"), c.svg("Messages per second", lines(rateFigure, "", false)))
		latencies := append(lines(p99Figure, " p99", false), lines(p50Figure, " p50", true)...)
		writeFile(b, filepath.Join(*chartDir, "latency-by-"+axis.series+".svg"), c.svg("End-to-end latency at that rate, ms", latencies))
	}
}

func writeFile(b *testing.B, name, content string) {
	harness.Must(b, os.MkdirAll(filepath.Dir(name), 0o755))
	harness.Must(b, os.WriteFile(name, []byte(content), 0o644))
}
