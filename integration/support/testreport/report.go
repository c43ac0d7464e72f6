package main

import (
	"bufio"
	"encoding/json"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"
)

const module = "github.com/trivium-mq/trivium/"

// logLine matches the first line of a message from t.Log or t.Skip.
var logLine = regexp.MustCompile(`^\s+\S+\.go:\d+: (.+)`)

// event is one line of go test -json; see `go doc cmd/test2json`.
type event struct {
	Action  string
	Package string
	Test    string // empty in an event of the whole package
	Output  string
	// ImportPath identifies the build of a build-output event, and FailedBuild the one that has failed a package.
	ImportPath, FailedBuild string
}

func (e event) dir() string  { return strings.TrimPrefix(e.Package, module) }
func (e event) name() string { return e.dir() + " " + e.Test }

// report collects the results of one go test run. It is safe to call progress during read.
type report struct {
	out io.Writer
	// full gets the whole output of the failed packages.
	full io.Writer

	mu sync.Mutex
	// pending is each running package's output, less that of passed and skipped tests.
	pending  map[string][]event
	builds   map[string][]string // the compiler's output by event.ImportPath
	passed   int                 // top-level tests
	failed   map[string][]string // the names of top-level tests by package
	skipped  map[string][]event  // tests and subtests by reason
	failures []failure           // those of the packages that have ended
	printed  bool                // a result was printed since the last call of progress
}

func newReport(out, full io.Writer) *report {
	return &report{
		out:     out,
		full:    full,
		pending: map[string][]event{},
		builds:  map[string][]string{},
		failed:  map[string][]string{},
		skipped: map[string][]event{},
	}
}

// read consumes events until EOF and prints each package's result when it ends.
func (r *report) read(events io.Reader) error {
	lines := bufio.NewReader(events)
	for {
		line, err := lines.ReadBytes('\n')
		r.add(line)
		if err == io.EOF {
			return nil
		}
		if err != nil {
			return err
		}
	}
}

// add records one event. A line that is not JSON is printed unchanged.
func (r *report) add(line []byte) {
	r.mu.Lock()
	defer r.mu.Unlock()

	var e event
	switch {
	case json.Unmarshal(line, &e) != nil:
		fmt.Fprintf(r.out, "%s", line)
	case e.Action == "build-output":
		fmt.Fprint(r.full, e.Output)
		r.builds[e.ImportPath] = append(r.builds[e.ImportPath], strings.TrimSuffix(e.Output, "\n"))
	case e.Action == "output" && !strings.HasPrefix(e.Output, "=== "):
		r.pending[e.Package] = append(r.pending[e.Package], e)
	case e.Action == "pass" || e.Action == "fail" || e.Action == "skip":
		if e.Test == "" {
			r.endPackage(e)
		} else {
			r.endTest(e)
		}
	}
}

// progress prints a line if no package has ended since the last call, so that a slow machine does not seem to hang.
func (r *report) progress(elapsed time.Duration) {
	r.mu.Lock()
	defer r.mu.Unlock()

	if !r.printed {
		fmt.Fprintf(r.out, "  %.0f s: compiling and testing; %d tests have passed\n", elapsed.Seconds(), r.passed)
	}
	r.printed = false
}

func (r *report) endPackage(e event) {
	for _, line := range r.pending[e.Package] {
		if e.Action == "fail" {
			fmt.Fprint(r.full, line.Output)
		}
		if strings.HasPrefix(line.Output, "ok  \t") || strings.HasPrefix(line.Output, "FAIL\t") {
			fmt.Fprint(r.out, line.Output)
			r.printed = true
		}
	}

	if e.Action == "fail" {
		r.failures = append(r.failures, r.failuresOf(e)...)
	}
	delete(r.pending, e.Package)
}

// failuresOf returns the failed tests of a package with their own output. If no test explains the failure, as after a
// timeout, it returns the package itself with the output that is left.
func (r *report) failuresOf(e event) (list []failure) {
	byTest := map[string][]string{}
	var others []string
	for _, line := range r.pending[e.Package] {
		text := strings.TrimSuffix(line.Output, "\n")
		test, _, _ := strings.Cut(line.Test, "/")
		switch {
		case strings.HasPrefix(text, "--- FAIL: "+test+" "): // failure.print names the test
		case slices.Contains(r.failed[e.Package], test):
			byTest[test] = append(byTest[test], text)
		default:
			others = append(others, text)
		}
	}

	for _, test := range r.failed[e.Package] {
		list = append(list, failure{name: e.dir() + " " + test, lines: byTest[test]})
	}

	// The other output is mostly the log of a broker that all tests of the package have shared.
	panicAt := slices.IndexFunc(others, func(text string) bool { return strings.HasPrefix(text, "panic: ") })
	switch {
	case panicAt >= 0:
		list = append(list, failure{name: e.dir(), lines: others[panicAt:]})
	case len(list) == 0:
		list = append(list, failure{name: e.dir(), lines: slices.Concat(r.builds[e.FailedBuild], others)})
		delete(r.builds, e.FailedBuild) // one compile error can fail many packages
	}
	return list
}

func (r *report) endTest(e event) {
	switch topLevel := !strings.Contains(e.Test, "/"); {
	case e.Action == "skip":
		reason := r.skipReason(e)
		r.skipped[reason] = append(r.skipped[reason], e)
	case e.Action == "pass" && topLevel:
		r.passed++
	case e.Action == "fail" && topLevel:
		r.failed[e.Package] = append(r.failed[e.Package], e.Test)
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

// summarize prints the failed tests and the totals.
func (r *report) summarize() {
	skipped := 0
	for _, tests := range r.skipped {
		skipped += len(tests)
	}

	for _, f := range r.failures {
		f.print(r.out)
	}
	fmt.Fprintf(r.out, "\n%d passed, %d failed, %d skipped\n", r.passed, len(r.failures), skipped)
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
