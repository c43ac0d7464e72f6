package replay

import (
	"fmt"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// nextSecond waits for a whole second, to which arrivals are exact, and returns it.
func nextSecond(t *testing.T) string {
	at := time.Now().Truncate(time.Second).Add(time.Second)
	wait.Equal(t, "whether the second has begun", true, func() bool { return time.Now().After(at) })
	return at.UTC().Format(time.RFC3339)
}

// rejectLater publishes ten jobs, and acknowledges six. It rejects the other four into the queue "dead" after the time that
// it returns.
func (s *site) rejectLater() (before string) {
	s.declare("dead", nil)
	s.declare("jobs", amqp.Table{"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "dead"})
	s.run(numbers(10), "pub", "jobs")
	for range 6 {
		harness.Must(s.t, s.take("jobs").Ack(false))
	}

	before = nextSecond(s.t)
	for range 4 {
		harness.Must(s.t, s.take("jobs").Reject(false))
	}
	s.awaitMessages("dead", 4)
	return before
}

func TestSearchAndReplaySelectByEitherTime(t *testing.T) {
	onOneNodeAndThree(t, func(t *testing.T, s *site) {
		before := s.rejectLater()
		after := nextSecond(t)
		s.run("late\n", "pub", "dead")
		s.declare("again", nil)

		s.expectPayloads("late", "dead", "--since", before)
		s.expectPayloads("6 7 8 9", "dead", "--until", before)
		s.expectPayloads("6 7 8 9 late", "dead", "--by-arrival", "--since", before)
		s.expectPayloads("6 7 8 9", "dead", "--by-arrival", "--since", before, "--until", after)
		s.expectPayloads("", "dead", "--by-arrival", "--until", before)
		s.expect(true, "", "queue search dead", "PUBLISHED", "ARRIVED")
		boundary, err := time.Parse(time.RFC3339, before)
		harness.Must(t, err)
		if m := s.search("dead")[0]; m.Timestamp >= boundary.UnixMilli() || m.Arrived < boundary.UnixMilli() {
			t.Errorf("got %+v, want a timestamp before %s and an arrival after it", m, before)
		}

		replay := fmt.Sprintf("queue replay dead again --by-arrival --since %s --until %s", before, after)
		s.expect(true, "", replay+" --dry-run", "would replay 4 messages")
		s.expect(true, "", replay, "replayed 4 messages")
		s.expectPayloads("6 7 8 9", "again")
	})
}

func TestRewindGoesByArrival(t *testing.T) {
	onOneNodeAndThree(t, func(t *testing.T, s *site) {
		before := s.rejectLater()
		after := nextSecond(t)
		s.run("", "queue", "redrive", "dead")

		s.expect(true, "", "group rewind jobs "+after+" --dry-run", "discards 0 messages")
		for range 4 {
			harness.Must(t, s.take("jobs").Ack(false))
		}
		s.awaitMessages("jobs", 0)
		s.expect(true, "", "group rewind jobs "+after, "brings back 4 records")
		s.expect(true, "", "group rewind dead "+before, "brings back 4 records")

		for _, want := range []string{"6", "7", "8", "9"} {
			if got := string(s.take("jobs").Body); got != want {
				t.Errorf("got job %s, want %s", got, want)
			}
		}
	})
}
