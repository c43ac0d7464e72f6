package admin

import (
	"testing"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
)

// The history keeps one hour, and adds the traffic of followers to the leader's.
func TestHistory(t *testing.T) {
	const perHour = int(time.Hour / sampleEvery)
	var h history
	var local, remote broker.Counters
	local.In.Store(1 << 40) // traffic before the first sample is not a rate
	local.Opened.Store(5)
	local.Closed.Store(2)
	o := broker.Overview{
		Ready: 7, Protocols: map[kernel.Protocol]*broker.Counters{"mqtt": &local}, Remote: map[kernel.Protocol]*broker.Counters{"mqtt": &remote},
	}
	now := time.Now()
	for _, samples := range []int{perHour + 1, perHour} {
		for range samples {
			local.In.Add(50)
			remote.In.Add(25)
			now = now.Add(sampleEvery)
			h.add(now, &o)
		}
		points := h.since(0)
		if len(points) != perHour {
			t.Fatalf("got %d points, want %d", len(points), perHour)
		}
		if got, want := points[0].Protocols["mqtt"], (protocolPoint{PublishRate: 15, Connections: 3}); got != want || points[0].Ready != 7 {
			t.Errorf("oldest point: got %+v, want %+v and 7 ready messages", points[0], want)
		}
		if got := len(h.since(points[perHour-3].Time)); got != 2 {
			t.Errorf("points after the third newest: got %d, want 2", got)
		}
	}
}
