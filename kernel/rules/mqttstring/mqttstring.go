// Package mqttstring decides which strings every MQTT client accepts.
//
// A client must reject malformed UTF-8 and U+0000, and may reject the other control characters and the
// noncharacters (MQTT 5 section 1.5.4). It does so by closing its connection. A stored message with such a string
// would therefore stop that client after every reconnect.
package mqttstring

import (
	"math"
	"unicode"
	"unicode/utf8"
)

// MaxLength is the length limit of a string in bytes.
const MaxLength = math.MaxUint16

// Valid reports whether b is UTF-8 of at most MaxLength bytes without control characters and noncharacters.
func Valid(b []byte) bool {
	if len(b) > MaxLength {
		return false
	}

	for i := 0; i < len(b); {
		if ' ' <= b[i] && b[i] <= '~' {
			i++
			continue
		}

		r, size := utf8.DecodeRune(b[i:])
		isMalformed := r == utf8.RuneError && size == 1
		if isMalformed || isDisallowed(r) {
			return false
		}
		i += size
	}
	return true
}

// ToValid replaces each disallowed character and each malformed byte of s with U+FFFD. It removes none, because the
// result could then be the topic of another publisher. For the same reason, a result that has to be cut to MaxLength
// ends in U+FFFD.
func ToValid(s string) string {
	const replacement = string(utf8.RuneError)

	valid := make([]byte, 0, min(len(s), MaxLength))
	for _, r := range s {
		if isDisallowed(r) {
			r = utf8.RuneError
		}
		valid = utf8.AppendRune(valid, r)

		if len(valid) > MaxLength {
			end := MaxLength - len(replacement)
			for !utf8.RuneStart(valid[end]) {
				end--
			}
			return string(valid[:end]) + replacement
		}
	}
	return string(valid)
}

func isDisallowed(r rune) bool {
	const firstNoncharacter = 0xFDD0
	return unicode.IsControl(r) || (r >= firstNoncharacter && unicode.Is(unicode.Noncharacter_Code_Point, r))
}
