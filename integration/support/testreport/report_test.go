package main

import (
	"fmt"
	"strings"
	"testing"
)

func TestReport(t *testing.T) {
	const events = `not JSON
{"Action":"build-output","ImportPath":"c.test","Output":"c.go:1:1: syntax error\n"}
{"Action":"output","Package":"c","Output":"FAIL\tc [build failed]\n"}
{"Action":"fail","Package":"c","FailedBuild":"c.test"}
{"Action":"output","Package":"a","Test":"TestPass","Output":"    a_test.go:1: hidden\n"}
{"Action":"pass","Package":"a","Test":"TestPass","Elapsed":1.5}
{"Action":"output","Package":"b","Test":"TestFail","Output":"=== RUN   TestFail\n"}
{"Action":"output","Package":"b","Test":"TestFail","Output":"    b_test.go:1: got 1, want 2\n"}
{"Action":"fail","Package":"b","Test":"TestFail"}
{"Action":"output","Package":"b","Test":"TestSkip","Output":"    b_test.go:2: needs root\n"}
{"Action":"output","Package":"b","Test":"TestSkip","Output":"--- SKIP: TestSkip (0.00s)\n"}
{"Action":"skip","Package":"b","Test":"TestSkip"}
{"Action":"output","Package":"a","Output":"PASS\n"}
{"Action":"output","Package":"a","Output":"ok  \ta\t1.5s\n"}
{"Action":"pass","Package":"a"}
{"Action":"output","Package":"b","Output":"the log of a shared broker\n"}
{"Action":"output","Package":"b","Test":"TestHang","Output":"panic: test timed out\n"}
{"Action":"output","Package":"b","Output":"FAIL\tb\t9s\n"}
{"Action":"fail","Package":"b"}
`

	const want = `not JSON
FAIL	c [build failed]
ok  	a	1.5s
FAIL	b	9s

Failed: c
c.go:1:1: syntax error
FAIL	c [build failed]

Failed: b TestFail
    b_test.go:1: got 1, want 2

Failed: b
panic: test timed out
FAIL	b	9s

1 passed, 3 failed, 1 skipped
`

	var out, full strings.Builder
	r := newReport(&out, &full)

	if err := r.read(strings.NewReader(events)); err != nil {
		t.Fatal(err)
	}
	r.summarize()
	if got := out.String(); got != want {
		t.Errorf("report: got\n%s\nwant\n%s", got, want)
	}
	if got, want := full.String(), "the log of a shared broker"; !strings.Contains(got, want) {
		t.Errorf("the whole output: got %q, want it to contain %q", got, want)
	}
	if got, want := string(r.skipList()), "b TestSkip: needs root\n"; got != want {
		t.Errorf("skip list: got %q, want %q", got, want)
	}
}

func TestLongLogOfAFailedTestIsShortened(t *testing.T) {
	f := failure{name: "a TestFail", lines: []string{"    a_test.go:1: got 1, want 2", "    process.go:1: output of the broker:"}}
	for i := range 500 {
		f.lines = append(f.lines, fmt.Sprint("        line ", i))
	}

	var out strings.Builder
	f.print(&out)

	got := out.String()
	if strings.Count(got, "\n") > 2*linesShown || !strings.Contains(got, "want 2") || !strings.Contains(got, "line 499") {
		t.Errorf("got\n%s\nwant at most %d lines, with the message and the end of the log", got, 2*linesShown)
	}
}

func TestFailedCommandFailsTheRun(t *testing.T) {
	if err := run([]string{"/bin/sh", "-c", "exit 1"}, "", ""); err == nil {
		t.Error("run of a command that exits with 1: got nil, want an error")
	}
}
