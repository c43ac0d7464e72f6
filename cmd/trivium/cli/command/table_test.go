package command

import (
	"testing"
	"time"
)

func TestListsRoundFiguresButNotCounts(t *testing.T) {
	for _, c := range []struct {
		field string
		value any
		want  string
	}{
		{"publish_rate", 1.0 / 3, "0.33"},
		{"publish_rate", 12345678.9, "12345678.9"},
		{"end_offset", int64(123456789012), "123456789012"},
		{"disk_bytes", int64(5 << 30), "5.0GiB"},
		{"recv_oct_details.rate", 2047.6, "2.0KiB"},
		{"recv_oct_details.rate", int64(0), "-"},
		{"publish_rate", int64(0), "-"},
		{"retention_ms", (7 * Day).Milliseconds(), "7d"},
		{"retention_ms", int64(-1), "forever"},
		{"age_ms", (90*time.Minute + 5*time.Second).Milliseconds(), "1h30m"},
		{"age_ms", int64(2543), "2.5s"},
		{"age_ms", int64(25), "25ms"},
		{"expiry_seconds", int64(0), "0"},
	} {
		if got := ListCell(c.field, c.value); got != c.want {
			t.Errorf("%s of %v: got %q, want %q", c.field, c.value, got, c.want)
		}
	}
}
