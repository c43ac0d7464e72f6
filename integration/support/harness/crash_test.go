package harness

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
)

// recordedTest is a test whose errors and cleanups are kept for another test to inspect.
type recordedTest struct {
	testing.TB
	errors   []string
	cleanups []func()
}

func (r *recordedTest) Error(args ...any) { r.errors = append(r.errors, fmt.Sprint(args...)) }
func (r *recordedTest) Cleanup(fn func()) { r.cleanups = append(r.cleanups, fn) }

// end runs the cleanups and returns the errors.
func (r *recordedTest) end() string {
	for _, fn := range slices.Backward(r.cleanups) {
		fn()
	}
	return strings.Join(r.errors, "\n")
}

// fakeBroker returns a program that logs the ready line, and runs a shell command at SIGTERM.
func fakeBroker(t *testing.T, atSIGTERM string) string {
	path := filepath.Join(t.TempDir(), "broker")
	script := fmt.Sprintf("#!/bin/sh\ntrap '%s' TERM\necho %s\nwhile :; do sleep 0.02; done\n", atSIGTERM, readyLine)
	Must(t, os.WriteFile(path, []byte(script), 0o700))
	return path
}

func TestCrashAtSIGTERMFailsTheTest(t *testing.T) {
	const longLog = "yes log | head -n 100000; " // pushes the report out of the tail that is kept
	for _, tc := range []struct{ name, atSIGTERM, want string }{
		{"clean exit", "exit 0", ""},
		{"log line that mentions a panic", `echo "INF topic=panic: x"; exit 0`, ""},
		{"panic", `echo "panic: nil map"; exit 2`, "panic: nil map"},
		{"fatal error", `echo "fatal error: concurrent map writes"; exit 2`, "concurrent map writes"},
		{"data race", `echo "WARNING: DATA RACE"; ` + longLog + "exit 0", "DATA RACE"},
		{"silent exit with an error", "exit 1", "exit status 1"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			test := &recordedTest{TB: t}
			b := StartBinary(test, fakeBroker(t, tc.atSIGTERM))
			b.Stop()
			b.Run() // a restart must not hide the crash

			got := test.end()
			if (got == "") != (tc.want == "") || !strings.Contains(got, tc.want) {
				t.Errorf("errors of the test = %.200q, want %q", got, tc.want)
			}
		})
	}
}

func TestOnlyAnUnannouncedExitFailsTheTest(t *testing.T) {
	for _, announced := range []bool{false, true} {
		test := &recordedTest{TB: t}
		b := Start(test)
		Must(t, syscall.Kill(b.PID(), syscall.SIGKILL)) // as the kernel does when memory runs out
		<-b.Ended()
		if announced {
			b.ExpectExit()
		}

		if got := test.end(); (got == "") != announced {
			t.Errorf("announced: %v; errors of the test = %.200q, want some only for an unannounced exit", announced, got)
		}
	}
}
