package mqttstring

import (
	"strings"
	"testing"
	"unicode/utf8"
)

// The ranges are those of MQTT 5 section 1.5.4.
func TestEveryCodePointFollowsTheSpecification(t *testing.T) {
	for r := range utf8.MaxRune + 1 {
		disallowed := r <= 0x1F || (r >= 0x7F && r <= 0x9F) || (r >= 0xFDD0 && r <= 0xFDEF) || r&0xFFFE == 0xFFFE
		text, want := string(r), string(r)
		if disallowed {
			want = "\uFFFD"
		}

		if valid, got := Valid([]byte(text)), ToValid(text); valid == disallowed || got != want {
			t.Fatalf("%U: got valid %v and %+q, want %v and %+q", r, valid, got, !disallowed, want)
		}
	}
}

func TestCutStringEndsInAReplacement(t *testing.T) {
	got := ToValid(strings.Repeat("é", MaxLength/2) + "\n")

	if !Valid([]byte(got)) || !strings.HasSuffix(got, "é\uFFFD") {
		t.Errorf("got %d bytes that end in %+q, want a valid string that ends in U+FFFD", len(got), got[len(got)-8:])
	}
}

// Valid checks eight bytes at a time, so the result must not depend on where a byte is.
func TestEveryByteIsCheckedAtEveryPosition(t *testing.T) {
	for _, padding := range []string{" ", "~"} {
		for at := range 20 {
			for b := range 256 {
				text := []byte(strings.Repeat(padding, 20))
				text[at] = byte(b)

				if got, want := Valid(text), b >= 0x20 && b <= 0x7E; got != want {
					t.Fatalf("%q: got valid %v, want %v", text, got, want)
				}
			}
		}
	}
}
