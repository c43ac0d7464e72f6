package cluster

import (
	"cmp"
	"context"
	"maps"
	"math"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/trivium-mq/trivium/metasvc/cluster/clusterpb"
)

// cutRound is one attempt to take a cut. cut.go describes its steps.
type cutRound struct {
	id      uint64
	led     map[string][]uint32 // the groups, by the Raft ID of their leader; not empty
	reached int64               // see HoldRequest.Reached
	limit   time.Duration       // see cutter.holdLimit
	ask     func(ctx context.Context, leader string, req *clusterpb.HoldRequest) (*clusterpb.Cut, error)
}

// stepAnswers holds what the leaders have answered to one step.
type stepAnswers struct {
	positions []*clusterpb.Position
	// earliest is the earliest of their times, in Unix milliseconds. A clock that is ahead thus does not make the cut look
	// newer than it is.
	earliest int64
	took     map[string]time.Duration // by leader
}

// run runs the three steps. It also returns how long the next round must wait, even with an error.
func (r cutRound) run(ctx context.Context) (_ *clusterpb.Cut, rest time.Duration, _ error) {
	leaders := slices.Collect(maps.Keys(r.led))
	checked, err := r.step(ctx, clusterpb.HoldRequest_CHECK, leaders)
	if err != nil {
		return nil, minRest, err
	}

	begun := time.Now()
	heldAt, holdErr := r.hold(ctx, checked.took)
	rest = min(max(restFactor*time.Since(begun), minRest), maxRest)

	released, releaseErr := r.step(ctx, clusterpb.HoldRequest_RELEASE, leaders)
	if err := cmp.Or(holdErr, releaseErr); err != nil {
		return nil, rest, err
	}

	slices.SortFunc(released.positions, func(a, b *clusterpb.Position) int { return cmp.Compare(a.Group, b.Group) })
	return &clusterpb.Cut{Time: heldAt, Positions: released.positions}, rest, nil
}

// hold makes all leaders hold their commits, and returns the earliest of their times. It begins with those whose round
// trip is at least half of the longest.
func (r cutRound) hold(ctx context.Context, roundTrips map[string]time.Duration) (earliest int64, _ error) {
	longest := slices.Max(slices.Collect(maps.Values(roundTrips)))
	var distant, near []string
	for leader, roundTrip := range roundTrips {
		if roundTrip >= longest/2 {
			distant = append(distant, leader)
		} else {
			near = append(near, leader)
		}
	}

	first, err := r.step(ctx, clusterpb.HoldRequest_HOLD, distant)
	if err != nil {
		return 0, err
	}
	second, err := r.step(ctx, clusterpb.HoldRequest_HOLD, near)
	return min(first.earliest, second.earliest), err
}

// step sends a step to some leaders at once, and waits at most r.limit for their answers.
func (r cutRound) step(ctx context.Context, step clusterpb.HoldRequest_Step, leaders []string) (*stepAnswers, error) {
	ctx, cancel := context.WithCancel(ctx) // an expired deadline would close the shared connection
	defer cancel()
	defer time.AfterFunc(r.limit, cancel).Stop()

	all := &stepAnswers{earliest: math.MaxInt64, took: map[string]time.Duration{}}
	var mu sync.Mutex
	var calls errgroup.Group
	for _, leader := range leaders {
		calls.Go(func() error {
			begun := time.Now()
			part, err := r.ask(ctx, leader, &clusterpb.HoldRequest{Step: step, Round: r.id, Groups: r.led[leader], Reached: r.reached})

			mu.Lock()
			defer mu.Unlock()
			all.positions = append(all.positions, part.GetPositions()...)
			all.earliest = min(all.earliest, part.GetTime())
			all.took[leader] = time.Since(begun)
			return err
		})
	}
	return all, calls.Wait()
}
