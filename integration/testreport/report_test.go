package main

import (
	"strings"
	"testing"
)

func TestReport(t *testing.T) {
	const events = `not JSON
{"Action":"build-output","Output":"c.go:1:1: syntax error\n"}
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
{"Action":"output","Package":"b","Test":"TestHang","Output":"panic: test timed out\n"}
{"Action":"output","Package":"b","Output":"FAIL\tb\t9s\n"}
{"Action":"fail","Package":"b"}
`
	const want = `not JSON
c.go:1:1: syntax error
ok  	a	1.5s
    b_test.go:1: got 1, want 2
panic: test timed out
FAIL	b	9s

Slowest:
  a TestPass (1.5s)
Skipped 1: needs root
  b TestSkip
Failed: b TestFail
  b_test.go:1: got 1, want 2
1 passed, 1 failed, 1 skipped
`
	var out strings.Builder
	r := newReport(&out)
	if err := r.read(strings.NewReader(events)); err != nil {
		t.Fatal(err)
	}
	r.summarize()
	if got := out.String(); got != want {
		t.Errorf("report: got\n%s\nwant\n%s", got, want)
	}
	if got, want := string(r.skipList()), "b TestSkip: needs root\n"; got != want {
		t.Errorf("skip list: got %q, want %q", got, want)
	}
}

func TestFailedCommandFailsTheRun(t *testing.T) {
	if err := run([]string{"/bin/sh", "-c", "exit 1"}, ""); err == nil {
		t.Error("run of a command that exits with 1: got nil, want an error")
	}
}
