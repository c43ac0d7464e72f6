package log

import (
	"slices"

	"github.com/trivium-mq/trivium/storage/segment"
)

// A batch that several partitions have received can be stored once, with the run that is written first. A reader
// decompresses whole blocks, however. If a queue has all messages and each of 24 partitions has a 24th of them, every
// partition would read all blocks of the queue. So a run refers to already stored batches only if they lie close
// together in the file. Otherwise the run stores its own copies. A replayed partition is one whose history is kept to
// be read again; see Plan.SetReplayed.
//
// These invariants hold:
//
//   - The outcome depends only on the order, the sizes and the identity of the batches, and on Plan.SetReplayed.
//     Replicas must write the same bytes, so every rule in this file is part of the format.
//   - Runs with the same batches store them once, and so do all runs for a batch of at least segment.LargeBatch,
//     which shares its block with no other.
//   - A flush stores a batch at most maxCopies times for partitions that are not replayed, and a merge adds no
//     copies for them.
//   - A replayed partition may always have a copy, unless more than maxReplayedCopies of them refer to the batch.
const (
	maxCopies         = 3
	maxReplayedCopies = 8

	// A run's batches lie close together if the other bytes that a reader must read with them are at most
	// 1/wasteDivisor of the run's size.
	wasteDivisor = 4
	// regionBytes is the size at which a region ends. A region is the estimate of a block; see storedBatch.
	regionBytes = 32 << 10
	// openRegions is how many regions a reader is assumed to keep.
	openRegions = 4
)

// SetReplayed names the partitions whose history is kept to be read again, as opposed to queues. They take
// precedence when a segment stores copies of batches. replayed is called before SetReplayed returns, and must give
// the same results on all replicas. The call must precede Write.
func (p *Plan) SetReplayed(replayed func(partition uint64) bool) {
	for i := range p.parts {
		p.parts[i].replayed = replayed(p.parts[i].p.id)
	}
}

// sharing numbers the batches of a segment, and decides which of them are stored.
type sharing struct {
	merge    bool
	stored   []storedBatch    // by number
	first    map[source]int32 // the number of the first copy of each batch that runs may share
	replayed map[source]uint8 // number of replayed partitions that refer to each batch, up to maxReplayedCopies+1
	regions  []int32          // size of each region in bytes

	// The remaining fields describe the current run.
	run        *capture
	ownRegion  bool        // the run has stored a batch in the last region
	candidates []candidate // the run's batches that are already stored
	scattered  bool        // no stored copies of the candidates lie close together
	preferred  int         // unless scattered, which copy of each candidate to use, counted from 0
}

// storedBatch is one copy of a batch. Its real block is not known until the batch has been read, so sharing estimates
// the blocks from the sizes alone, and calls the estimates regions.
type storedBatch struct {
	region int32
	next   int32 // the number of the next copy, or 0
	shared bool  // several index entries refer to it
}

// candidate is a batch that a run could share.
type candidate struct{ first, length int32 }

// newSharing prepares the segment of a plan.
func newSharing(p *Plan) (*sharing, error) {
	s := &sharing{merge: p.merge, first: make(map[source]int32), replayed: make(map[source]uint8)}
	count := func(from source, e segment.Entry) error {
		if e.Shared {
			s.replayed[from] = min(s.replayed[from], maxReplayedCopies) + 1
		}
		return nil
	}

	for i := range p.parts {
		if c := &p.parts[i]; c.replayed {
			if err := c.each(count); err != nil {
				return nil, err
			}
		}
	}
	return s, nil
}

// beginRun decides whether a run shares the batches that earlier runs have stored.
func (s *sharing) beginRun(c *capture) error {
	s.run = c
	s.ownRegion = false
	s.candidates = s.candidates[:0]
	s.scattered = false
	s.preferred = 0
	if len(s.first) == 0 {
		return nil
	}

	var total int64
	err := c.each(func(from source, e segment.Entry) error {
		total += int64(e.Length)
		if !e.Shared || e.Length >= segment.LargeBatch {
			return nil
		}
		if first, ok := s.first[from]; ok {
			s.candidates = append(s.candidates, candidate{first, e.Length})
		}
		return nil
	})
	if err != nil {
		return err
	}

	for nth := 0; !s.scattered; nth++ {
		waste, more := s.waste(nth)
		if waste <= total/wasteDivisor {
			s.preferred = nth
			break
		}
		s.scattered = !more
	}
	return nil
}

// waste returns how many bytes of other runs a reader would read with the nth copy of each candidate. more
// reports whether any of them has a later copy.
func (s *sharing) waste(nth int) (bytes int64, more bool) {
	open := [openRegions]int32{}
	for i := range open {
		open[i] = -1
	}

	oldest := 0
	for _, c := range s.candidates {
		b := &s.stored[s.nthCopy(c.first, nth)]
		more = more || b.next != 0
		bytes -= int64(c.length)
		if !slices.Contains(open[:], b.region) {
			bytes += int64(s.regions[b.region])
			open[oldest] = b.region
			oldest = (oldest + 1) % openRegions
		}
	}
	return bytes, more
}

// nthCopy returns the number of a copy of a batch, or of the last one if there are fewer.
func (s *sharing) nthCopy(first int32, nth int) int32 {
	number := first
	for ; nth > 0 && s.stored[number].next != 0; nth-- {
		number = s.stored[number].next
	}
	return number
}

// place returns the number of the next batch of the current run. If the number is new, the caller must store the batch.
func (s *sharing) place(from source, e *segment.Entry) (number int32) {
	if !e.Shared {
		return s.store(e.Length)
	}

	first, ok := s.first[from]
	if !ok {
		number = s.store(e.Length)
		s.first[from] = number
		return number
	}

	last, copies := first, 1
	for ; s.stored[last].next != 0; copies++ {
		last = s.stored[last].next
	}
	if s.scattered && e.Length < segment.LargeBatch && s.mayCopy(from, copies) {
		number = s.store(e.Length)
		s.stored[last].next = number
		return number
	}

	number = s.nthCopy(first, s.preferred)
	s.stored[number].shared = true
	return number
}

// mayCopy reports whether the current run may add to the copies of a batch.
func (s *sharing) mayCopy(from source, copies int) bool {
	if s.run.replayed && s.replayed[from] <= maxReplayedCopies {
		return true
	}
	return !s.merge && copies < maxCopies
}

// store numbers a batch that follows those stored so far.
func (s *sharing) store(length int32) int32 {
	if !s.ownRegion || length >= segment.LargeBatch || s.regions[len(s.regions)-1] >= regionBytes {
		s.regions = append(s.regions, 0)
		s.ownRegion = true
	}

	region := len(s.regions) - 1
	s.regions[region] += length
	s.stored = append(s.stored, storedBatch{region: int32(region)})
	return int32(len(s.stored) - 1)
}
