package datagroup

import (
	"context"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/storage/record"
)

// scanChunk is the size in bytes of one read of a Scan.
const scanChunk = 256 << 10

// scanWait is how long a Scan waits for records in the object store.
const scanWait = 10 * time.Second

// loading reports whether a read of one partition returned nothing because its records are in the
// object store.
func (r *LogRead) loading() bool {
	part := &r.Parts[0]
	return part.Err == nil && len(r.Data) == 0 && part.Offset < r.limit(part)
}

// Scan is a range of a partition to read record by record.
type Scan struct {
	Location  kernel.Location
	Partition Partition
	Revision  uint64 // a catalog revision at which the partition existed
	// Next is the first offset to read. On return it is the offset of the first record not accepted.
	Next int64
	// End is exclusive, and must not exceed the last stable offset.
	End int64
	// Uncached keeps the scanned records out of this node's cache.
	Uncached bool
	// Proceed is called after each read, even if that had no committed records, and ends the scan
	// by returning false. It may be nil.
	Proceed func() bool
}

// Scan calls fn for the committed records of s until it returns false. It consumes nothing, and
// skips records that retention deletes meanwhile. The view is valid only during the call.
func (c *Client) Scan(ctx context.Context, s *Scan, fn func(*kernel.View) bool) error {
	p := s.Partition
	r := &LogRead{Revision: s.Revision, MaxBytes: scanChunk, Committed: true, AcrossGaps: true, Uncached: s.Uncached}
	for s.Next < s.End && ctx.Err() == nil {
		r.Parts = []LogPart{{Location: s.Location, Topic: p.Topic, Index: p.Index, Offset: s.Next, MaxBytes: scanChunk}}
		r.Data = r.Data[:0]
		r.Wait = 0
		c.Fetch(ctx, r)
		part := &r.Parts[0]
		if r.loading() {
			r.Data = nil // the wait needs no buffer
			r.MinBytes = 1
			r.Wait = scanWait
			c.Fetch(ctx, r)
		}

		if r.loading() {
			return kernel.Errorf(kernel.CodeUnavailable, "topic", p.Topic.String(),
				"partition %d, offset %d: the records cannot be read now", p.Index, part.Offset)
		}

		if part.Err != nil {
			start := c.Offsets(ctx, s.Revision,
				[]LogQuery{{Location: s.Location, Topic: p.Topic, Index: p.Index, Point: LogStart}})[0]
			if at := c.locationOf(p, s.Location); at != s.Location {
				s.Location = at
				continue
			}
			if start.Offset <= s.Next {
				return part.Err
			}
			s.Next = start.Offset
			continue
		}

		if len(r.Data) == 0 { // the remaining records were compacted or are lost
			s.Next = max(s.Next, part.Offset)
			break
		}
		if more, err := s.visit(part, r.Data, fn); !more || (s.Proceed != nil && !s.Proceed()) {
			return err
		}
	}

	return ctx.Err()
}

// visit passes the records of a run of batches to fn, and reports whether it accepted them all.
func (s *Scan) visit(part *LogPart, run []byte, fn func(*kernel.View) bool) (more bool, err error) {
	var records record.Iter
	for len(run) > 0 {
		var batch kernel.Batch
		if batch, run, err = kernel.SplitBatch(run); err != nil {
			return false, err
		}

		if !record.IsControl(batch) && !part.isAborted(batch) {
			_ = records.Reset(batch, nil) // Err reports a failure
			for records.SkipTo(s.Next); records.Next(); {
				if v := records.View(); v.Offset >= s.End || !fn(v) {
					s.Next = v.Offset
					return false, nil
				}
			}
			if err := records.Err(); err != nil {
				return false, kernel.Errorf(kernel.CodeCorrupt, "topic", part.Topic.String(), "partition %d, offset %d: %v",
					part.Index, s.Next, err)
			}
		}
		s.Next = max(s.Next, batch.LastOffset()+1)
	}
	return true, nil
}
