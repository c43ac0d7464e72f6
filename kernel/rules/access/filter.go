package access

import "strings"

// The functions in this file compare MQTT topic filters (MQTT 5 section 4.7). A topic name is a
// filter that matches only itself.

// Covers reports whether outer matches every topic that inner matches.
func Covers(outer, inner string) bool {
	if hidesDollar(outer, inner) {
		return false
	}
	if outer == "+/#" && inner == "#" { // every topic has a first level
		return true
	}

	for {
		a, outerRest, outerMore := strings.Cut(outer, "/")
		b, innerRest, innerMore := strings.Cut(inner, "/")
		switch {
		case a == "#":
			return true
		case b == "#" || (a != "+" && a != b):
			return false
		case !innerMore:
			return !outerMore || outerRest == "#"
		case !outerMore:
			return false
		}
		outer, inner = outerRest, innerRest
	}
}

// Overlaps reports whether some topic matches both filters.
func Overlaps(x, y string) bool {
	if hidesDollar(x, y) || hidesDollar(y, x) {
		return false
	}
	for {
		a, xRest, xMore := strings.Cut(x, "/")
		b, yRest, yMore := strings.Cut(y, "/")
		switch {
		case a == "#" || b == "#":
			return true
		case a != b && a != "+" && b != "+":
			return false
		case !xMore:
			return !yMore || yRest == "#"
		case !yMore:
			return xRest == "#"
		}
		x, y = xRest, yRest
	}
}

// hidesDollar reports whether filter begins with a wildcard and other begins with "$". A leading wildcard
// does not match such a topic.
func hidesDollar(filter, other string) bool {
	return strings.HasPrefix(other, "$") && (strings.HasPrefix(filter, "+") || strings.HasPrefix(filter, "#"))
}
