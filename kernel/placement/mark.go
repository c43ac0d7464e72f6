package placement

import (
	"context"
	"encoding/binary"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/placement/internal/entry"
)

// Mark is a set of durable flags on a share group. The caller defines their meaning; the data
// group only stores them. A flag cannot be cleared.
type Mark uint8

var (
	errNotEmpty = &kernel.Error{Code: kernel.CodePrecondition, Detail: "the queue is not empty"}
	errChanging = &kernel.Error{Code: kernel.CodePrecondition, Detail: "the topic's groups are being changed; try again"}
)

// end is a partition's end offset.
type end struct {
	partition PartitionID
	offset    int64
}

// markTries bounds how often MarkIfEmpty starts again because records arrived and were
// settled in the meantime.
const markTries = 16

// Mark sets flags on a share group. Errors: CodeNotFound.
func (g *Group) Mark(ctx context.Context, id GroupID, mark Mark) error {
	_, err := g.do(ctx, markCommand(id, mark, nil))
	return err
}

// MarkIfEmpty is Mark if the share group has no ready or in-flight records, and otherwise
// returns CodePrecondition. The check is repeated when the command applies, so concurrent
// publishes are seen.
func (g *Group) MarkIfEmpty(ctx context.Context, id GroupID, mark Mark) error {
	for range markTries {
		sh := g.fsm.share(id)
		if sh == nil {
			return noGroup(id)
		}
		var done <-chan commandResult
		err := error(errStopped)
		sh.topic.shard.call(func() { done, err = sh.topic.shard.markIfEmpty(sh, mark) })
		switch err {
		case nil:
			if _, err = result(ctx, done); kernel.CodeOf(err) != kernel.CodePrecondition {
				return err
			}
		case errChanging: // a rewind may be in flight
			if _, err = g.do(ctx, barrierCommand()); err != nil {
				return err
			}
		default:
			return err
		}
	}
	return errNotEmpty
}

// markIfEmpty proposes the mark if the group is empty and returns the result channel.
func (s *shard) markIfEmpty(sh *shareGroup, mark Mark) (<-chan commandResult, error) {
	ends, empty := sh.emptyAt()
	if !empty {
		return nil, errNotEmpty
	}
	return s.prop.unlessChanging(0, markCommand(sh.id, mark, ends), sh.topic.id)
}

// emptyAt returns the end offsets at which the group is empty. It runs on the shard.
func (s *shareGroup) emptyAt() ([]end, bool) {
	if s.gone {
		return nil, false
	}
	s.extend()
	s.publish()
	ends := make([]end, len(s.windows))
	for i, w := range s.windows {
		ends[i] = end{w.part.id, w.known}
	}
	return ends, s.stat.ready.Load()+s.stat.held.Load() == 0
}

func markCommand(id GroupID, mark Mark, ends []end) []byte {
	b := append(binary.AppendUvarint([]byte{cmdMark}, uint64(id)), byte(mark))
	b = binary.AppendUvarint(b, uint64(len(ends)))
	for _, e := range ends {
		b = binary.AppendUvarint(b, uint64(e.partition))
		b = binary.AppendUvarint(b, uint64(e.offset))
	}
	return b
}

// mark sets flags on a share group, unless a listed partition has grown meanwhile.
func (m *fsm) mark(d *entry.Decoder) (res commandResult) {
	id, mark := GroupID(d.Uvarint()), Mark(d.Byte())
	for n := d.Count(2); n > 0 && d.Err == nil; n-- {
		p := m.parts[PartitionID(d.Uvarint())]
		if offset := d.Offset(); p != nil && p.log.End() != offset {
			res.err = errNotEmpty
		}
	}
	g := m.groups[id]
	if g == nil {
		res.err = noGroup(id)
	}
	if d.Err == nil && res.err == nil {
		m.table.mu.Lock()
		g.marks |= mark
		m.table.mu.Unlock()
	}
	return res
}
