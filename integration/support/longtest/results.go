package main

import (
	"bytes"
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"slices"
	"time"
)

type outcome string

const (
	passed      outcome = "passed"
	failed      outcome = "failed"
	interrupted outcome = "interrupted"
)

// subject says what has run. A result holds only for an equal subject.
type subject struct {
	Suite     string
	Sources   string // see checkout
	Variables string // the hash of the suite's commands and environment

	// These fields are empty for a whole suite.
	Package   string `json:",omitempty"` // the directory, relative to the checkout
	Arguments string `json:",omitempty"` // the hash of the test binary's arguments and environment
}

// result is one line in the file of results.
type result struct {
	subject
	Outcome   outcome
	Documents string `json:",omitempty"` // the hash of the documents, if a test has opened one
	Ended     time.Time
	Duration  time.Duration
	Log       string // the file with the suite's output
}

// results lists the oldest result first.
type results []result

// readResults reads a file of results, which need not exist.
func readResults(path string) (results, error) {
	content, err := os.ReadFile(path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}

	var list results
	for line := range bytes.Lines(content) {
		var r result
		if json.Unmarshal(line, &r) == nil { // the subject of a line that a crash has cut off runs again
			list = append(list, r)
		}
	}
	return list, nil
}

// appendResult adds a line to a file of results. Several processes may do so at once.
func appendResult(path string, r result) error {
	line, err := json.Marshal(r)
	if err != nil {
		return err
	}

	file, err := os.OpenFile(path, os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o644)
	if err != nil {
		return err
	}
	_, err = file.Write(append(line, '\n'))
	return errors.Join(err, file.Close())
}

// validPass returns the last result of a subject, if that is a pass and does not depend on other documents than these.
func (list results) validPass(s subject, documents string) (result, bool) {
	for _, r := range slices.Backward(list) {
		if r.subject == s {
			return r, r.Outcome == passed && (r.Documents == "" || r.Documents == documents)
		}
	}
	return result{}, false
}

// readsDocuments reports whether a package of a suite has opened a document.
func (list results) readsDocuments(suite subject) bool {
	return slices.ContainsFunc(list, func(r result) bool {
		return r.Suite == suite.Suite && r.Sources == suite.Sources && r.Documents != ""
	})
}

// unsuccessful returns the failures and interruptions of a suite and its packages on its sources, whatever the variables were.
func (list results) unsuccessful(suite subject) results {
	return slices.DeleteFunc(slices.Clone(list), func(r result) bool {
		return r.Suite != suite.Suite || r.Sources != suite.Sources || r.Outcome == passed
	})
}
