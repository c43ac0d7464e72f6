package main

import (
	"fmt"
	"io"
	"slices"
	"strings"
)

// The summary shortens the output of a failure to this many messages, lines of a message and bytes of a line.
const (
	messagesShown = 10
	linesShown    = 16
	bytesShown    = 400
)

// failure is a failed top-level test, or a package that has failed for another reason, such as a compile error.
type failure struct {
	name  string
	lines []string // its own output, without line ends
}

// print writes the failure's name and its shortened output.
func (f failure) print(out io.Writer) {
	fmt.Fprintln(out, "\nFailed:", f.name)
	for _, message := range shorten(f.messages(), messagesShown, []string{"    ..."}) {
		for _, line := range shorten(message, linesShown, "        ...") {
			fmt.Fprintf(out, "%.*s\n", bytesShown, line)
		}
	}
}

// messages splits the output at each call of t.Log or t.Error, each failed subtest and each panic.
func (f failure) messages() (list [][]string) {
	for _, line := range f.lines {
		begins := logLine.MatchString(line) || strings.Contains(line, "--- FAIL: ") || strings.HasPrefix(line, "panic: ")
		if begins || len(list) == 0 {
			list = append(list, nil)
		}
		list[len(list)-1] = append(list[len(list)-1], line)
	}
	return list
}

// shorten replaces the middle of a list with gap if it has more than most elements.
func shorten[T any](list []T, most int, gap T) []T {
	if len(list) <= most {
		return list
	}
	return slices.Concat(list[:most/2], []T{gap}, list[len(list)-most/2:])
}
