package shovel

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup"
)

// formerInterval is how often an idle former source checks whether it has ended.
const formerInterval = 100 * time.Millisecond

var errFormerHeld = errors.New("source: another consumer holds a message of the shovel's former queue")

// formerSource reads the queue of a former source up to its stored end. The queue goes on collecting until it is
// deleted, but the new source also has the messages beyond that end.
type formerSource struct {
	Source
	queue datagroup.ShareGroup
	end   map[int32]int64

	unsettled atomic.Int64 // of the messages that Receive has returned
	beyond    int          // messages that were received and lie beyond the end; Close returns them
}

// Receive implements Source. To detect the end, it asks the queue whether all messages before the end are settled. The
// received offsets cannot tell, because messages expire, are redelivered and overtake each other.
func (s *formerSource) Receive(ctx context.Context) ([]*Message, error) {
	for {
		isIdle := s.unsettled.Load() == 0
		if isIdle {
			if err := s.checkEnd(ctx); err != nil {
				return nil, err
			}
		}

		if s.beyond > 0 && !isIdle { // reading on would only gather messages
			if !kernel.Sleep(ctx, formerInterval) {
				return nil, ctx.Err()
			}
			continue
		}

		batch, err := receiveFor(ctx, s.Source, formerInterval)
		received := len(batch)
		batch = slices.DeleteFunc(batch, func(m *Message) bool { return m.Offset >= s.end[m.Partition] })
		s.beyond += received - len(batch)
		s.unsettled.Add(int64(len(batch)))
		if err != nil || len(batch) > 0 {
			return batch, err
		}

		if received > 0 && !kernel.Sleep(ctx, formerInterval) { // the last acknowledgements are being committed
			return nil, ctx.Err()
		}
	}
}

// checkEnd returns ErrEnd if all messages before the end are settled, and nil if the source may read on.
func (s *formerSource) checkEnd(ctx context.Context) error {
	partitions, err := s.queue.Progress(ctx)
	if err != nil {
		return preferContextError(ctx, err)
	}

	for _, p := range partitions {
		switch {
		case p.Unsettled == 0 || p.Floor >= s.end[p.Partition]:
		case s.beyond > MaxBatch:
			return errFormerHeld
		default:
			return nil
		}
	}
	return ErrEnd
}

// Settle implements Source.
func (s *formerSource) Settle(ctx context.Context, batch []*Message) error {
	defer s.unsettled.Add(int64(-len(batch)))
	return s.Source.Settle(ctx, batch)
}
