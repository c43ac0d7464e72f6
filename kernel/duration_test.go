package kernel

import (
	"testing"
	"time"
)

func TestParseDuration(t *testing.T) {
	for text, want := range map[string]time.Duration{
		"7d":    168 * time.Hour,
		"1d12h": 36 * time.Hour,
		"0d":    0,
		"90s":   90 * time.Second,
	} {
		if got, err := ParseDuration(text); err != nil || got != want {
			t.Errorf("ParseDuration(%q) = %v, %v, want %v", text, got, err, want)
		}
	}
	for _, text := range []string{"", "d", "-1d", "1.5d", "1d-1h", "1h1d", "1day", "200000d"} {
		if got, err := ParseDuration(text); err == nil {
			t.Errorf("ParseDuration(%q) = %v, want an error", text, got)
		}
	}
}

// RabbitMQ accepts any max-age, and users write a large one to mean "forever".
func TestParseAgeCapsLongAges(t *testing.T) {
	const want = 292 * 365 * 24 * time.Hour
	for _, text := range []string{"292Y", "1000Y", "99999999999Y"} {
		if got, ok := ParseAge(text); !ok || got != want {
			t.Errorf("ParseAge(%q) = %v, %v, want %v", text, got, ok, want)
		}
	}
}
