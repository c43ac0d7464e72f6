package cluster

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/trivium-mq/trivium/integration/support/ports"
	"github.com/trivium-mq/trivium/metasvc/cluster/clusterpb"
	"github.com/trivium-mq/trivium/storage/raftgroup/transport"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

// timedLeader records when the steps of a cut reach it.
type timedLeader struct {
	roundTrip  time.Duration
	heldAt     time.Time
	releasedAt time.Time
}

func roundOf(leaders map[string]*timedLeader) cutRound {
	round := cutRound{led: map[string][]uint32{}, limit: minHoldLimit}
	for name := range leaders {
		round.led[name] = nil
	}

	round.ask = func(ctx context.Context, name string, req *clusterpb.HoldRequest) (*clusterpb.Cut, error) {
		l := leaders[name]
		wakeup.Sleep(ctx, l.roundTrip/2)
		now := time.Now()
		if req.Step == clusterpb.HoldRequest_HOLD {
			l.heldAt = now
		}
		if req.Step == clusterpb.HoldRequest_RELEASE {
			l.releasedAt = now
		}

		wakeup.Sleep(ctx, l.roundTrip/2)
		return &clusterpb.Cut{Time: now.UnixMilli()}, ctx.Err()
	}
	return round
}

func TestSlowLeaderDoesNotLengthenTheHoldsOfTheOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const short = 2 * time.Millisecond
		leaders := map[string]*timedLeader{"self": {}, "near": {roundTrip: short}, "slow": {roundTrip: 200 * time.Millisecond}}
		cut, _, err := roundOf(leaders).run(t.Context())
		if err != nil {
			t.Fatal(err)
		}

		for name, l := range leaders {
			if held := l.releasedAt.Sub(l.heldAt); held > l.roundTrip+short {
				t.Errorf("leader %q held for %v, want at most %v", name, held, l.roundTrip+short)
			}
			if cut.Time > l.heldAt.UnixMilli() {
				t.Errorf("the time of the cut is after the start of the hold of %q", name)
			}
			for otherName, other := range leaders {
				if l.releasedAt.Before(other.heldAt) {
					t.Errorf("leader %q was released before %q held", name, otherName)
				}
			}
		}
	})
}

func TestNothingIsHeldWhileALeaderHangs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		healthy := new(timedLeader)
		_, _, err := roundOf(map[string]*timedLeader{"healthy": healthy, "hung": {roundTrip: time.Hour}}).run(t.Context())
		if err == nil || !healthy.heldAt.IsZero() {
			t.Errorf("round = %v with a hold at %v, want an error and no hold", err, healthy.heldAt)
		}
	})
}

func TestQuickCutIsFollowedByARest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, rest, err := roundOf(map[string]*timedLeader{"self": {}}).run(t.Context())
		if err != nil || rest != minRest {
			t.Errorf("round = %v with a rest of %v, want no error and %v", err, rest, minRest)
		}
	})
}

func TestHoldIsRelayedAroundAFailedLink(t *testing.T) {
	from, _, third, via := startRelayedNodes(t, nil)
	if _, err := from.peers.register(third.Self()); err != nil {
		t.Fatal(err)
	}
	if err := from.peerCache.set("c", []peer{via, {Node: "2", Raft: "2", Address: ports.Address(t)}}); err != nil {
		t.Fatal(err)
	}

	until(t, "node 2 answers through node 3", func() bool {
		from.peers.note(via.Raft, func(relay *peerStatus) {
			relay.info = &Info{Reaches: []string{"2"}}
			relay.at = time.Now()
		})
		part, err := from.cutter.callHold(t.Context(), "2", &clusterpb.HoldRequest{Step: clusterpb.HoldRequest_HOLD})
		return err == nil && part.Time != 0
	})
}

func TestStandbyCannotHoldCommits(t *testing.T) {
	full := startNode(t, "1", nil)
	standby := startNode(t, "9", func(c *Config) {
		c.Identity.Incarnation = NewIncarnation()
		c.Identity.Raft = RaftName("9", c.Identity.Incarnation) + transport.StandbySuffix
	})

	req := &clusterpb.HoldRequest{Step: clusterpb.HoldRequest_HOLD}
	_, _, err := call(t.Context(), standby, "1", full.Self().Address, clusterpb.NodeClient.Hold, req)
	if err == nil || !strings.Contains(err.Error(), "may not hold") {
		t.Errorf("hold by the standby = %v, want a refusal", err)
	}
}
