package kernel

import (
	"os"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/rs/zerolog"
)

func TestDiscardWarningsAreRateLimited(t *testing.T) {
	var log strings.Builder
	d := NewDiscards(zerolog.New(&log))

	wantLines := func(after string, want int) {
		t.Helper()
		if got := strings.Count(log.String(), "\n"); got != want {
			t.Fatalf("warnings after %s: got %d, want %d:\n%s", after, got, want, &log)
		}
	}

	d.Add(DiscardExpired, 1, DiscardSource{Queue: "q"})
	wantLines("a configured discard", 0)
	for i := range 100 {
		d.Add(DiscardTooLarge, 2, DiscardSource{Client: "a", Topic: strconv.Itoa(i)})
	}
	wantLines("one client", 1)

	for i := range 100 {
		d.Add(DiscardTooLarge, 1, DiscardSource{Client: strconv.Itoa(i)})
	}
	wantLines("many clients", discardWarnSources)
	if got := d.Count(DiscardTooLarge); got != 300 {
		t.Errorf("count: got %d, want 300", got)
	}

	again := func() { d.Add(DiscardTooLarge, 1, DiscardSource{Client: "a"}) }
	if got := testing.AllocsPerRun(100, again); got != 0 {
		t.Errorf("allocations without a warning: got %v, want 0", got)
	}

	d.reasons[DiscardTooLarge].since = time.Now().Add(-discardWarnInterval)
	again()
	wantLines("the interval", discardWarnSources+1)
}

func TestDiscardReasonsAreDocumented(t *testing.T) {
	doc, err := os.ReadFile("../docs/reference/metrics.md")
	if err != nil {
		t.Fatal(err)
	}
	for i, r := range discardReasons {
		row := "| `" + r.label + "` | yes |"
		if r.warning == "" {
			row = "| `" + r.label + "` | no |"
		}
		if !strings.Contains(string(doc), row) {
			t.Errorf("reason %d: docs/reference/metrics.md lacks the row %q", i, row)
		}
	}
}
