package placement

import (
	"context"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/placement/internal/entry"
)

// Rewind durably moves a group in every partition. Earlier records become settled, later
// ones unsettled, and delivery counts reset. Consumers stay, but acks of in-flight
// deliveries are ignored. Errors: CodeNotFound, CodeUnavailable (concurrent rewind).
func (g *Group) Rewind(ctx context.Context, id GroupID, to kernel.Position) error {
	sh := g.fsm.share(id)
	if sh == nil {
		return noGroup(id)
	}
	offsets, err := g.fsm.positions(sh.topic, to)
	if err != nil {
		return err
	}
	s := sh.topic.shard
	var want []uint64
	var moved <-chan commandResult
	err = errStopped
	s.call(func() { want, moved, err = s.rewind(sh, offsets) })
	if err != nil {
		return err
	}
	if _, err := result(ctx, moved); err != nil {
		return err
	}
	err = errStopped
	s.call(func() {
		err = nil
		for i, w := range sh.windows {
			if i < len(want) && w.seeks < want[i] {
				err = kernel.Errorf(kernel.CodeUnavailable, "group", sh.spec.Address.Group, "the group was rewound concurrently; try again")
			}
		}
	})
	return err
}

// positions resolves a position to an offset per partition.
func (m *fsm) positions(t *topic, to kernel.Position) (map[int32]int64, error) {
	m.table.mu.RLock()
	parts := append([]*partition(nil), t.parts...)
	m.table.mu.RUnlock()
	out := make(map[int32]int64, len(parts))
	for _, p := range parts {
		start, end := p.log.Start(), p.log.End()
		at := start
		switch to.Kind {
		case kernel.AtEnd:
			at = end
		case kernel.AtLast:
			at = max(start, end-1)
		case kernel.AtOffset:
			at = min(max(to.Value, start), end)
		case kernel.AtTime:
			offset, _, err := (&Partition{p}).TimeOffset(to.Value)
			if err != nil {
				return nil, err
			}
			at = max(offset, start)
		}
		out[p.index] = at
	}
	return out, nil
}

// rewind proposes seeks after all pending settlements and returns each window's expected
// seek count.
func (s *shard) rewind(sh *shareGroup, to map[int32]int64) (want []uint64, moved <-chan commandResult, err error) {
	if sh.gone {
		return nil, nil, noGroup(sh.id)
	}
	if s.term == 0 {
		return nil, nil, errNotLeading
	}
	s.activate(sh)
	sh.extend()
	s.touch(sh)
	s.collect()
	var section []byte
	for _, w := range sh.windows {
		want = append(want, w.seeks+1)
		at, ok := to[w.part.index]
		if !ok {
			at = w.part.log.Start() // a partition created meanwhile
		}
		st, err := w.SeekTo(max(at, w.part.log.Start(), w.part.trim.asked)) // a proposed trim applies first
		if err != nil {
			return nil, nil, errNotLeading
		}
		s.encoded = st.AppendTo(s.encoded[:0])
		section = entry.AppendSettlementSection(section, sh.id, w.part.id, s.encoded)
	}
	moved, err = s.prop.move(s.term, section, sh.topic.id)
	return want, moved, err
}

// onSeek updates a window after an applied seek.
func (w *window) onSeek() {
	w.seeks++
	w.head, w.sizes, w.bad, w.reservedTo = headMemo{}, nil, nil, 0
}
