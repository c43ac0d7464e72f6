package server

import (
	"testing"

	"golang.org/x/sys/unix"
)

func TestOnlyAProcessThatWouldDumpAgainstItsLimitBecomesUndumpable(t *testing.T) {
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	var limit unix.Rlimit
	must(unix.Getrlimit(unix.RLIMIT_CORE, &limit))
	must(unix.Setrlimit(unix.RLIMIT_CORE, &unix.Rlimit{Max: limit.Max}))
	t.Cleanup(func() { must(unix.Setrlimit(unix.RLIMIT_CORE, &limit)) })

	for traceback, want := range map[string]int{"single": 1, "crash": 0} {
		t.Setenv("GOTRACEBACK", traceback)
		must(preventCoreDump())

		got, err := unix.PrctlRetInt(unix.PR_GET_DUMPABLE, 0, 0, 0, 0)
		must(err)
		must(unix.Prctl(unix.PR_SET_DUMPABLE, 1, 0, 0, 0))
		if got != want {
			t.Errorf("GOTRACEBACK=%s: got dumpable %d, want %d", traceback, got, want)
		}
	}
}
