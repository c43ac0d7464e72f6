package retained

import "strings"

// Filter is a parsed topic filter. It is not safe for concurrent use.
type Filter struct {
	levels []string
	// hidden is set if the filter begins with a wildcard. Names that begin with $ then do not match (MQTT 5.0, 4.7.2).
	hidden bool
	first  string // no name before this one matches
	target []byte // the name to skip to after the verdict seek
}

// NewFilter takes apart a filter that kernel.CheckFilter accepts.
func NewFilter(filter string) *Filter {
	f := &Filter{levels: strings.Split(filter, "/")}
	literal := 0
	for literal < len(f.levels) && f.levels[literal] != "+" && f.levels[literal] != "#" {
		literal++
	}
	f.hidden = literal == 0
	f.first = strings.Join(f.levels[:literal], "/")
	return f
}

// verdict is the result of Filter.match.
type verdict uint8

const (
	matches verdict = iota
	next            // no match; try the next name
	seek            // no match before f.target
	ended           // no further name matches
)

// match compares a name with the filter. If the name does not match, the verdict tells a scan in sorted order how far
// it may skip. For example, with the filter a/+/c, the name a/b/a gives seek, with a/b/c as the target.
func (f *Filter) match(name string) verdict {
	if f.hidden && name != "" && name[0] == '$' {
		f.target = append(f.target[:0], '$'+1)
		return seek
	}

	pos := 0 // where in the name the level begins
	for _, level := range f.levels {
		if level == "#" {
			return matches // # also matches the parent level
		}
		if pos > len(name) {
			return next
		}

		end := len(name)
		if i := strings.IndexByte(name[pos:], '/'); i >= 0 {
			end = pos + i
		}

		if word := name[pos:end]; level != "+" && word != level {
			if word < level {
				f.target = append(append(f.target[:0], name[:pos]...), level...)
				return seek
			}
			return f.leave(name, pos)
		}
		pos = end + 1
	}

	if pos <= len(name) {
		return f.leave(name, pos)
	}
	return matches
}

// leave skips the subtree of the name prefix that ends before pos.
func (f *Filter) leave(name string, pos int) verdict {
	if pos == 0 {
		return ended
	}
	f.target = append(append(f.target[:0], name[:pos-1]...), 0)
	return seek
}

// Matches reports whether the filter matches a topic name.
func (f *Filter) Matches(name string) bool { return f.match(name) == matches }
