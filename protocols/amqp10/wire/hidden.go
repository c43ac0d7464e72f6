package wire

import (
	"bytes"
	"math"
)

// A list, map or array has both a size and a count. The broker finds the end of a body section by the size,
// but many receivers go by the counts. If the two disagree, those receivers take bytes from inside the body
// for further sections, which replace the user-id or the publisher's identity that the broker has checked.
//
// To hide a section in this way, a body must contain the descriptor of a section with properties or annotations. Few
// honest bodies contain those bytes, so only the bodies that do are checked in full.

// effort limits the work of checkHiddenSections.
type effort struct {
	bytes  int // a larger body is not searched, and is assumed to contain a descriptor
	values int // a body with more values is refused without checking the rest
}

var (
	fullEffort    = effort{bytes: math.MaxInt, values: math.MaxInt}
	boundedEffort = effort{bytes: 1 << 20, values: MaxValues} // about a millisecond
)

// checkHiddenSections returns an error if a receiver could find another section in a body whose sections
// have been checked for their kinds and boundaries.
func checkHiddenSections(body []byte, most effort) error {
	first, _, _ := Cut(body)
	kind, value := first.Kind()
	n := value.Node()
	hasCounts := kind == KindSequence || n.IsList() || n.IsMap() || n.code == codeDescribed
	if !hasCounts || (len(body) <= most.bytes && !containsDescriptor(body)) {
		return nil
	}

	c := checker{left: most.values}
	for len(body) > 0 {
		section, rest, err := Cut(body)
		if err != nil {
			return err
		}
		if err := c.check(section.Node(), 0); err != nil {
			return err
		}
		body = rest
	}
	return nil
}

// containsDescriptor reports whether the descriptor of a section with properties or annotations may begin
// anywhere in b.
func containsDescriptor(b []byte) bool {
	for i := 1; i < len(b); i++ {
		if b[i-1] == codeDescribed && b[i] >= codeSmallUlong && isDescriptor(b[i], b[i+1:]) {
			return true
		}
	}
	return false
}

// isDescriptor reports whether a value with this format code and the data b could be read as the descriptor of a
// section with properties or annotations. Like some receivers, it looks only at the last byte of a number. Any symbol
// with the prefix "amqp:" matches.
func isDescriptor(code byte, b []byte) bool {
	isSectionAt := func(i int) bool {
		return i < len(b) && Kind(b[i]) >= KindDeliveryAnnotations && Kind(b[i]) <= KindApplicationProperties
	}
	isNameAt := func(i int) bool { return i < len(b) && bytes.HasPrefix(b[i:], []byte("amqp:")) }

	switch code {
	case codeSmallUlong:
		return isSectionAt(0)
	case codeUlong:
		return isSectionAt(7)
	case codeSymbol8:
		return isNameAt(1)
	case codeSymbol32:
		return isNameAt(4)
	}
	return false
}
