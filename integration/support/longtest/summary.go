package main

import (
	"cmp"
	"fmt"
	"time"
)

const timeLayout = "2006-01-02 at 15:04"

// describe returns a line about the result of a suite. began is the start of this process.
func describe(r result, began time.Time) string {
	line := fmt.Sprintf("%-26s %-11s %8v", r.Suite, r.Outcome, r.Duration.Round(time.Second))
	if r.Ended.Before(began) {
		return line + "  on " + r.Ended.Format(timeLayout) + ", not repeated"
	}
	return line
}

// summarize prints a line for each suite. ended has the results of the first suites, and the others have not run.
// A pass does not hide an earlier failure on the same sources, because an intermittent failure may be a fault of the broker.
// summarize returns an error unless all suites have passed.
func summarize(suites []string, ended, all results, began time.Time) error {
	fmt.Println("\nSummary")
	passes := 0
	for _, last := range ended {
		fmt.Println(describe(last, began))
		if last.Outcome == passed {
			passes++
		}

		for _, r := range all.unsuccessful(last.subject) {
			fmt.Printf("    on %s, after %v: %s: %s; see %s\n",
				r.Ended.Format(timeLayout), r.Duration.Round(time.Second), cmp.Or(r.Package, "the suite"), r.Outcome, r.Log)
		}
	}

	for _, suite := range suites[len(ended):] {
		fmt.Printf("%-26s not started\n", suite)
	}

	if passes < len(suites) {
		return fmt.Errorf("%d of %d suites have passed; the same command goes on with the others", passes, len(suites))
	}
	return nil
}
