// Command testreport runs a `go test -json` command line, and prints a line for each package. It ends with the
// failed tests, each with only its own output, and the totals.
//
//	testreport [-skipped FILE] [-failures FILE] go test -json ./...
//
// It fails if the command fails.
package main

import (
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/exec"
	"time"
)

// progressInterval is how often the report shows that it is still running.
const progressInterval = 15 * time.Second

func main() {
	skipFile := flag.String("skipped", "", "write every skipped test and its reason to this `file`")
	failureFile := flag.String("failures", "", "write the whole output of the failed packages to this `file`")
	flag.Parse()

	if err := run(flag.Args(), *skipFile, *failureFile); err != nil {
		fmt.Fprintln(os.Stderr, "FAIL:", err)
		os.Exit(1)
	}
}

func run(argv []string, skipFile, failureFile string) error {
	if len(argv) == 0 {
		return errors.New("usage: testreport [-skipped FILE] [-failures FILE] go test -json PACKAGES")
	}

	// The file is written as each package ends, so that it can be read during a long run and after an interrupted one.
	full := io.Discard
	if failureFile != "" {
		file, err := os.Create(failureFile)
		if err != nil {
			return err
		}
		defer file.Close()
		full = file
	}
	if os.Getenv("CI") != "" || failureFile == "" { // a CI system keeps only what is printed
		full = io.MultiWriter(full, os.Stdout)
	}

	r := newReport(os.Stdout, full)
	err := collect(argv, r)
	r.summarize()

	if skipFile != "" {
		err = errors.Join(err, os.WriteFile(skipFile, r.skipList(), 0o644))
		fmt.Println("Slow tests and other packages are left to make test-full and make test-long; see", skipFile)
	}
	if failureFile != "" && len(r.failures) > 0 {
		fmt.Println("The whole output of the failed packages is in", failureFile)
	}
	return err
}

// collect runs the command, and passes its events to r.
func collect(argv []string, r *report) error {
	cmd := exec.Command(argv[0], argv[1:]...)
	cmd.Stderr = os.Stderr
	events, err := cmd.StdoutPipe()
	if err != nil {
		return err
	}
	if err := cmd.Start(); err != nil {
		return err
	}

	done := make(chan error)
	go func() { done <- errors.Join(r.read(events), cmd.Wait()) }()

	for began, tick := time.Now(), time.Tick(progressInterval); ; {
		select {
		case err := <-done:
			return err
		case <-tick:
			r.progress(time.Since(began))
		}
	}
}
