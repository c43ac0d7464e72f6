package entry

import (
	"fmt"

	"github.com/trivium-mq/trivium/kernel"
)

// SectionFirstSequence gives the kernel.FirstSequence of the next batch. It needs cluster version 3.
const SectionFirstSequence = 32

// FirstSequenceSize is the size of such a section in bytes.
const FirstSequenceSize = 2

// AppendFirstSequenceSection appends the rule for the next batch. The default rule needs no section.
func AppendFirstSequenceSection(dst []byte, rule kernel.FirstSequence) []byte {
	if rule == kernel.FirstSequenceDefault {
		return dst
	}
	return append(dst, SectionFirstSequence, byte(rule))
}

func (r *Reader) firstSequence() kernel.FirstSequence {
	rule := kernel.FirstSequence(r.Byte())
	if rule != kernel.FirstSequenceAny && rule != kernel.FirstSequenceZero {
		r.Fail(fmt.Sprintf("unknown rule %d for a first sequence", rule))
	}
	return rule
}
