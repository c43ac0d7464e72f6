package main

import (
	"fmt"
	"time"
)

// suiteVariable names the environment variable that holds the suiteRun, as JSON, while a suite runs. If it is set, the
// Makefile adds the flag -exec to each `go test`.
const suiteVariable = "LONG_SUITE_RUN"

// unknownDocuments takes the place of the documents' hash in a result that holds for no version of them.
const unknownDocuments = "unknown"

// suiteRun describes one run of a suite, to the runner and to the processes that run its packages.
type suiteRun struct {
	Subject  subject
	Checkout checkout // at the start of the run
	Root     string   // the absolute path of the checkout
	Results  string   // the absolute path of the file of results
	Log      string   // the file with the suite's output
	Fresh    bool     // no earlier result is trusted
}

// validPass returns the earlier result because of which the suite, or one of its packages, need not run.
func (run *suiteRun) validPass(s subject) (r result, ok bool, err error) {
	if run.Fresh {
		return result{}, false, nil
	}

	all, err := readResults(run.Results)
	if err != nil {
		return result{}, false, err
	}
	r, ok = all.validPass(s, run.Checkout.Documents)
	return r, ok, nil
}

// record stores the result of the suite or of one of its packages, and returns it. If the files that the tests depend on
// have changed since the start of the suite, it is unknown which of them were tested, and no later run trusts the pass.
func (run *suiteRun) record(s subject, o outcome, began time.Time, readsDocuments bool) (result, error) {
	r := result{
		subject:  s,
		Outcome:  o,
		Ended:    time.Now(),
		Duration: time.Since(began),
		Log:      run.Log,
	}
	if readsDocuments {
		r.Documents = run.Checkout.Documents
	}

	now, err := readCheckout(run.Root)
	if err != nil {
		return r, err
	}

	if o == passed && now.Sources != s.Sources {
		fmt.Println("The sources have changed while the tests ran, so the tests will run again next time.")
		return r, nil
	}

	// This result is stored, because the suite learns only from its packages' results that it depends on the documents.
	if o == passed && readsDocuments && now.Documents != r.Documents {
		fmt.Println("The documents have changed while the tests ran, so the tests will run again next time.")
		r.Documents = unknownDocuments
	}
	return r, appendResult(run.Results, r)
}
