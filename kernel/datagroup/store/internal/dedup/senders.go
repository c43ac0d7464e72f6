package dedup

import (
	"cmp"
	"maps"
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/entry"
	"github.com/trivium-mq/trivium/storage/codec"
)

// maxSenders bounds the table. Each start of a node adds a sender, and the one that has been idle the
// longest is removed.
const maxSenders = 4096

// Senders remembers how far the numbered appends of each sender have been applied, and the outcomes
// that the sender may not have received. These are the client sessions of section 6.3 of the Raft
// dissertation. The zero value is empty. It is not safe for concurrent use.
type Senders struct {
	byID map[uint64]*sender
}

// sender accumulates the applied log sections (entry.Appends) of one sender. Its Outcomes have no Batch, and end at or
// above Floor.
type sender struct {
	entry.Appends
	index uint64 // of its last entry
}

// Continues reports whether a may be applied: it repeats no number, and skips only numbers that the
// sender no longer waits for.
func (ss *Senders) Continues(a *entry.Appends) bool {
	var last uint64
	if s := ss.byID[a.Sender]; s != nil {
		last = s.Last
	}
	return a.First == last+1 || (a.First > last && a.Floor >= a.First)
}

// Record adds a section that was applied at a log index. batch returns the result of the ith batch of that log entry.
func (ss *Senders) Record(a *entry.Appends, index uint64, batch func(i uint64) (base int64, err error)) {
	s := ss.byID[a.Sender]
	if s == nil {
		s = &sender{Appends: entry.Appends{Sender: a.Sender}}
		ss.add(s)
	}

	s.Last = a.Last
	s.Floor = a.Floor
	s.index = index
	s.Outcomes = slices.DeleteFunc(s.Outcomes, func(o entry.Outcome) bool { return o.First+o.Count <= a.Floor })

	for _, o := range a.Outcomes {
		if o.Batch != 0 {
			base, err := batch(o.Batch - 1)
			o.Batch = 0
			switch {
			case err != nil: // keep only the code; the text may differ between the replicas' releases
				o.Result = kernel.Result{
					Offset: -1,
					Err:    &kernel.Error{Code: kernel.CodeOf(err), Detail: "the partition refused the message"},
				}
			case o.Err == nil && !o.Unmatched:
				o.Offset = base
			}
		}
		s.Outcomes = append(s.Outcomes, o)
	}
}

func (ss *Senders) add(s *sender) {
	if ss.byID == nil {
		ss.byID = make(map[uint64]*sender)
	}
	if len(ss.byID) >= maxSenders {
		idle := slices.MinFunc(slices.Collect(maps.Values(ss.byID)), func(a, b *sender) int {
			return cmp.Or(cmp.Compare(a.index, b.index), cmp.Compare(a.Sender, b.Sender))
		})
		delete(ss.byID, idle.Sender)
	}
	ss.byID[s.Sender] = s
}

// Outcomes returns the outcomes of a sender's applied appends among the numbers from first up to, but
// not including, end. The applied ones are a prefix of that range.
func (ss *Senders) Outcomes(id, first, end uint64) []kernel.Result {
	s := ss.byID[id]
	if s == nil || s.Last < first {
		return nil
	}

	end = min(end, s.Last+1)
	results := make([]kernel.Result, end-first)
	for i := range results {
		results[i].Offset = -1
	}

	for _, o := range s.Outcomes {
		for n := max(o.First, first); n < min(o.First+o.Count, end); n++ {
			results[n-first] = o.Result
		}
	}
	return results
}

// Len returns the number of senders.
func (ss *Senders) Len() int { return len(ss.byID) }

// AppendTo encodes the table; equal tables give equal bytes.
func (ss *Senders) AppendTo(b []byte) []byte {
	b = codec.AppendUint(b, uint64(len(ss.byID)))
	for _, id := range slices.Sorted(maps.Keys(ss.byID)) {
		s := ss.byID[id]
		b = s.AppendTo(codec.AppendUint(b, s.index))
	}
	return b
}

// Decode fills an empty table with what AppendTo wrote.
func (ss *Senders) Decode(d *entry.Decoder) {
	for n := d.UpTo(maxSenders); n > 0 && d.Err() == nil; n-- {
		s := &sender{index: d.Uint()}
		d.Appends(&s.Appends)
		ss.add(s)
	}
}
