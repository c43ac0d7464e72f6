package shovel

import (
	"context"
	"errors"
	"time"
)

// emptyWait is how long a bounded source waits for a message before it checks whether any are left.
const emptyWait = 500 * time.Millisecond

// boundedSource ends after a number of messages or, with whenEmpty, when its source is empty. The runner ends once it
// has settled the messages.
type boundedSource struct {
	Source
	remaining int64
	whenEmpty bool
	wasEmpty  bool // at the last check, and no message has arrived since
}

// Receive implements Source. Close returns the messages beyond the bound to the source.
func (s *boundedSource) Receive(ctx context.Context) ([]*Message, error) {
	for s.remaining > 0 {
		batch, err := receiveFor(ctx, s.Source, emptyWait)
		if err != nil || len(batch) > 0 {
			batch = batch[:min(int64(len(batch)), s.remaining)]
			s.remaining -= int64(len(batch))
			s.wasEmpty = false
			return batch, err
		}
		if !s.whenEmpty {
			continue
		}

		// One check may miss a message that is on its way from another broker.
		lag, err := s.Lag(ctx)
		if err != nil {
			return nil, preferContextError(ctx, err)
		}
		if lag == 0 && s.wasEmpty {
			break
		}
		s.wasEmpty = lag == 0
	}
	return nil, ErrEnd
}

// receiveFor calls source.Receive for at most wait. If nothing arrives in that time, it returns no messages and no
// error.
func receiveFor(ctx context.Context, source Source, wait time.Duration) ([]*Message, error) {
	poll, cancel := context.WithTimeout(ctx, wait)
	defer cancel()

	batch, err := source.Receive(poll)
	if errors.Is(err, context.DeadlineExceeded) && poll.Err() != nil {
		return nil, ctx.Err()
	}
	return batch, err
}

// preferContextError returns the error of ctx in place of that of a call which the end of ctx has interrupted.
func preferContextError(ctx context.Context, err error) error {
	if err != nil && ctx.Err() != nil {
		return ctx.Err()
	}
	return err
}
