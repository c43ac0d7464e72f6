// Command testreport runs a `go test -json` command line, prints the results as
// plain go test does, and ends with a summary of the slowest, skipped and failed tests.
//
//	testreport [-skipped FILE] go test -json ./...
//
// It fails if the command fails.
package main

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
)

func main() {
	skipFile := flag.String("skipped", "", "write every skipped test and its reason to this `file`")
	flag.Parse()
	if err := run(flag.Args(), *skipFile); err != nil {
		fmt.Fprintln(os.Stderr, "FAIL:", err)
		os.Exit(1)
	}
}

func run(argv []string, skipFile string) error {
	if len(argv) == 0 {
		return errors.New("usage: testreport [-skipped FILE] go test -json PACKAGES")
	}
	cmd := exec.Command(argv[0], argv[1:]...)
	cmd.Stderr = os.Stderr
	events, err := cmd.StdoutPipe()
	if err != nil {
		return err
	}
	if err := cmd.Start(); err != nil {
		return err
	}
	r := newReport(os.Stdout)
	err = errors.Join(r.read(events), cmd.Wait())
	r.summarize()
	if skipFile != "" {
		err = errors.Join(err, os.WriteFile(skipFile, r.skipList(), 0o644))
		fmt.Println("Every skipped test is listed in", skipFile)
	}
	return err
}
