package predicate

import (
	"cmp"
	"strings"
)

// maxExponent bounds the exponent of a decimal, so that sums with it do not overflow.
const maxExponent = 1 << 27

// decimal is a number with any count of digits. A float64 would confuse neighbouring 64-bit integers.
// Its value is sign × 0.digits × 10^exponent.
type decimal struct {
	sign     int    // -1, 0 or 1
	digits   string // from the first to the last one that is not 0; a decimal point among them has no meaning
	exponent int
}

// parseDecimal parses a JSON number, which may also have a plus sign or leading zeros. The result aliases text.
func parseDecimal(text string) (d decimal, ok bool) {
	d.sign, text = cutSign(text)
	if at := strings.IndexAny(text, "eE"); at >= 0 {
		sign, digits := cutSign(text[at+1:])
		if digits == "" || !onlyDigits(digits) {
			return d, false
		}
		for _, digit := range []byte(digits) {
			d.exponent = min(10*d.exponent+int(digit-'0'), maxExponent)
		}
		d.exponent *= sign
		text = text[:at]
	}

	whole, fraction, _ := strings.Cut(text, ".")
	if len(whole)+len(fraction) == 0 || !onlyDigits(whole) || !onlyDigits(fraction) {
		return d, false
	}

	d.digits = strings.Trim(text, "0.")
	if d.digits == "" {
		return decimal{}, true
	}
	if significant := strings.TrimLeft(whole, "0"); significant != "" {
		d.exponent += len(significant)
	} else {
		d.exponent -= len(fraction) - len(strings.TrimLeft(fraction, "0"))
	}
	return d, true
}

func cutSign(text string) (sign int, rest string) {
	if rest, ok := strings.CutPrefix(text, "-"); ok {
		return -1, rest
	}
	return 1, strings.TrimPrefix(text, "+")
}

func onlyDigits(text string) bool {
	return !strings.ContainsFunc(text, func(r rune) bool { return r < '0' || r > '9' })
}

// compare returns -1, 0 or 1 if d is less than, equal to or greater than other.
func (d decimal) compare(other decimal) int {
	if d.sign != other.sign {
		return cmp.Compare(d.sign, other.sign)
	}
	if d.exponent != other.exponent {
		return d.sign * cmp.Compare(d.exponent, other.exponent)
	}

	a, b := d.digits, other.digits
	for a != "" && b != "" && a[0] == b[0] {
		a = strings.TrimPrefix(a[1:], ".")
		b = strings.TrimPrefix(b[1:], ".")
	}
	return d.sign * strings.Compare(a, b)
}
