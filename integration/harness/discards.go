package harness

import (
	"io"
	"net/http"
	"strconv"
	"strings"
	"testing"
)

// Discards returns the non-zero values of trivium_messages_discarded_total by reason.
func (a Addresses) Discards(t testing.TB) map[string]int {
	t.Helper()
	resp, err := http.Get("http://" + a.HTTP + "/metrics")
	Must(t, err)
	defer resp.Body.Close()
	page, err := io.ReadAll(resp.Body)
	Must(t, err)
	counts := map[string]int{}
	for line := range strings.Lines(string(page)) {
		if rest, ok := strings.CutPrefix(line, `trivium_messages_discarded_total{reason="`); ok {
			reason, value, _ := strings.Cut(rest, `"}`)
			n, err := strconv.ParseFloat(strings.TrimSpace(value), 64)
			Must(t, err)
			if n > 0 {
				counts[reason] = int(n)
			}
		}
	}
	return counts
}
