package datagroup

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/datagrouppb"
	"github.com/trivium-mq/trivium/kernel/kernelpb"
	"github.com/trivium-mq/trivium/metasvc/rpc"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

// pressureWait is how long a leader that is short of disk space or memory holds an append before
// it hands it back to the client, which knows whether its publisher can wait.
const pressureWait = 2 * stallTime

// underPressure reports whether a leader refused an append for lack of disk space or memory.
func underPressure(err error) bool { return err != nil && kernel.CodeOf(err) == kernel.CodePressure }

// endsStream reports whether the error of an append ends its stream. Such an error is not a final outcome, and no later
// append of the stream is applied.
func endsStream(err error) bool {
	return err != nil && (kernel.UnavailableOrUnknown(err) || underPressure(err))
}

// Append implements datagrouppb.StreamsServer.
func (s *server) Append(stream datagrouppb.Streams_AppendServer) error {
	hello, err := stream.Recv()
	if err != nil {
		return err
	}

	a, outcomes, err := s.openAppends(stream.Context(), hello)
	if err != nil {
		return err
	}

	go func() {
		defer a.stop()
		for {
			batch, err := stream.Recv()
			if err == nil {
				err = s.unpack(batch)
			}
			if err != nil || a.Send(batch) != nil {
				return
			}
		}
	}()

	for err == nil {
		if err = stream.Send(outcomes); err == nil {
			outcomes, err = a.Recv()
		}
	}
	return err
}

// unpack decompresses the appends of a message, and logs an error, which ends the stream.
func (s *server) unpack(batch *datagrouppb.AppendBatch) error {
	err := unpackAppends(batch)
	if err != nil {
		s.client.cfg.Logger.Error().
			Err(err).
			Stringer("location", s.location).
			Msg("refused publishes of another node, which sends them again")
	}
	return err
}

// appendServer is the leader's side of an append stream. It implements appendConn, so that the leader's own node can
// call it without gRPC.
type appendServer struct {
	server *server
	sender Sender
	stream context.Context
	ctx    context.Context // once ctx has ended, no further append is applied
	stop   context.CancelFunc
	wake   chan struct{}

	// Only Send uses these.
	slots   map[uint32]*Targets
	decoded decodedAppend
	number  uint64 // of the next append
	burst   kernel.Burst

	mu       sync.Mutex
	pending  int // appends that may have been applied and have no outcome
	outcomes outcomeRuns
}

// openAppends accepts an append stream that lasts until ctx ends, and returns the outcomes that its
// first message asks for. It replaces the node's previous stream, whose end this node may not have
// noticed yet.
func (s *server) openAppends(
	ctx context.Context,
	hello *datagrouppb.AppendBatch,
) (*appendServer, *datagrouppb.AppendOutcomes, error) {
	if hello.Floor == 0 || hello.Floor > hello.First {
		return nil, nil, kernel.NewError(kernel.CodeInvalid, "invalid append numbers %d and %d", hello.Floor, hello.First)
	}

	a := &appendServer{
		server: s,
		stream: ctx,
		wake:   make(chan struct{}, 1),
		slots:  make(map[uint32]*Targets),
		number: hello.First,
	}
	a.sender = s.group.NewSender(hello.Client, hello.First, a)
	s.mu.Lock()
	a.ctx, a.stop = context.WithCancel(s.admit)
	if previous := s.appenders[hello.Client]; previous != nil {
		previous.close()
	}

	s.appenders[hello.Client] = a
	s.appending++
	s.mu.Unlock()

	context.AfterFunc(ctx, func() { s.removeAppender(hello.Client, a) })
	if a.ctx.Err() != nil {
		return nil, nil, rpc.ErrNotLeader
	}

	var recalled outcomeRuns
	if hello.Floor < hello.First {
		results, err := a.sender.Recall(a.ctx, hello.Floor)
		if err != nil {
			return nil, nil, rpc.ErrNotLeader
		}
		for i, res := range results {
			recalled.add(hello.Floor+uint64(i), res)
		}
	}
	return a, &datagrouppb.AppendOutcomes{Runs: recalled.runs}, nil
}

func (s *server) removeAppender(client uint64, a *appendServer) {
	a.close()
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.appenders[client] == a {
		delete(s.appenders, client)
	}
	s.appending--
	s.changed.Broadcast()
}

// close stops the stream. It also fails the appends that the leader has taken but not yet proposed.
func (a *appendServer) close() {
	a.stop()
	a.sender.Close()
}

// Send applies a batch, as one burst. It returns an error if the stream takes no further appends.
func (a *appendServer) Send(batch *datagrouppb.AppendBatch) error {
	a.sender.Forget(batch.Floor)
	err := a.server.group.Wait(a.ctx.Done())
	stopped := err != nil && !errors.Is(err, kernel.ErrBusy) // apply waits for a busy leader
	if stopped || a.server.client.ended(batch.Process) {
		a.stop()
	}

	burst := a.burst.For(len(batch.Appends) > 1)
	for _, msg := range batch.Appends {
		if a.ctx.Err() != nil {
			break
		}

		if msg.Targets != nil {
			a.slots[msg.Slot] = decodeTargets(msg.Targets)
		}

		a.mu.Lock()
		a.pending++ // before apply checks ctx, so that the stream cannot end in between
		a.mu.Unlock()

		next, err := a.decoded.decode(msg, a.slots[msg.Slot])
		if err == nil {
			next.Burst = burst
			err = a.apply(next)
		}
		if err != nil {
			a.sender.Completed(a.number, kernel.Result{Offset: -1, Err: err})
			a.sender.Flush()
		}
		a.number++
	}

	a.endBurst(burst)
	return a.ctx.Err()
}

// apply passes the next append to the leader. It waits while the leader is busy, and for pressureWait
// while it is under pressure.
func (a *appendServer) apply(next *Append) error {
	var retry backoff
	var refused time.Time
	for a.ctx.Err() == nil {
		err := a.server.group.Append(next, a.sender, a.number)
		switch {
		case err == nil:
			return nil
		case errors.Is(err, kernel.ErrBusy):
		case !underPressure(err):
			return err
		case refused.IsZero():
			refused = time.Now()
		case time.Since(refused) >= pressureWait:
			return err
		}
		a.endBurst(next.Burst)
		retry.wait(a.ctx, nil, nil)
	}
	return rpc.ErrNotLeader
}

// endBurst starts the commit of a burst, which may be nil, and reports the outcomes that needed no commit.
func (a *appendServer) endBurst(burst *kernel.Burst) {
	if burst != nil {
		burst.End()
		a.sender.Flush()
	}
}

// Recv waits for outcomes. It returns rpc.ErrNotLeader once the stream takes no further appends, and
// all that it took have an outcome.
func (a *appendServer) Recv() (*datagrouppb.AppendOutcomes, error) {
	for stopped := a.ctx.Done(); ; {
		a.mu.Lock()
		runs, finished := a.outcomes.runs, a.ctx.Err() != nil && a.pending == 0
		a.outcomes.runs = nil
		a.mu.Unlock()

		if len(runs) > 0 {
			return &datagrouppb.AppendOutcomes{Runs: runs}, nil
		}
		if finished {
			return nil, rpc.ErrNotLeader
		}

		select {
		case <-a.wake:
		case <-stopped:
			stopped = nil
		case <-a.stream.Done():
			return nil, a.stream.Err()
		}
	}
}

// Completed implements kernel.Completion.
func (a *appendServer) Completed(number uint64, res kernel.Result) {
	if endsStream(res.Err) {
		a.stop()
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.pending--
	a.outcomes.add(number, res)
}

// Flush implements kernel.Completion.
func (a *appendServer) Flush() { wakeup.Signal(a.wake) }

// outcomeRuns run-length encodes the outcomes of appends. Appends with consecutive numbers share a run if their outcomes
// are equal apart from consecutive offsets.
type outcomeRuns struct {
	runs    []*datagrouppb.AppendRun
	lastErr error // of the last run
}

func (o *outcomeRuns) add(number uint64, res kernel.Result) {
	if n := len(o.runs); n > 0 && res.Err == o.lastErr {
		run := o.runs[n-1]
		next := run.Offset
		if next >= 0 {
			next += int64(run.Count)
		}
		if run.First+uint64(run.Count) == number && res.Offset == next && res.Unmatched == run.Unmatched {
			run.Count++
			return
		}
	}
	o.runs = append(o.runs, &datagrouppb.AppendRun{
		First:     number,
		Count:     1,
		Offset:    res.Offset,
		Error:     kernelpb.NewError(res.Err),
		Unmatched: res.Unmatched,
	})
	o.lastErr = res.Err
}
