package corruption

import (
	"bytes"
	"fmt"
	"os"
	"regexp"
	"testing"
)

// A corrupt last frame cannot be told from an interrupted write. The node starts
// without it, warns, and keeps the bytes.
func TestCorruptLastFrameIsSavedWithWarning(t *testing.T) {
	const count = 20
	b := filling(t, count)
	b.Kill()
	log, last := files(t, b, "wal/*.wal")[0], numbered(count-1, false)
	data, err := os.ReadFile(log)
	must(t, err)
	flip(t, log, int64(len(bytes.TrimRight(data, "\x00"))-1))
	data, err = os.ReadFile(log)
	must(t, err)
	b.Run()

	name := files(t, b, "wal/*.truncated")[0]
	saved, err := os.ReadFile(name)
	must(t, err)
	offset := bytes.LastIndex(data, saved)
	line := regexp.MustCompile(`.*truncated the write-ahead log.*`).FindString(b.Output())
	for _, want := range []string{
		`warn|WRN`, `file\W*` + regexp.QuoteMeta(log), regexp.QuoteMeta(name),
		fmt.Sprintf(`offset\W+%d\b`, offset), fmt.Sprintf(`bytes\W+%d\b`, len(saved)),
	} {
		if !regexp.MustCompile(want).MatchString(line) {
			t.Errorf("log line = %q, want a match for %s", line, want)
		}
	}

	want := count
	if bytes.Contains(saved, last[:len(last)-1]) { // unless a metadata write came last
		want--
	}
	if got := held(t, b); got != want {
		t.Errorf("queue has %d messages, want %d", got, want)
	}
}
