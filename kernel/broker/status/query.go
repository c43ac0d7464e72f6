package status

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker/status/statuspb"
	"github.com/trivium-mq/trivium/metasvc/rpc"
)

const (
	// queryTimeout limits the wait for a node that answered its last call.
	queryTimeout = 3 * time.Second
	// retryTimeout limits the wait for a node that did not answer its last call or is fenced, and for
	// a group without a leader while a node is down. The background poll always waits for queryTimeout,
	// so a slow node does not stay excluded.
	retryTimeout = 100 * time.Millisecond
	// usageTimeout limits the wait of a new connection or channel for the nodes' quota figures.
	usageTimeout = time.Second
	// maxRows limits the objects in one call, so that a long listing does not look like a failure.
	maxRows = 1000
)

type timeoutKey struct{}

// waitFor returns a context whose calls get the given timeout, also at a node that has failed to answer.
func waitFor(ctx context.Context, timeout time.Duration) context.Context {
	return context.WithValue(ctx, timeoutKey{}, timeout)
}

// WithTimeout limits a query at loc to the time that a listing waits for it.
func (s *Service) WithTimeout(ctx context.Context, loc kernel.Location) (context.Context, context.CancelFunc) {
	node, _, _ := s.cfg.Router.Locate(loc)
	_, failing := s.failing.Load(node)
	failing = failing || s.cfg.View.State().ProcessFenced(loc.Process)
	timeout, _ := ctx.Value(timeoutKey{}).(time.Duration)
	if (node == "" && !s.expectsLeader(loc)) || (failing && timeout == 0) {
		return context.WithTimeout(ctx, retryTimeout)
	}
	return context.WithTimeout(ctx, cmp.Or(timeout, queryTimeout))
}

// expectsLeader reports whether a location without a leader is about to have one, as during a split or a
// move of its leader.
func (s *Service) expectsLeader(loc kernel.Location) bool {
	down := func(n kernel.ClusterNode) bool {
		return n.State == kernel.NodeUnreachable || n.State == kernel.NodeRefused
	}
	return !loc.IsProcess() && !slices.ContainsFunc(s.cfg.Node.Nodes(), down)
}

// acrossSplits calls measure. If a split has meanwhile moved the topic of a row, the former leader may have
// reported that topic as empty. acrossSplits then updates the row's topic and calls measure again.
func acrossSplits[T any](s *Service, rows []T, topic func(*T) **kernel.Topic, measure func()) {
	for moved := true; moved; {
		measure()
		moved = false
		state := s.cfg.View.State()
		for i := range rows {
			t := topic(&rows[i])
			if now, ok := state.TopicByID((*t).ID); ok &&
				(now.Location != (*t).Location || !slices.Equal(now.Spread, (*t).Spread)) {
				*t, moved = now, true
			}
		}
	}
}

// call runs one RPC at loc and remembers whether its node answered.
func call[Req, Resp any](
	ctx context.Context,
	s *Service,
	loc kernel.Location,
	req Req,
	method func(context.Context, Req, ...grpc.CallOption) (Resp, error),
) (Resp, error) {
	node, local, _ := s.cfg.Router.Locate(loc)
	limited, cancel := s.WithTimeout(ctx, loc)
	defer cancel()
	resp, err := method(limited, req, rpc.Once)
	switch {
	case err == nil:
		s.failing.Delete(node)
	case !local && node != "" && ctx.Err() == nil && kernel.UnavailableOrUnknown(err):
		s.failing.Store(node, true)
	}
	return resp, err
}

func (s *Service) leaderAt(loc kernel.Location) statuspb.LeaderClient {
	return statuspb.NewLeaderClient(s.cfg.Router.At(loc))
}

// askLeaders splits rows by location and calls ask for all locations in parallel, with at most
// maxRows at a time. It gives up on a location when ask reports false.
func askLeaders[T any](rows []T, locate func(*T) kernel.Location, ask func(kernel.Location, []*T) bool) {
	split := map[kernel.Location][]*T{}
	for i := range rows {
		loc := locate(&rows[i])
		split[loc] = append(split[loc], &rows[i])
	}

	var calls sync.WaitGroup
	for loc, rows := range split {
		calls.Go(func() {
			for chunk := range slices.Chunk(rows, maxRows) {
				if !ask(loc, chunk) {
					return
				}
			}
		})
	}
	calls.Wait()
}

// askProcesses calls a method of all processes in parallel. It returns the responses, this node's
// first, and the sorted names of the nodes that did not answer. This node is called through local, which also
// works before its process is registered. If want is not nil, only the other processes that want accepts are called.
func askProcesses[Req, Resp any](ctx context.Context, s *Service, req Req, want func(kernel.ProcessID) bool,
	local func(context.Context, Req) (Resp, error),
	remote func(statuspb.ProcessClient, context.Context, Req, ...grpc.CallOption) (Resp, error),
) (responses []Resp, missing []string) {
	var mu sync.Mutex
	var calls sync.WaitGroup
	s.cfg.View.State().Processes(func(id kernel.ProcessID, node string) {
		name, loc := s.cfg.Node.NodeName(node), kernel.Location{Process: id}
		if node == s.cfg.Node.ID() || name == s.name || (want != nil && !want(id)) {
			return
		}

		calls.Go(func() {
			resp, err := call(ctx, s, loc, req, func(ctx context.Context, req Req, opts ...grpc.CallOption) (Resp, error) {
				return remote(statuspb.NewProcessClient(s.cfg.Router.At(loc)), ctx, req, opts...)
			})
			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				missing = append(missing, name)
			} else {
				responses = append(responses, resp)
			}
		})
	})

	own, _ := local(ctx, req) // the listing methods never fail
	calls.Wait()
	slices.Sort(missing)
	return slices.Insert(responses, 0, own), missing
}
