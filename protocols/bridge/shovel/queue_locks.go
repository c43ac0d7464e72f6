package shovel

import (
	"context"
	"sync"

	"github.com/trivium-mq/trivium/kernel"
)

// queueKey names a queue. All its moves run on one node.
type queueKey struct {
	topic kernel.TopicID
	group string
}

// queueLocks lets the moves from a queue take turns. The zero value is ready, and it is safe for
// concurrent use.
type queueLocks struct {
	held sync.Map // queueKey to a channel that is closed on release
}

// lock waits for a queue's lock, or until ctx ends.
func (l *queueLocks) lock(ctx context.Context, key queueKey) (release func(), err error) {
	released := make(chan struct{})
	for {
		other, held := l.held.LoadOrStore(key, released)
		if !held {
			return func() {
				l.held.Delete(key)
				close(released)
			}, nil
		}

		select {
		case <-other.(chan struct{}):
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}
