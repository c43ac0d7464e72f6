package log

import (
	"cmp"
	"encoding/binary"
	"errors"
	"slices"

	"github.com/trivium-mq/trivium/storage/record"
	"github.com/trivium-mq/trivium/storage/segment"
	"github.com/trivium-mq/trivium/storage/vfs"
)

// windowBytes limits how much of a segment is assembled in memory at a time.
const windowBytes = 8 << 20

// source locates a batch in a log entry or in a segment.
type source struct {
	body *Body
	seg  *segmentFile
	pos  int64 // position in body or seg
}

// each calls fn for every captured batch in offset order. The Pos field of the entry is
// undefined.
func (c *capture) each(fn func(source, segment.Entry) error) error {
	for i := range c.refs {
		r := &c.refs[i]
		e := r.entry()
		e.Shared = r.body.shared
		if err := fn(source{body: r.body, pos: int64(r.off)}, e); err != nil {
			return err
		}
	}

	for i := range c.runs {
		r := &c.runs[i]
		for n := range r.seg.file().Pages(&r.Run) {
			if c.loss.skipsPage(&r.Run, n) {
				continue
			}

			page, err := r.seg.waitingFile().Page(&r.Run, n)
			if err != nil {
				return err
			}

			for j := range segment.PageLen(page) {
				e, err := r.seg.file().PageEntry(&r.Run, page, j)
				if err == nil && e.Last() >= c.start && !c.loss.covers(e.Base, e.Base) {
					err = fn(source{seg: r.seg, pos: e.Pos}, e)
				}
				if err != nil {
					return err
				}
			}
		}

		if c.loss.covers(r.End-1, r.End-1) {
			if err := fn(source{seg: r.seg, pos: emptyPos}, emptyEntry(&r.Run)); err != nil {
				return err
			}
		}
	}
	return nil
}

// piece is a batch that is still to be copied into the window.
type piece struct {
	from  source
	entry segment.Entry
	at    int // position in the window
}

// layout writes batches and records their positions in the new file.
type layout struct {
	w      *segment.Writer
	pace   func(bytes int) error // may be nil
	window []byte
	pieces []piece
	shared map[source]int64 // positions of batches that several partitions may refer to
	at     [][]int64        // by capture and batch: position in the new file

	linked map[*Body]linkedBody  // see Plan.link
	ranges []segment.LinkedRange // of the window
}

// fill writes the segment: the batches of each partition in partition order, then the
// runs. It needs the window plus 8 bytes per batch. An evicted body is read once per
// window, not once per partition.
func (p *Plan) fill(file vfs.File) error {
	slices.SortFunc(p.parts, func(a, b capture) int { return cmp.Compare(a.p.id, b.p.id) })
	linked, err := p.link()
	if err != nil {
		return err
	}

	lay := layout{w: segment.NewWriter(file, p.index), pace: p.pace, shared: make(map[source]int64), linked: linked}
	for i := range p.parts {
		var at []int64
		err := p.parts[i].each(func(from source, e segment.Entry) error {
			pos, err := lay.place(from, e)
			at = append(at, pos)
			return err
		})
		if err != nil {
			return err
		}
		lay.at = append(lay.at, at)
	}

	if err := lay.flush(); err != nil {
		return err
	}

	for i := range p.parts {
		at := lay.at[i]
		lay.w.BeginRun(p.parts[i].p.id)
		if runs := p.parts[i].runs; len(runs) > 0 {
			var horizon int64
			for _, r := range runs {
				horizon = earlierHorizon(horizon, r.Horizon)
			}
			lay.w.SetCompacted(cleanOffset(runs, 0), horizon)
		}

		err := p.parts[i].each(func(_ source, e segment.Entry) error {
			e.Pos, at = at[0], at[1:]
			lay.w.Add(e)
			return nil
		})
		if err = errors.Join(err, lay.w.EndRun()); err != nil {
			return err
		}
	}
	_, _, err = lay.w.Finish()
	return err
}

// place assigns a file position to a batch. A shared batch keeps its first position.
func (lay *layout) place(from source, e segment.Entry) (int64, error) {
	if e.Shared {
		if pos, ok := lay.shared[from]; ok {
			return pos, nil
		}
	}

	size, length := len(lay.window), int(e.Length)
	// Only one batch can be most of its body, so this too reads an evicted body once.
	direct := lay.isLinked(from, length) && length > from.body.size/2
	if size > 0 && (direct || size+length > windowBytes) {
		if err := lay.flush(); err != nil {
			return 0, err
		}
		size = 0
	}

	pos := lay.w.Pos() + int64(size)
	if e.Shared {
		lay.shared[from] = pos
	}
	if direct {
		return pos, lay.appendLinked(from, e)
	}

	if size+length > cap(lay.window) {
		lay.window = slices.Grow(lay.window, max(length, min(7*size, windowBytes-size))) // few steps, because each is a copy
	}
	lay.window = lay.window[:size+length]
	if lay.isLinked(from, length) {
		lay.ranges = append(lay.ranges, lay.linkedRange(from, pos, length))
	}
	lay.pieces = append(lay.pieces, piece{from, e, size})
	return pos, nil
}

// appendLinked adds a linked batch without copying it into the window, which must be empty.
func (lay *layout) appendLinked(from source, e segment.Entry) error {
	data, err := from.body.peek()
	if err != nil {
		return err
	}

	batch := data[from.pos:][:e.Length]
	linked := lay.linkedRange(from, lay.w.Pos(), len(batch))
	err = lay.w.Append(binary.BigEndian.AppendUint64(nil, uint64(e.Base)), 0)
	if err == nil {
		err = lay.w.Append(batch[baseOffsetSize:], 1, linked)
	}
	if err == nil && lay.pace != nil {
		err = lay.pace(len(batch))
	}
	return err
}

// flush copies the pieces into the window, reading each log entry once, and writes the
// window.
func (lay *layout) flush() error {
	slices.SortFunc(lay.pieces, func(a, b piece) int {
		if a.from.body != nil {
			return cmp.Or(cmp.Compare(a.from.body.index, b.from.body.index), cmp.Compare(a.at, b.at))
		}
		return cmp.Or(cmp.Compare(a.from.seg.meta.ID, b.from.seg.meta.ID), cmp.Compare(a.from.pos, b.from.pos))
	})

	var body *Body
	var data []byte
	for _, pc := range lay.pieces {
		batch := lay.window[pc.at : pc.at+int(pc.entry.Length) : pc.at+int(pc.entry.Length)]
		if pc.from.pos == emptyPos {
			record.PutEmpty(batch, pc.entry.Base, pc.entry.MaxTime)
			continue
		}
		if seg := pc.from.seg; seg != nil {
			if _, err := seg.waitingFile().Batches(batch[:0], pc.entry); err != nil {
				return err
			}
			continue
		}

		if pc.from.body != body {
			body = pc.from.body
			var err error
			if data, err = body.peek(); err != nil {
				return err
			}
		}
		copy(batch, data[pc.from.pos:])
		record.Stamp(batch, pc.entry.Base, record.LeaderEpoch(batch))
	}

	err := lay.w.Append(lay.window, len(lay.pieces), lay.ranges...)
	if err == nil && lay.pace != nil {
		err = lay.pace(len(lay.window))
	}
	lay.window, lay.pieces = lay.window[:0], lay.pieces[:0]
	lay.ranges = lay.ranges[:0]
	return err
}
