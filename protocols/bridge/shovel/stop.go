package shovel

import (
	"context"

	"github.com/trivium-mq/trivium/protocols/bridge/shovel/shovelpb"
)

// awaitStopTimeout covers a worker's last batch and the saving of its progress.
const awaitStopTimeout = 4 * stopWait

// awaitStop waits for the worker of a shovel that has been stopped or deleted. Until that worker has ended, the messages of
// its batch are both in the source and in the target, and it may still write to its dead-letter queue.
func (s *Service) awaitStop(ctx context.Context, spec *Spec) {
	ctx, cancel := context.WithTimeout(ctx, awaitStopTimeout)
	defer cancel()

	// The change is committed, so a leader that does not answer is no reason to fail.
	_, _ = s.at(s.Location(spec)).AwaitStop(ctx, &shovelpb.AwaitStopRequest{Subscriber: spec.SubscriberID()})
}

// AwaitStop implements shovelpb.ShovelsServer.
func (s *server) AwaitStop(ctx context.Context, req *shovelpb.AwaitStopRequest) (*shovelpb.AwaitStopResponse, error) {
	if task, ok := s.s.workers.Worker(workerKey{shovel: req.Subscriber}).(*shovelTask); ok {
		select {
		case <-task.stopped:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
	return &shovelpb.AwaitStopResponse{}, nil
}
