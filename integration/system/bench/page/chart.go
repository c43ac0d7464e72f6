package page

import (
	"fmt"
	"html"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/trivium-mq/trivium/integration/system/bench/results"
)

// The size of a chart and the edges of its plot area.
const (
	chartWidth, chartHeight = 640, 360
	plotLeft, plotRight     = 80, 610
	plotTop, plotBottom     = 70, 305
)

var chartColors = [2]string{"#1f6feb", "#e8590c"}

// chart is a line chart with two logarithmic axes.
type chart struct {
	xTitle string
	xs     []chartPoint // at least two, in increasing order
}

// chartPoint is a positive value on the horizontal axis.
type chartPoint struct {
	label string
	value float64
}

// chartLine has runs with positive values for each of a chart's xs. It joins their medians, and shows their ranges as bars.
type chartLine struct {
	name, color string
	dashed      bool
	ys          []results.Runs
}

// charts returns the documents of the charts by path. Their labels are rows of the part "sizes".
func (r *renderer) charts() map[string]string {
	c := chart{"Message size", []chartPoint{
		{"100 B", 100}, {"1 KiB", 1 << 10}, {"16 KiB", 16 << 10},
		{"64 KiB", 64 << 10}, {"256 KiB", 256 << 10}, {"1 MiB", 1 << 20},
	}}
	lines := func(figure results.Figure, suffix string, dashed bool) (list []chartLine) {
		for i, broker := range []string{results.Trivium, results.RabbitMQ} {
			line := chartLine{name: broker + suffix, color: chartColors[i], dashed: dashed}
			for _, x := range c.xs {
				runs := r.part("sizes").Get(x.label, broker, figure)
				if len(runs) == 0 || slices.Min(runs) <= 0 {
					r.fail("the part sizes has no positive %s of %s in the row %q", figure, broker, x.label)
					runs = results.Runs{1}
				}
				line.ys = append(line.ys, runs)
			}
			list = append(list, line)
		}
		return list
	}

	latencies := append(lines(results.P99, " p99", false), lines(results.P50, " p50", true)...)
	return map[string]string{
		imageDir + "/rate-by-size.svg":    c.svg("Messages per second", lines(results.Rate, "", false)),
		imageDir + "/latency-by-size.svg": c.svg("End-to-end latency at full rate, ms", latencies),
	}
}

// logScale returns a function that maps low..high logarithmically to start..end.
func logScale(low, high, start, end float64) func(float64) float64 {
	return func(v float64) float64 { return start + (end-start)*math.Log(v/low)/math.Log(high/low) }
}

// svg returns the chart as a document.
func (c chart) svg(title string, lines []chartLine) string {
	var ys []float64
	for _, line := range lines {
		ys = append(ys, slices.Concat(line.ys...)...)
	}
	low := int(math.Floor(math.Log10(slices.Min(ys))))
	high := max(int(math.Ceil(math.Log10(slices.Max(ys)))), low+1)
	toX := logScale(c.xs[0].value, c.xs[len(c.xs)-1].value, plotLeft, plotRight)
	toY := logScale(math.Pow10(low), math.Pow10(high), plotBottom, plotTop)

	var out svgWriter
	out.add(
		`<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 %d %d" font-family="sans-serif" font-size="12" fill="#24292f" role="img">`,
		chartWidth,
		chartHeight,
	)
	out.add(`<title>%s</title>`, html.EscapeString(title))
	out.add(`<rect width="100%%" height="100%%" fill="white"/>`)
	out.add(`<text x="%d" y="24" font-weight="bold">%s</text>`, plotLeft, html.EscapeString(title))
	out.text((plotLeft+plotRight)/2, plotBottom+42, "middle", c.xTitle)
	for power := low; power <= high; power++ {
		value := math.Pow10(power)
		label := strconv.FormatFloat(value, 'f', -1, 64)
		if power >= 0 {
			label = thousands(int(value))
		}
		out.polyline("#d0d7de", 1, false, plotLeft, toY(value), plotRight, toY(value))
		out.text(plotLeft-8, toY(value)+4, "end", label)
	}
	for _, point := range c.xs {
		x := toX(point.value)
		out.polyline("#eaeef2", 1, false, x, plotTop, x, plotBottom)
		out.text(x, plotBottom+20, "middle", point.label)
	}
	for i, line := range lines {
		var points []float64
		for j, runs := range line.ys {
			x, y := toX(c.xs[j].value), toY(runs.Median())
			out.polyline(line.color, 2, false, x, toY(slices.Min(runs)), x, toY(slices.Max(runs)))
			points = append(points, x, y)
			out.add(`<circle cx="%.1f" cy="%.1f" r="3" fill="%s"/>`, x, y, line.color)
		}
		out.polyline(line.color, 2, line.dashed, points...)
		legend := float64(plotLeft + 135*i)
		out.polyline(line.color, 2, line.dashed, legend, 46, legend+24, 46)
		out.text(legend+30, 50, "start", line.name)
	}
	out.add(`</svg>`)
	return out.String()
}

// svgWriter collects one element per line.
type svgWriter struct{ strings.Builder }

func (w *svgWriter) add(format string, args ...any) {
	w.WriteString(fmt.Sprintf(format, args...) + "\n")
}

func (w *svgWriter) text(x, y float64, anchor, content string) {
	w.add(`<text x="%.1f" y="%.1f" text-anchor="%s">%s</text>`, x, y, anchor, html.EscapeString(content))
}

// polyline draws a line through points, which holds x and y in turn.
func (w *svgWriter) polyline(color string, width int, dashed bool, points ...float64) {
	dashes := "none"
	if dashed {
		dashes = "5 4"
	}
	list := strings.Trim(fmt.Sprintf("%.1f", points), "[]")
	w.add(`<polyline points="%s" fill="none" stroke="%s" stroke-width="%d" stroke-dasharray="%s"/>`, list, color, width, dashes)
}
