package log

import (
	"errors"
	"fmt"
	"slices"

	"github.com/trivium-mq/trivium/storage/record"
	"github.com/trivium-mq/trivium/storage/segment"
)

// CheckPaced is like Check but calls pace with the byte count after every few hundred
// KiB. An error from pace stops the check and is returned.
func (l *Log) CheckPaced(id uint64, pace func(bytes int) error) error {
	l.mu.RLock()
	at := slices.IndexFunc(l.segments, func(s *segmentFile) bool { return s.meta.ID == id })
	var meta SegmentMeta
	if at >= 0 {
		meta = l.segments[at].meta
	}
	l.mu.RUnlock()

	file, err := segment.Open(l.fs, l.path(id))
	if err != nil {
		return fmt.Errorf("log: check: %w", err)
	}

	err = file.VerifyPaced(pace)
	if err == nil && at >= 0 && (file.Checksum() != meta.Checksum || file.Size() != meta.Size) {
		err = fmt.Errorf("log: check %s: %w: content does not match the manifest", file.Name(), ErrCorrupt)
	}
	return errors.Join(err, file.Close())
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
		for _, r := range s.runs {
			if r.seg.meta.ID == id {
				out = append(out, Extent{p, max(r.Base, s.start), r.End})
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
