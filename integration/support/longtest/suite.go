package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"time"
)

// stopTimeout is how long the runner waits for make to stop after an interruption, and for a server that a suite has left
// running to close the suite's output.
const stopTimeout = 10 * time.Second

// runner runs suites in the checkout that is the working directory.
type runner struct {
	make    string // the program
	root    string // the absolute path of the checkout
	dir     string // the directory of the results and logs
	results string // the absolute path of the file of results
	fresh   bool   // no earlier result is trusted
}

func newRunner(program, dir string, fresh bool) (*runner, error) {
	root, err := os.Getwd()
	if err != nil {
		return nil, err
	}

	path, err := filepath.Abs(filepath.Join(dir, "results.jsonl"))
	if err != nil {
		return nil, err
	}

	r := &runner{
		make:    program,
		root:    root,
		dir:     dir,
		results: path,
		fresh:   fresh,
	}
	return r, os.MkdirAll(dir, 0o755)
}

// runAll runs the suites until ctx ends, and prints a summary. It goes on after a suite has failed, and returns an error
// unless all have passed.
func (r *runner) runAll(ctx context.Context, suites []string) error {
	began := time.Now()
	var ended results
	for _, suite := range suites {
		if ctx.Err() != nil {
			break
		}

		last, err := r.run(ctx, suite)
		if err != nil {
			return fmt.Errorf("suite %s: %w", suite, err)
		}
		fmt.Println("==", describe(last, began))
		ended = append(ended, last)
	}

	all, err := readResults(r.results)
	if err != nil {
		return err
	}
	return summarize(suites, ended, all, began)
}

// run runs a suite, unless it has passed before, and returns its result.
func (r *runner) run(ctx context.Context, suite string) (result, error) {
	run, err := r.prepare(suite)
	if err != nil {
		return result{}, err
	}

	earlier, ok, err := run.validPass(run.Subject)
	if ok || err != nil {
		return earlier, err
	}

	fmt.Printf("== %s starts; its output is also in %s\n", suite, run.Log)
	began := time.Now()
	outcome, err := r.runMake(ctx, run)
	if err != nil {
		return result{}, err
	}

	all, err := readResults(r.results)
	if err != nil {
		return result{}, err
	}
	return run.record(run.Subject, outcome, began, all.readsDocuments(run.Subject))
}

// prepare finds the sources and variables with which a suite would run now.
func (r *runner) prepare(suite string) (*suiteRun, error) {
	files, err := readCheckout(r.root)
	if err != nil {
		return nil, err
	}

	// The commands contain the value of each make variable that the suite uses, and no other. The version is left out,
	// because every commit changes it.
	dryRun := exec.Command(r.make, "--no-print-directory", "--dry-run", suite, "VERSION=")
	dryRun.Stderr = os.Stderr
	commands, err := dryRun.Output()
	if err != nil {
		return nil, fmt.Errorf("list its commands: %w", err)
	}

	return &suiteRun{
		Subject: subject{
			Suite:     suite,
			Sources:   files.Sources,
			Variables: hashVariables(string(commands)),
		},
		Checkout: files,
		Root:     r.root,
		Results:  r.results,
		Log:      filepath.Join(r.dir, suite+time.Now().Format("-20060102-150405.000.log")),
		Fresh:    r.fresh,
	}, nil
}

// runMake makes the target of a suite. It returns an error only if it cannot start make or keep the output.
func (r *runner) runMake(ctx context.Context, run *suiteRun) (outcome, error) {
	state, err := json.Marshal(run)
	if err != nil {
		return "", err
	}
	log, err := os.Create(run.Log)
	if err != nil {
		return "", err
	}

	cmd := exec.CommandContext(ctx, r.make, "--no-print-directory", "--jobs=1", run.Subject.Suite)
	cmd.Env = append(os.Environ(), suiteVariable+"="+string(state))
	cmd.Stdout = io.MultiWriter(log, os.Stdout)
	cmd.Stderr = cmd.Stdout
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) }
	cmd.WaitDelay = stopTimeout
	err = cmd.Run()

	switch {
	case ctx.Err() != nil:
		return interrupted, log.Close()
	case cmd.ProcessState == nil:
		return "", errors.Join(err, log.Close())
	case cmd.ProcessState.Success():
		return passed, log.Close()
	default:
		return failed, log.Close()
	}
}
