package datagroup

import (
	"cmp"
	"maps"
	"math/bits"
	"slices"

	"github.com/trivium-mq/trivium/kernel"
)

// keepWords is the size up to which a recordSet keeps its memory when it becomes empty.
const keepWords = 64

// recordSet is a set of records with one bit for each. The zero value is empty.
type recordSet struct {
	words map[wordID]uint64 // none is 0
	large bool              // words has exceeded keepWords
}

// wordID names 64 consecutive offsets of a partition.
type wordID struct{ partition, index int64 }

func wordOf(partition int32, offset int64) wordID { return wordID{int64(partition), offset >> 6} }

func (s *recordSet) empty() bool { return len(s.words) == 0 }

func (s *recordSet) add(r kernel.RecordID) {
	s.addWord(wordOf(r.Partition, r.Offset), 1<<(r.Offset&63))
}

func (s *recordSet) addWord(id wordID, mask uint64) {
	if s.words == nil {
		s.words = make(map[wordID]uint64)
	}
	s.words[id] |= mask
	s.large = s.large || len(s.words) > keepWords
}

// addPartitions adds the records that another set has in some partitions.
func (s *recordSet) addPartitions(from *recordSet, want func(partition int32) bool) {
	for id, mask := range from.words {
		if want(int32(id.partition)) {
			s.addWord(id, mask)
		}
	}
}

// addBatch adds the records of a batch, with one map access for those that share a word.
func (s *recordSet) addBatch(batch []kernel.Delivery) {
	for i := 0; i < len(batch); {
		id, mask := wordOf(batch[i].Partition, batch[i].Offset), uint64(0)
		for ; i < len(batch) && wordOf(batch[i].Partition, batch[i].Offset) == id; i++ {
			mask |= 1 << (batch[i].Offset & 63)
		}
		s.addWord(id, mask)
	}
}

// remove removes a record and reports whether it was in the set.
func (s *recordSet) remove(r kernel.RecordID) (found bool) {
	s.removeRange(r.Partition, r.Offset, r.Offset, func(_, _ int64) { found = true })
	return found
}

// removeRange removes the records first to last, and calls fn with each run of those that were in
// the set.
func (s *recordSet) removeRange(partition int32, first, last int64, fn func(first, last int64)) {
	for ; first <= last && !s.empty(); first = first&^63 + 64 {
		id, base := wordOf(partition, first), first&^63
		word := s.words[id]
		found := word & (^uint64(0) << (first & 63)) & (^uint64(0) >> (63 - min(last-base, 63)))
		if found == word {
			delete(s.words, id)
		} else {
			s.words[id] = word &^ found
		}

		for found != 0 {
			from := bits.TrailingZeros64(found)
			n := bits.TrailingZeros64(^(found >> from))
			fn(base+int64(from), base+int64(from+n-1))
			found &^= (1<<n - 1) << from
		}
	}
	if s.large && s.empty() { // a map does not shrink
		*s = recordSet{}
	}
}

// sorted returns the records by partition and offset.
func (s *recordSet) sorted() (records []kernel.RecordID) {
	for _, id := range slices.SortedFunc(maps.Keys(s.words), func(a, b wordID) int {
		return cmp.Or(cmp.Compare(a.partition, b.partition), cmp.Compare(a.index, b.index))
	}) {
		for word := s.words[id]; word != 0; word &= word - 1 {
			records = append(records, kernel.RecordID{
				Partition: int32(id.partition),
				Offset:    id.index<<6 + int64(bits.TrailingZeros64(word)),
			})
		}
	}
	return records
}
