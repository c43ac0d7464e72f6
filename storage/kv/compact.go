package kv

import "github.com/dgraph-io/badger/v4"

// minGarbage is the least number of deleted bytes that is worth a compaction.
const minGarbage = 16 << 20

// noteDeleted counts n bytes as deleted from Badger's tables, and starts a
// compaction once they amount to half of the tables. Badger itself compacts only
// as data is written, and deletions write almost nothing. The caller holds write.
func (s *Store) noteDeleted(n int64) {
	s.garbage += n
	if s.compactionDue() && s.compacting.TryLock() {
		go s.compactWhileDue()
	}
}

// compactionDue reports whether enough data was deleted to justify a compaction, and the disk has room for it. The
// caller holds write.
func (s *Store) compactionDue() bool {
	if s.garbage < minGarbage {
		return false
	}
	var tables int64
	for _, level := range s.db.Levels() {
		tables += level.Size
	}
	return s.garbage >= tables/2 && s.CheckSpace(0) == nil
}

// compactWhileDue merges all tables into one level, which drops deleted values.
// Writers wait only for the flush. It releases compacting when it is done.
func (s *Store) compactWhileDue() {
	s.write.Lock()
	defer s.write.Unlock()
	defer s.compacting.Unlock()
	for s.compactionDue() {
		s.garbage = 0
		// A failure only leaves the garbage to the next compaction.
		if s.flush() != nil {
			return
		}
		s.write.Unlock()
		_ = s.db.Flatten(1)
		s.write.Lock()
	}
}

// flush moves the memtables into tables. Badger offers this only as a side effect
// of dropping a prefix that exists. The caller holds write.
func (s *Store) flush() error {
	marker := []byte{kindFlush}
	if err := s.db.Update(func(tx *badger.Txn) error { return tx.Set(marker, nil) }); err != nil {
		return err
	}
	return s.db.DropPrefix(marker)
}
