package placement

import (
	"context"
	"encoding/binary"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/placement/internal/entry"
)

var (
	errNotEmpty = &kernel.Error{Code: kernel.CodePrecondition, Detail: "the queue is not empty"}
	errChanging = &kernel.Error{Code: kernel.CodePrecondition, Detail: "the topic's groups are being changed; try again"}
)

// end is a partition's end offset.
type end struct {
	partition PartitionID
	offset    int64
}

// dropEmptyTries bounds how often DropEmpty begins again because records came
// and went in the meantime.
const dropEmptyTries = 16

// DropEmpty deletes a topic if a given group has no ready or in-flight records, and
// otherwise returns CodePrecondition. The check is repeated when the command applies, so
// concurrent publishes are seen.
func (g *Group) DropEmpty(ctx context.Context, topic kernel.TopicID, id GroupID, revision uint64) error {
	for range dropEmptyTries {
		sh := g.fsm.share(id)
		if sh == nil {
			return noGroup(id)
		}
		var done <-chan commandResult
		err := error(errStopped)
		sh.topic.shard.call(func() { done, err = sh.topic.shard.dropEmpty(sh, revision) })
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

// dropEmpty proposes the deletion if the group is empty and returns the result channel.
func (s *shard) dropEmpty(sh *shareGroup, revision uint64) (<-chan commandResult, error) {
	ends, empty := sh.emptyAt()
	if !empty {
		return nil, errNotEmpty
	}
	topic := sh.topic.id
	return s.prop.unlessChanging(dropEmptyCommand(topic, ends, revision), topic)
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

func dropEmptyCommand(topic kernel.TopicID, ends []end, revision uint64) []byte {
	b := topicCommand(cmdDropEmpty, topic, revision)
	b = binary.AppendUvarint(b, uint64(len(ends)))
	for _, e := range ends {
		b = binary.AppendUvarint(b, uint64(e.partition))
		b = binary.AppendUvarint(b, uint64(e.offset))
	}
	return b
}

// dropEmpty deletes a topic unless records were appended meanwhile.
func (m *fsm) dropEmpty(d *entry.Decoder) (res commandResult) {
	id := d.TopicID()
	d.Uvarint()
	for n := d.Count(2); n > 0 && d.Err == nil; n-- {
		p := m.parts[PartitionID(d.Uvarint())]
		if offset := d.Offset(); p != nil && p.topic.id == id && p.log.End() != offset {
			res.err = errNotEmpty
		}
	}
	if d.Err == nil && res.err == nil {
		m.dropTopic(id)
	}
	return res
}
