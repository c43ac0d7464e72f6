package remote

import (
	"strings"
	"testing"
	"unicode/utf8"
)

func TestWrapBreaksOnlyBetweenWords(t *testing.T) {
	const text = "  Detail: Its consumers keep returning or rejecting messages." + nextLine + "Cause: queue 'größe' is full."
	for width := 20; width < 80; width++ {
		got := wrap(text, width)

		if strings.Join(strings.Fields(got), " ") != strings.Join(strings.Fields(text), " ") {
			t.Fatalf("width %d: got %q, want the same words", width, got)
		}
		for line := range strings.SplitSeq(got, "\n") {
			if utf8.RuneCountInString(line) > width {
				t.Errorf("width %d: got the line %q, want it to fit", width, line)
			}
		}
	}
}
