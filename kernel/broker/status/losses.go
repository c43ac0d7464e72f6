package status

import (
	"cmp"
	"context"
	"slices"
	"sync"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker/status/statuspb"
	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/metasvc/rpc"
)

// Losses implements statuspb.LeaderServer.
func (s *leaderServer) Losses(ctx context.Context, req *statuspb.LossesRequest) (*statuspb.LossList, error) {
	losses := s.l.Store().Losses()
	list := losses.List()
	if req.Accept {
		var err error
		if list, err = losses.Accept(ctx); err != nil {
			return nil, err
		}
	}

	out := &statuspb.LossList{}
	for _, r := range list {
		out.Losses = append(out.Losses, &statuspb.Loss{
			Object:    []byte(r.Object),
			Tenant:    []byte(r.Tenant),
			Topic:     []byte(r.Topic),
			Partition: r.Partition,
			First:     r.First,
			Last:      r.Last,
			Count:     r.Count,
			Cause:     []byte(r.Cause),
		})
	}
	return out, nil
}

// Losses returns the records that cannot be read or restored, from the data groups whose leaders answer.
func (s *Service) Losses(ctx context.Context) []*statuspb.Loss {
	list, _ := s.collectLosses(func(loc kernel.Location) (*statuspb.LossList, error) {
		return call(ctx, s, loc, &statuspb.LossesRequest{}, s.leaderAt(loc).Losses)
	})
	return list
}

// AcceptLosses gives up the records that Losses returns, and returns them; see store.Losses.Accept.
// After an error it may have given up some.
func (s *Service) AcceptLosses(ctx context.Context) ([]*statuspb.Loss, error) {
	return s.collectLosses(func(loc kernel.Location) (*statuspb.LossList, error) {
		if found, err := call(ctx, s, loc, &statuspb.LossesRequest{}, s.leaderAt(loc).Losses); err != nil ||
			len(found.Losses) == 0 {
			if loc.IsProcess() {
				return nil, nil // its records end with it
			}
			return nil, err // a group without a leader fails soon
		}
		return s.leaderAt(loc).Losses(ctx, &statuspb.LossesRequest{Accept: true}, rpc.Once)
	})
}

// collectLosses calls ask for all data groups and in-memory groups in parallel.
func (s *Service) collectLosses(ask func(kernel.Location) (*statuspb.LossList, error)) (list []*statuspb.Loss, err error) {
	var mu sync.Mutex
	var calls sync.WaitGroup
	collect := func(loc kernel.Location) {
		calls.Go(func() {
			found, failure := ask(loc)
			mu.Lock()
			defer mu.Unlock()
			list = append(list, found.GetLosses()...)
			err = cmp.Or(err, failure)
		})
	}

	state := s.cfg.View.State()
	state.DataGroups(func(g *catalog.DataGroup) {
		if g.Ready {
			collect(kernel.Location{Group: g.ID})
		}
	})
	state.Processes(func(id kernel.ProcessID, _ string) { collect(kernel.Location{Process: id}) })

	calls.Wait()
	slices.SortStableFunc(list, func(a, b *statuspb.Loss) int { return slices.Compare(a.Object, b.Object) })
	return list, err
}
