package problem

import (
	"fmt"
	"strings"
)

// askOperator is the advice for a user who can do nothing about a problem.
const askOperator = "Tell the operator of the cluster."

// example returns a sentence such as " For example: queue 'a', user 'b'.". pairs alternates labels and names. Pairs
// with an empty name are skipped.
func example(pairs ...string) string {
	var parts []string
	for i := 0; i < len(pairs); i += 2 {
		if pairs[i+1] != "" {
			parts = append(parts, fmt.Sprintf("%s '%s'", pairs[i], pairs[i+1]))
		}
	}
	if len(parts) == 0 {
		return ""
	}
	return " For example: " + strings.Join(parts, ", ") + "."
}

func messages(n int64) string { return counted(n, "message") }

func counted(n int64, noun string) string {
	if n == 1 {
		return "1 " + noun
	}
	return fmt.Sprintf("%d %ss", n, noun)
}

// capitalized returns an ASCII text, which must not be empty, with a capital first letter.
func capitalized(text string) string { return strings.ToUpper(text[:1]) + text[1:] }
