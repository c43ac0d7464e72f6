package access

import (
	"fmt"
	"regexp"
	"testing"
)

func TestLargePatternsStayWithinCache(t *testing.T) {
	var ps patterns
	var held []matcher
	for i := range 200 {
		held = append(held, ps.get(fmt.Sprintf("^q%d$|(?:abcdef){1000}", i)))
	}
	for i, m := range held {
		if m.re != nil {
			t.Fatalf("matcher %d holds a pattern of %d bytes, want at most %d", i, m.size(), maxHeld)
		}

		name := fmt.Sprint("q", i)
		own, _ := m.match(name)
		other, _ := m.match("other")
		if !own || other {
			t.Fatalf("matcher %d: want a match of %s alone", i, name)
		}
	}

	if ps.bytes > cacheBytes || len(ps.kept) == len(held) {
		t.Errorf("the cache holds %d patterns of %d bytes, want at most %d bytes", len(ps.kept), ps.bytes, cacheBytes)
	}
}

func TestDashInAClientIDFormsNoRange(t *testing.T) {
	for _, quote := range []func(string) string{quoteLiteral, quoteLevel, quoteBinding} {
		expanded := regexp.MustCompile(expand("^[{client_id}]$", "anna", "/", "a-z", quote))

		if expanded.MatchString("m") || !expanded.MatchString("-") {
			t.Errorf("got the expression %s, want one that matches a dash, and not m", expanded)
		}
	}
}
