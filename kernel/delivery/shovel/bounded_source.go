package shovel

import (
	"context"
	"io"
	"time"
)

// emptyWait is how long a bounded source waits for a message before it checks whether any are left.
const emptyWait = 500 * time.Millisecond

// boundedSource ends after a number of messages, or when its source is empty.
type boundedSource struct {
	Source
	remaining int64
	whenEmpty bool
}

// Receive implements Source. Close returns the messages beyond the bound to the source.
func (s *boundedSource) Receive(ctx context.Context) ([]*Message, error) {
	for s.remaining > 0 {
		wait, cancel := context.WithTimeout(ctx, emptyWait)
		batch, err := s.Source.Receive(wait)
		cancel()
		if err != context.DeadlineExceeded {
			batch = batch[:min(int64(len(batch)), s.remaining)]
			s.remaining -= int64(len(batch))
			return batch, err
		}
		if !s.whenEmpty {
			continue
		}

		lag, err := s.Lag(ctx)
		if err != nil {
			return nil, err
		}
		if lag == 0 {
			break
		}
	}
	return nil, io.EOF
}
