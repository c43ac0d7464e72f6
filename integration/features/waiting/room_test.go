package waiting

import (
	"fmt"
	"strings"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// transfer is the status of a move, redrive or replay.
type transfer struct {
	State         string `json:"state"`
	TargetFull    bool   `json:"target_full"`
	TargetDropped int    `json:"target_dropped"`
}

// detach starts a move, redrive or replay, and returns a function that gets its status.
func (s *site) detach(args ...string) func() transfer {
	s.t.Helper()
	args = append([]string{"queue"}, append(args, "--detach", "--url", "http://"+s.node.HTTP)...)
	lines := strings.Fields(harness.ExpectOutput(s.t, 0, args))
	return func() transfer {
		return harness.Get[transfer](s.t, s.node.API(), "shovels/vhost/%2F/"+lines[len(lines)-1])
	}
}

// stall adds a consumer that holds the first message of a queue, and returns a function that acknowledges it and leaves.
func (s *site) stall(queue string) (leave func()) {
	s.t.Helper()
	harness.PublishConfirmed(s.t, s.ch, "", queue, amqp.Publishing{})
	conn, ch := s.node.DialAMQP(s.t)
	harness.Must(s.t, ch.Qos(1, 0, false))
	deliveries, err := ch.Consume(queue, "stalled", false, false, false, false, nil)
	harness.Must(s.t, err)
	held := harness.Receive(s.t, deliveries)

	return func() {
		harness.Must(s.t, ch.Cancel("stalled", false))
		harness.Must(s.t, held.Ack(false))
		harness.Must(s.t, conn.Close())
	}
}

// fill publishes count messages of 10 bytes, whose bodies begin with the name of their queue.
func (s *site) fill(queue string, count int) {
	s.t.Helper()
	for i := range count {
		harness.PublishConfirmed(s.t, s.ch, "", queue, amqp.Publishing{Body: fmt.Appendf(nil, "%-6.6s%04d", queue, i)})
	}
}

var waitsForRoom = transfer{State: "blocked", TargetFull: true}

func TestTransfersTogetherLeaveHalfOfTheLimit(t *testing.T) {
	const each = 60
	onOneNodeAndThree(t, func(t *testing.T, s *site) {
		for target, limit := range map[string]amqp.Table{
			"count":   {"x-max-length": 100},
			"bytes":   {"x-max-length-bytes": 1000},
			"refuses": {"x-max-length": 100, "x-overflow": "reject-publish"},
		} {
			s.declare(target, limit)
			sources := []string{"a." + target, "b." + target, "c." + target}
			for _, source := range sources {
				s.declare(source, nil)
				s.fill(source, each)
			}
			leave := s.stall(target)

			transfers := []func() transfer{
				s.detach("move", sources[0], target),
				s.detach("move", sources[1], target),
				s.detach("replay", sources[2], target, "--yes"),
			}

			for _, status := range transfers {
				wait.Equal(t, "the transfer", waitsForRoom, status)
			}
			s.await(target, backlog{Ready: 50, Unacked: 1})
			s.fill(target, 50)
			leave()
			s.drain(target, 3*each+50)
			for _, status := range transfers {
				wait.Equal(t, "the transfer", transfer{State: "finished"}, status)
			}
		}

		if got := s.discards("max_length"); got != 0 {
			t.Errorf("got %d discards, want none", got)
		}
	})
}

func TestMoveLeavesRoomForWhatAFailedConsumerReturns(t *testing.T) {
	onOneNodeAndThree(t, func(t *testing.T, s *site) {
		for target, limit := range map[string]amqp.Table{"count": {"x-max-length": 100}, "bytes": {"x-max-length-bytes": 1000}} {
			s.declare(target, limit)
			s.declare("old."+target, nil)
			s.fill("old."+target, 90)
			conn, ch := s.node.DialAMQP(t)
			harness.Must(t, ch.Qos(60, 0, false))
			_, err := ch.Consume(target, "", false, false, false, false, nil)
			harness.Must(t, err)

			status := s.detach("move", "old."+target, target)

			s.await(target, backlog{Unacked: 51})
			wait.Equal(t, "the move", waitsForRoom, status)
			s.fill(target, 49)
			harness.Must(t, conn.Close())
			s.drain(target, 90+49)
		}

		if got := s.discards("max_length"); got != 0 {
			t.Errorf("got %d discards, want none", got)
		}
	})
}

func TestMoveCountsDelayedMessagesAndFillsAQueueWithoutConsumers(t *testing.T) {
	onOneNodeAndThree(t, func(t *testing.T, s *site) {
		s.declare("old", nil)
		s.fill("old", 20)
		s.declare("jobs", amqp.Table{"x-max-length": 25, "x-delayed-retry-type": "all", "x-delayed-retry-min": 3_600_000})
		s.publish("", "jobs", 20, nil)
		failures := 0
		s.work("jobs", 20, func(d amqp.Delivery) bool {
			harness.Must(t, d.Reject(true))
			failures++
			return failures < 20
		})

		status := s.detach("move", "old", "jobs")

		wait.Equal(t, "the move", waitsForRoom, status)
		s.await("jobs", backlog{Ready: 5, Delayed: 20})
		s.await("old", backlog{Ready: 15})
	})
}

func TestEmptyQueueTakesAMessageOfMoreThanHalfItsLimit(t *testing.T) {
	onOneNodeAndThree(t, func(t *testing.T, s *site) {
		for target, limit := range map[string]amqp.Table{"count": {"x-max-length": 1}, "bytes": {"x-max-length-bytes": 12}} {
			s.declare(target, limit)
			s.declare("old."+target, nil)
			s.fill("old."+target, 3)
			s.stall(target)

			status := s.detach("move", "old."+target, target)

			s.await(target, backlog{Ready: 1, Unacked: 1})
			wait.Equal(t, "the move", waitsForRoom, status)
			s.drain(target, 3)
		}
	})
}

func TestMoveReportsWhatItsTargetHasDropped(t *testing.T) {
	onOneNodeAndThree(t, func(t *testing.T, s *site) {
		s.declare("old", nil)
		s.fill("old", 15)
		s.declare("jobs", amqp.Table{"x-max-length": 10})
		status := s.detach("move", "old", "jobs")
		s.await("jobs", backlog{Ready: 10})
		wait.Equal(t, "the move", waitsForRoom, status)

		s.fill("jobs", 3)
		s.drain("jobs", 15)

		wait.Equal(t, "the move", transfer{State: "finished", TargetDropped: 3}, status)
	})
}
