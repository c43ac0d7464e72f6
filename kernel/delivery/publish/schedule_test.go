package publish

import (
	"testing"
	"time"

	"github.com/trivium-mq/trivium/kernel"
)

func TestOnlyASeriesOfScheduledPublishesReusesAnAnswer(t *testing.T) {
	for name, c := range map[string]struct {
		sent      uint64
		isSettled bool
		after     time.Duration
		want      bool
	}{
		"next publish":          {sent: 1, want: true},
		"after another publish": {sent: 2},
		"after the confirm":     {sent: 1, isSettled: true},
		"too late":              {sent: 1, after: 2 * capacityReuse},
	} {
		var q queuesWithRoom
		queue, now := kernel.TopicID{1}, time.Now()
		q.begin(0, true, now)
		q.add(queue, now)

		q.begin(c.sent, c.isSettled, now.Add(c.after))

		if got := q.queues[queue]; got != c.want {
			t.Errorf("%s: answer reused: got %v, want %v", name, got, c.want)
		}
	}
}
