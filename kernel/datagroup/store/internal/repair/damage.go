package repair

import (
	"cmp"
	"errors"
	"io/fs"
	"maps"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/trivium-mq/trivium/storage/log"
	"github.com/trivium-mq/trivium/storage/segment"
)

// A segment without an intact copy is checked again after minRecheck, or after the time that reading it takes
// at recheckRate if that is longer.
const (
	minRecheck  = time.Second
	recheckRate = 4 << 20 // bytes a second
)

// suspect is a segment that is missing, or whose read has failed.
type suspect struct {
	failure   error // of the last check; nil until one has failed
	checkedAt int64
}

// Damage describes a segment that this replica cannot read, and has failed to get from its peers.
type Damage struct {
	log.SegmentStat
	Cause error
	// Lost means that every peer has answered that it has no intact copy of the records.
	Lost bool
}

// Corrupt reports whether the file was read and has failed a checksum. Otherwise it is absent or the read has
// failed, and the data may be intact.
func (d *Damage) Corrupt() bool { return IsCorrupt(d.Cause) && !errors.Is(d.Cause, log.ErrAbsent) }

// IsCorrupt reports whether the error of log.Log.Check says that the file is damaged or absent, and not only that
// it cannot be read now.
func IsCorrupt(err error) bool {
	return errors.Is(err, log.ErrCorrupt) || errors.Is(err, segment.ErrVersion)
}

// Suspect implements log.Repairer. The next Step checks the segment.
func (f *Fetcher) Suspect(id uint64) {
	f.mu.Lock()
	defer f.mu.Unlock()

	if f.suspects[id] == nil {
		f.suspects[id] = new(suspect)
		f.Notify()
	}
}

// Verify checks a segment now, unless it is known to be damaged, and starts its repair if it is.
func (f *Fetcher) Verify(id uint64) error {
	if err := f.Failure(id); err != nil {
		return err
	}

	err := f.store.Log().Check(id)
	if err != nil {
		f.store.Log().ReportDamage(id, err)
	}
	return err
}

// Failure returns the error of the last check of a segment that is known to be damaged, and otherwise nil.
func (f *Fetcher) Failure(id uint64) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if s := f.suspects[id]; s != nil {
		return s.failure
	}
	return nil
}

func (f *Fetcher) isSuspect(id uint64) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.suspects[id] != nil
}

// NoCopy reports whether every peer has answered that it has no intact copy of a segment.
func (f *Fetcher) NoCopy(id uint64) bool { return f.answer(id) >= noCopy }

func (f *Fetcher) answer(id uint64) answer {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.answers[id]
}

// wanted returns the missing segments and the suspects that the replica still needs, by ID. It forgets the other suspects.
func (f *Fetcher) wanted() (list []log.SegmentStat) {
	records := f.store.Log()
	missing := records.Missing()

	f.mu.Lock()
	for _, s := range missing {
		if f.suspects[s.ID] == nil && !(s.Remote && f.HasBucket) {
			f.suspects[s.ID] = new(suspect)
		}
	}
	ids := slices.Sorted(maps.Keys(f.suspects))
	f.mu.Unlock()

	for _, id := range ids {
		st, listed := records.Segment(id)
		switch {
		case listed && st.Remote && f.HasBucket: // the object store repairs it
			f.forget(id)
		case listed && !st.Evicted && (st.Missing || st.Runs > 0 || f.input.Load() == id):
			list = append(list, st)
		default:
			f.forget(id)
		}
	}
	return list
}

// due returns the wanted segments, except those without an intact copy that were checked recently.
func (f *Fetcher) due() []log.SegmentStat {
	list, now := f.wanted(), f.Now()
	f.mu.Lock()
	defer f.mu.Unlock()

	return slices.DeleteFunc(list, func(st log.SegmentStat) bool {
		s := f.suspects[st.ID]
		return s != nil && f.answers[st.ID] == lost && s.checkedRecently(st, now)
	})
}

// checkedRecently reports whether it is too early to read a damaged file again.
func (s *suspect) checkedRecently(st log.SegmentStat, now int64) bool {
	pause := minRecheck
	if IsCorrupt(s.failure) {
		pause = max(pause, time.Duration(st.Size/recheckRate)*time.Second)
	}
	return s.failure != nil && now-s.checkedAt < int64(pause)
}

// recheck reads the local file of a segment again, and reports whether the file is intact, so that nothing has to be
// fetched. The error may have passed, or an operator may have put the file back.
func (f *Fetcher) recheck(st log.SegmentStat) (done bool) {
	now := f.Now()
	f.mu.Lock()
	s := cmp.Or(f.suspects[st.ID], new(suspect))
	known, recent := s.failure != nil, s.checkedRecently(st, now)
	f.mu.Unlock()

	if recent {
		return false
	}
	records := f.store.Log()
	err := records.Check(st.ID)
	if err == nil {
		err = f.Exclusively(func() error { return f.store.Adopt(records, st.ID) }) // the file may have been replaced
	}

	logger := f.Logger.With().Uint32("data_group", f.Group).Str("segment", log.SegmentName(st.ID)).Logger()
	switch {
	case err == nil:
		logger.Warn().Msg("a segment file that could not be read is intact; check the disk")
		f.forget(st.ID)
		return true
	case !known && !st.Missing && !errors.Is(err, fs.ErrNotExist):
		logger.Error().Err(err).
			Msg(
				"failed to read a segment file; its readers wait until it can be read or another replica has sent it; check the disk")
	}

	f.mu.Lock()
	defer f.mu.Unlock()
	s.failure, s.checkedAt = err, now
	return false
}

// checkEntries notes whether readers wait for an entry of the write-ahead log. No peer can help with that.
func (f *Fetcher) checkEntries() {
	err := f.store.Log().CheckEntries(func(err error) bool { return errors.Is(err, raft.ErrLogNotFound) })
	f.mu.Lock()
	defer f.mu.Unlock()

	if err != nil && f.entries == nil {
		f.Logger.Error().Err(err).Uint32("data_group", f.Group).
			Msg("failed to read the write-ahead log; its readers wait; check the disk")
	}
	f.entries = err
}

// EntryFailure returns why readers wait for the write-ahead log, or nil.
func (f *Fetcher) EntryFailure() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.entries
}

// Whole reports whether the replica lacks nothing, as far as it knows.
func (f *Fetcher) Whole() bool {
	if !f.store.Log().Complete() {
		return false
	}

	f.mu.Lock()
	defer f.mu.Unlock()
	for _, s := range f.suspects {
		if s.failure != nil {
			return false
		}
	}
	return f.entries == nil && f.stuck == Stuck{}
}

// noteProgress restores the rate limit at the end of a Step if nothing is lacking any more.
func (f *Fetcher) noteProgress() {
	if f.Whole() {
		f.Urgent.Store(false)
	}
}

// Lacking returns for how long the replica has not been Whole. It must be called about once a second.
func (f *Fetcher) Lacking() time.Duration {
	whole, now := f.Whole(), max(f.Now(), 1)
	f.mu.Lock()
	defer f.mu.Unlock()

	if whole {
		f.lacking = 0
		return 0
	}
	f.lacking = cmp.Or(f.lacking, now)
	return time.Duration(now - f.lacking)
}

// Damage lists the local segments that a Step has failed to restore, by ID.
func (f *Fetcher) Damage() (list []Damage) {
	f.mu.Lock()
	for id, s := range f.suspects {
		if s.failure != nil && f.answers[id] != notAsked {
			d := Damage{Cause: s.failure, Lost: f.answers[id] == lost}
			d.ID = id
			list = append(list, d)
		}
	}
	f.mu.Unlock()

	for i := range list {
		list[i].SegmentStat, _ = f.store.Log().Segment(list[i].ID)
	}
	slices.SortFunc(list, func(a, b Damage) int { return cmp.Compare(a.ID, b.ID) })
	return slices.DeleteFunc(list, func(d Damage) bool { return !d.Missing && d.Runs == 0 })
}

// Recoverable reports whether a missing or damaged segment that is not remote may still be fetched, or be
// replaced through a peer's checkpoint.
func (f *Fetcher) Recoverable() bool {
	return f.source != nil && slices.ContainsFunc(f.wanted(), func(st log.SegmentStat) bool {
		return !st.Remote && f.answer(st.ID) != lost
	})
}
