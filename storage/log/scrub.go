package log

import (
	"errors"
	"fmt"
	"io/fs"
	"slices"

	"github.com/trivium-mq/trivium/storage/record"
	"github.com/trivium-mq/trivium/storage/segment"
)

// CheckPaced is like Check but calls pace with the byte count after every few hundred
// KiB. An error from pace stops the check and is returned.
func (l *Log) CheckPaced(id uint64, pace func(bytes int) error) error {
	s, _ := l.wanted(id)
	file, _, err := segment.Open(l.fs, l.path(id))
	if err != nil {
		return fmt.Errorf("log: check: %w", l.openFailure(s, err))
	}

	err = file.VerifyPaced(pace)
	if err == nil && s != nil && (file.Checksum() != s.meta.Checksum || file.Size() != s.meta.Size) {
		err = fmt.Errorf("log: check %s: %w: content does not match the manifest", file.Name(), ErrCorrupt)
	}
	return errors.Join(err, file.Close())
}

// openFailure returns the error for a check that could not open the file of s, which may be nil. It does
// what Open does for the segments that it reads: it repairs the header and footer, and takes a file that
// is absent for damaged, unless the log has removed it.
func (l *Log) openFailure(s *segmentFile, cause error) error {
	if s == nil {
		return cause
	}
	l.mu.RLock()
	local := l.byID[s.meta.ID] == s && s.file() != nil && !s.evicted.Load()
	l.mu.RUnlock()

	switch {
	case !local:
	case errors.Is(cause, fs.ErrNotExist):
		return fmt.Errorf("%w: %v", ErrCorrupt, cause) //nolint:errorlint // callers ignore fs.ErrNotExist
	case s.indexed.Load() && l.repairEnds(s.meta, cause):
		s.unreadable.Store(false)
		l.changes.Add(1)
		return fmt.Errorf("%w; repaired without data loss", cause)
	}
	return cause
}

// Extent is the offset range that a partition has in a segment.
type Extent struct {
	Partition *Partition
	Base, End int64 // offset range, including corrupt records
}

// Extents lists the live runs of a segment in partition order.
func (l *Log) Extents(id uint64) []Extent {
	l.mu.RLock()
	parts := make([]*Partition, 0, len(l.parts))
	for _, p := range l.parts {
		parts = append(parts, p)
	}
	l.mu.RUnlock()

	slices.SortFunc(parts, func(a, b *Partition) int {
		if a.id < b.id {
			return -1
		}
		return 1
	})

	var out []Extent
	for _, p := range parts {
		s := p.snapshot()
		for i := range s.runs {
			if !s.runs[i].isIn(func(s *segmentFile) bool { return s.meta.ID == id }) {
				continue
			}
			runs, _ := expand(s.runs[i:i+1], s.start) // readers report the error
			for _, r := range runs {
				if r.seg.meta.ID == id {
					out = append(out, Extent{p, max(r.Base, s.start), r.End})
				}
			}
		}
	}
	return out
}

// scrubRead is the size of one read in bytes.
const scrubRead = 256 << 10

// FindCorruption reads the extent and calls found for each unreadable range. It ignores
// records that are trimmed meanwhile. pace is as in CheckPaced.
func (e Extent) FindCorruption(pace func(bytes int) error, found func(*CorruptionError)) error {
	var buf []byte
	for at := e.Base; at < e.End; {
		data, err := e.Partition.Read(at, scrubRead, buf[:0])
		d, corrupt := errors.AsType[*CorruptionError](err)
		switch {
		case corrupt:
			bad := *d
			bad.First = max(bad.First, at)
			bad.Last = max(bad.Last, at)
			found(&bad)
			at = bad.Last + 1
			continue
		case errors.Is(err, ErrOutOfRange):
			start := e.Partition.Start()
			if at >= start {
				return nil
			}
			at = start
			continue
		case errors.Is(err, ErrDropped) || errors.Is(err, ErrMissing):
			return nil
		case err != nil:
			return err
		case len(data) == 0:
			return nil
		}

		for rest := data; len(rest) > 0; {
			batch, more, err := record.Split(rest)
			if err != nil {
				return fmt.Errorf("log: scrub: %w", err)
			}
			at, rest = record.LastOffset(batch)+1, more
		}

		buf = data
		if pace != nil {
			if err := pace(len(data)); err != nil {
				return err
			}
		}
	}
	return nil
}
