package entry

import (
	"encoding/binary"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/storage/codec"
)

// Appends says which numbered appends of one sender an entry decides. Each number from First to Last
// was stored by this entry, unless Outcomes says otherwise.
type Appends struct {
	Sender      uint64
	First, Last uint64
	// Floor is the lowest number whose outcome the sender may still ask for.
	Floor    uint64
	Outcomes []Outcome // a later one replaces an earlier one for the same number
}

// Outcome is the result of consecutive appends that were not simply stored.
type Outcome struct {
	First, Count uint64
	// Batch is not 0 if the outcome depends on applying a batch of the entry, which can still refuse the append or give
	// it an offset. It is then that batch's index plus 1.
	Batch uint64
	kernel.Result
}

// AppendSenderSection appends a section of kind SectionSender.
func AppendSenderSection(dst []byte, a *Appends) []byte {
	var short [128]byte
	return codec.AppendBytes(append(dst, SectionSender), a.AppendTo(short[:0]))
}

// AppendTo appends the body of the section. Errors other than *kernel.Error are encoded as CodeInternal.
func (a *Appends) AppendTo(b []byte) []byte {
	b = binary.BigEndian.AppendUint64(b, a.Sender)
	for _, v := range [...]uint64{a.First, a.Last, a.Floor, uint64(len(a.Outcomes))} {
		b = codec.AppendUint(b, v)
	}

	for i := range a.Outcomes {
		o := &a.Outcomes[i]
		for _, v := range [...]uint64{o.First, o.Count, o.Batch} {
			b = codec.AppendUint(b, v)
		}

		b = codec.AppendInt(b, o.Offset)
		b = codec.AppendFlags(b, o.Unmatched, o.Err != nil)
		if o.Err == nil {
			continue
		}

		e, ok := o.Err.(*kernel.Error)
		if !ok {
			e = &kernel.Error{Code: kernel.CodeOf(o.Err), Cause: kernel.CauseOf(o.Err), Detail: o.Err.Error()}
		}
		b = codec.AppendUint(b, uint64(e.Code))
		b = codec.AppendUint(b, uint64(e.Cause))
		for _, s := range [...]string{e.Object, e.Name, e.Detail} {
			b = codec.AppendString(b, s)
		}
	}
	return b
}

// Appends reads what Appends.AppendTo wrote into a, and reuses its Outcomes.
func (d *Decoder) Appends(a *Appends) {
	*a = Appends{Sender: d.Uint64(), First: d.Uint(), Last: d.Uint(), Floor: d.Uint(), Outcomes: a.Outcomes[:0]}
	if a.First > a.Last {
		d.Fail("empty range of appends")
	}
	for n := d.CountOf(5); n > 0 && d.Err() == nil; n-- {
		o := Outcome{First: d.Uint(), Count: d.Uint(), Batch: d.Uint()}
		o.Offset = d.Int()
		var failed bool
		d.Flags(&o.Unmatched, &failed)
		if failed {
			o.Err = &kernel.Error{
				Code:   kernel.Code(d.Uint()),
				Cause:  kernel.Cause(d.Uint()),
				Object: d.String(),
				Name:   d.String(),
				Detail: d.String(),
			}
		}
		a.Outcomes = append(a.Outcomes, o)
	}
}
