package status

import (
	"testing"
	"time"

	"github.com/trivium-mq/trivium/kernel/broker/status/statuspb"
	"github.com/trivium-mq/trivium/kernel/datagroup/store"
)

func TestWorkIsStuckOnlyWithoutProgress(t *testing.T) {
	moving := waitKey{statuspb.Obstacle_KIND_DELIVERY, "/", 1}
	standing := waitKey{statuspb.Obstacle_KIND_DEAD_LETTERS, "/", 2}
	start := time.Now()
	var last waits
	for round := range 10 {
		now := start.Add(time.Duration(round) * sampleEvery)
		current := waits{moving: {position: uint64(round)}, standing: {position: 7}}
		current.follow(last, now)
		last = current

		got := current.obstacles(now)
		if now.Sub(start) < stuckTime {
			if len(got) > 0 {
				t.Fatalf("after %v: got %v, want no obstacle", now.Sub(start), got)
			}
		} else if len(got) != 1 || got[0].Kind != standing.kind || got[0].Since != start.UnixMilli() {
			t.Fatalf("after %v: got %v, want the dead letters since the start", now.Sub(start), got)
		}
	}
}

func TestObstaclesOfOneTenantDoNotHideThoseOfAnother(t *testing.T) {
	const many = 1000
	w := waits{{statuspb.Obstacle_KIND_FULL, "small", many + 1}: {}}
	for id := range store.ShareGroupID(many) {
		w[waitKey{statuspb.Obstacle_KIND_FULL, "large", id + 1}] = wait{}
	}

	got := w.obstacles(time.Now())
	if len(got) != maxObstacles+1 || got[maxObstacles-1].Omitted != many-maxObstacles {
		t.Errorf("got %d obstacles, want %d of the large tenant with a count of the rest, and that of the small one",
			len(got), maxObstacles)
	}
}
