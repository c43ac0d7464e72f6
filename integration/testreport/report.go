package main

import (
	"bufio"
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"regexp"
	"slices"
	"strings"
)

const (
	module       = "github.com/trivium-mq/trivium/"
	slowestShown = 5
	namesShown   = 3 // per skip reason; more tests are counted by package
	// messagesShown is the number of messages of a failed test that the summary repeats.
	messagesShown = 10
)

// logLine matches the first line of a message from t.Log or t.Skip.
var logLine = regexp.MustCompile(`^\s+\S+\.go:\d+: (.+)`)

// event is one line of go test -json; see `go doc cmd/test2json`.
type event struct {
	Action  string
	Package string
	Test    string // empty in an event of the whole package
	Output  string
	Elapsed float64 // seconds
}

func (e event) dir() string  { return strings.TrimPrefix(e.Package, module) }
func (e event) name() string { return e.dir() + " " + e.Test }

// report collects the results of one go test run.
type report struct {
	out io.Writer
	// pending is each running package's output, less that of passed and skipped tests.
	pending        map[string][]event
	passed, failed []event            // top-level tests
	skipped        map[string][]event // tests and subtests by reason
	// messages holds the first line of each message of the failed tests, by event.name.
	messages map[string][]string
}

func newReport(out io.Writer) *report {
	return &report{out: out, pending: map[string][]event{}, skipped: map[string][]event{}, messages: map[string][]string{}}
}

// read consumes events until EOF and prints each package's result when it ends.
// Lines that are not JSON are printed unchanged.
func (r *report) read(events io.Reader) error {
	lines := bufio.NewReader(events)
	for {
		line, err := lines.ReadBytes('\n')
		var e event
		switch {
		case json.Unmarshal(line, &e) != nil:
			fmt.Fprintf(r.out, "%s", line)
		case e.Action == "build-output":
			fmt.Fprint(r.out, e.Output)
		case e.Action == "output" && !strings.HasPrefix(e.Output, "=== "):
			r.pending[e.Package] = append(r.pending[e.Package], e)
		case e.Action == "pass" || e.Action == "fail" || e.Action == "skip":
			if e.Test == "" {
				r.endPackage(e)
			} else {
				r.endTest(e)
			}
		}
		if err == io.EOF {
			return nil
		}
		if err != nil {
			return err
		}
	}
}

func (r *report) endPackage(e event) {
	for _, line := range r.pending[e.Package] {
		if e.Action == "fail" || strings.HasPrefix(line.Output, "ok  \t") {
			fmt.Fprint(r.out, line.Output)
		}
	}
	delete(r.pending, e.Package)
}

func (r *report) endTest(e event) {
	switch topLevel := !strings.Contains(e.Test, "/"); {
	case e.Action == "skip":
		reason := r.skipReason(e)
		r.skipped[reason] = append(r.skipped[reason], e)
	case e.Action == "pass" && topLevel:
		r.passed = append(r.passed, e)
	case e.Action == "fail" && topLevel:
		r.failed = append(r.failed, e)
		r.messages[e.name()] = r.messagesOf(e)
	}
	if e.Action != "fail" {
		r.pending[e.Package] = slices.DeleteFunc(r.pending[e.Package], func(line event) bool { return line.Test == e.Test })
	}
}

// skipReason returns the last message that the test logged.
func (r *report) skipReason(e event) string {
	for _, line := range slices.Backward(r.pending[e.Package]) {
		if m := logLine.FindStringSubmatch(line.Output); m != nil && line.Test == e.Test {
			return m[1]
		}
	}
	return "no reason given"
}

// messagesOf returns the first line of each message that a test and its failed subtests logged.
func (r *report) messagesOf(e event) []string {
	var messages []string
	for _, line := range r.pending[e.Package] {
		test, _, _ := strings.Cut(line.Test, "/")
		if test == e.Test && logLine.MatchString(line.Output) {
			messages = append(messages, strings.TrimSpace(line.Output))
		}
	}
	return messages
}

// summarize ends with the messages of the failed tests. In the output above, broker logs follow
// them, and a CI system may keep only the end of it.
func (r *report) summarize() {
	fmt.Fprintln(r.out, "\nSlowest:")
	slices.SortStableFunc(r.passed, func(a, b event) int { return cmp.Compare(b.Elapsed, a.Elapsed) })
	for _, e := range r.passed[:min(slowestShown, len(r.passed))] {
		fmt.Fprintf(r.out, "  %s (%.1fs)\n", e.name(), e.Elapsed)
	}
	skipped := 0
	for _, reason := range slices.Sorted(maps.Keys(r.skipped)) {
		tests := r.skipped[reason]
		skipped += len(tests)
		fmt.Fprintf(r.out, "Skipped %d: %s\n", len(tests), reason)
		for row := range slices.Chunk(describe(tests), 4) {
			fmt.Fprintf(r.out, "  %s\n", strings.Join(row, ", "))
		}
	}
	for _, e := range r.failed {
		fmt.Fprintln(r.out, "Failed:", e.name())
		messages := r.messages[e.name()]
		if len(messages) > messagesShown {
			messages = slices.Concat(messages[:messagesShown/2], []string{"..."}, messages[len(messages)-messagesShown/2:])
		}
		for _, message := range messages {
			fmt.Fprintf(r.out, "  %.400s\n", message)
		}
	}
	fmt.Fprintf(r.out, "%d passed, %d failed, %d skipped\n", len(r.passed), len(r.failed), skipped)
}

// describe names the tests or, if there are many, their packages with counts.
func describe(tests []event) []string {
	var names []string
	if len(tests) <= namesShown {
		for _, e := range tests {
			names = append(names, e.name())
		}
		return names
	}
	counts := map[string]int{}
	for _, e := range tests {
		counts[e.dir()]++
	}
	for _, dir := range slices.Sorted(maps.Keys(counts)) {
		names = append(names, fmt.Sprintf("%s (%d)", dir, counts[dir]))
	}
	return names
}

// skipList returns one line for each skipped test, sorted by package and name.
func (r *report) skipList() []byte {
	var lines []string
	for reason, tests := range r.skipped {
		for _, e := range tests {
			lines = append(lines, e.name()+": "+reason+"\n")
		}
	}
	slices.Sort(lines)
	return []byte(strings.Join(lines, ""))
}
