package invariants

import (
	"fmt"
	"runtime"
	"strings"
	"testing"
	"time"
)

func TestNoWaitReportsTheStackOfAWait(t *testing.T) {
	reports := make(chan string, 1)
	var w NoWait
	w.begin("the test", func(holds bool, format string, args ...any) {
		if !holds && len(reports) == 0 {
			reports <- fmt.Sprintf(format, args...)
		}
	})

	report := <-reports
	w.End()

	for _, want := range []string{"during the test", "chan receive", t.Name()} {
		if !strings.Contains(report, want) {
			t.Errorf("got the report %q, want one with %q", report, want)
		}
	}
}

func TestNoWaitAllowsSlowWorkAndLaterWaits(t *testing.T) {
	verdicts := make(chan bool, 1000)
	var w NoWait
	w.begin("the test", func(holds bool, _ string, _ ...any) { verdicts <- holds })

	for len(verdicts) == 0 {
		runtime.Gosched() // work that lasts until an inspection
	}
	w.End()
	<-time.After(2 * inspectEvery)

	for len(verdicts) > 0 {
		if !<-verdicts {
			t.Error("got a breach, want none")
		}
	}
}
