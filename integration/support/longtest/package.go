package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"
)

// runPackage runs the test binary of the package in the working directory, unless it has passed before. It returns an error
// if the tests fail. An interruption ends this process too, so that it leaves no result.
func runPackage(binary string, args []string) error {
	var run suiteRun
	if err := json.Unmarshal([]byte(os.Getenv(suiteVariable)), &run); err != nil {
		return fmt.Errorf("read %s: %w", suiteVariable, err)
	}

	// A test that runs make must not take part in this suite's results.
	if err := os.Unsetenv(suiteVariable); err != nil {
		return err
	}

	s, err := packageSubject(&run, args)
	if err != nil {
		return err
	}
	earlier, ok, err := run.validPass(s)
	if err != nil {
		return err
	}
	if ok {
		fmt.Printf("ok  \t%s is not repeated: it passed on %s\n", s.Package, earlier.Ended.Format(timeLayout))
		return nil
	}

	began := time.Now()
	readsDocuments, testErr := runTests(binary, args)
	o := passed
	if testErr != nil {
		o = failed
	}

	_, err = run.record(s, o, began, readsDocuments)
	return errors.Join(testErr, err)
}

func packageSubject(run *suiteRun, args []string) (subject, error) {
	dir, err := os.Getwd()
	if err != nil {
		return subject{}, err
	}

	s := run.Subject
	s.Arguments = hashVariables(args...)
	s.Package, err = filepath.Rel(run.Root, dir)
	return s, err
}

// runTests runs a test binary, and reports whether it has opened a document. The testing package lists the files that the
// tests open, for Go's own cache. Like that cache, this function does not see what other processes open.
func runTests(binary string, args []string) (readsDocuments bool, err error) {
	log := binary + ".opened" // go deletes the directory of the binary
	cmd := exec.Command(binary, append([]string{"-test.testlogfile=" + log}, args...)...)
	cmd.Stdout = os.Stdout
	cmd.Stderr = os.Stderr
	if err := cmd.Run(); err != nil {
		return false, err
	}

	content, err := os.ReadFile(log)
	if err != nil {
		return true, nil // TestMain has not started the tests, so it is unknown what was read
	}
	for line := range strings.Lines(string(content)) {
		path, isOpen := strings.CutPrefix(strings.TrimSpace(line), "open ")
		if isOpen && isDocument(path) {
			return true, nil
		}
	}
	return false, nil
}
