// Package mqttstring decides which strings every MQTT client accepts.
//
// A client must reject malformed UTF-8 and U+0000, and may reject the other control characters and the
// noncharacters (MQTT 5 section 1.5.4). It does so by closing its connection. A stored message with such a string
// would therefore stop that client after every reconnect.
package mqttstring

import (
	"encoding/binary"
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

	for len(b) >= 8 && isPrintable(binary.LittleEndian.Uint64(b)) {
		b = b[8:]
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

// isPrintable reports whether each of eight bytes is between ' ' and '~'. Every topic name passes through here, some twice.
func isPrintable(bytes uint64) bool {
	const each, highBits = 0x0101010101010101, 0x8080808080808080
	below, above := bytes-each*' ', bytes+each*(0x7F-'~') // a byte outside the range sets its high bit in one of them
	return (below|above)&highBits == 0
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
