package access

import (
	"slices"
	"strings"
)

// MatchAny reports whether name matches one of the patterns, in which "*" matches any text.
func MatchAny(patterns []string, name string) bool {
	return slices.ContainsFunc(patterns, func(p string) bool { return matchWildcard(p, name) })
}

// matchWildcard reports whether all of name matches a pattern in which "*" matches any text.
func matchWildcard(pattern, name string) bool {
	prefix, pattern, more := strings.Cut(pattern, "*")
	if !more {
		return name == prefix
	}

	name, ok := strings.CutPrefix(name, prefix)
	for ok {
		var part string
		part, pattern, more = strings.Cut(pattern, "*")
		if !more {
			return strings.HasSuffix(name, part)
		}
		_, name, ok = strings.Cut(name, part)
	}
	return false
}
