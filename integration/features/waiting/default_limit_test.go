package waiting

import (
	"maps"
	"strings"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

const defaultLimit = 20

// quorum returns the arguments of a quorum queue. more may be nil.
func quorum(more amqp.Table) amqp.Table {
	arguments := amqp.Table{"x-queue-type": "quorum"}
	maps.Copy(arguments, more)
	return arguments
}

// exceedLimit returns each of count messages until it has failed once more than the default limit allows.
func (s *site) exceedLimit(queue string, count int) {
	s.t.Helper()
	exceeded := map[string]bool{}
	s.work(queue, 100, func(d amqp.Delivery) bool {
		if failed, _ := d.Headers["x-delivery-count"].(int64); failed >= defaultLimit {
			exceeded[string(d.Body)] = true
		}
		harness.Must(s.t, d.Nack(false, true))
		return len(exceeded) < count
	})
}

func TestDefaultLimitKeepsJobsThroughAnOutage(t *testing.T) {
	onOneNodeAndThree(t, func(t *testing.T, s *site) {
		s.declare("overflow", nil)
		s.declare("full", amqp.Table{
			"x-max-length":              0,
			"x-overflow":                "reject-publish-dlx",
			"x-dead-letter-exchange":    "",
			"x-dead-letter-routing-key": "overflow",
		})
		queues := map[string]amqp.Table{
			"plain":   nil,
			"ordered": {"x-order-by": "header:customer"},
			"unbound": {"x-dead-letter-exchange": "amq.fanout"},
			"refused": {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "full"},
		}
		for queue, arguments := range queues {
			s.declare(queue, quorum(arguments))
			s.publish("", queue, 100, nil)
			s.exceedLimit(queue, 100)
		}

		s.changeLeader("plain")

		for queue := range queues {
			s.drain(queue, 100)
		}
		s.await("overflow", backlog{})
	})
}

func TestDefaultLimitKeepsJobsOnTheirWayThroughARetryQueue(t *testing.T) {
	onOneNodeAndThree(t, func(t *testing.T, s *site) {
		const jobs, laps = 20, 3
		s.declare("work", quorum(amqp.Table{"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "retries"}))
		s.declare("retries", expiringTo("", "work"))
		s.publish("", "work", jobs, nil)

		done := map[string]bool{}
		s.work("work", jobs, func(d amqp.Delivery) bool {
			deaths, _ := d.Headers["x-death"].([]any)
			if len(deaths) > 0 && deaths[0].(amqp.Table)["count"] == int64(laps) {
				done[string(d.Body)] = true
				harness.Must(t, d.Ack(false))
			} else {
				harness.Must(t, d.Nack(false, true))
			}
			return len(done) < jobs
		})

		if got := s.discards("dead_letter_failed"); got != 0 {
			t.Errorf("got %d discards, want none", got)
		}
	})
}

func TestLimitGivesMessagesUpAsTheUserAsked(t *testing.T) {
	onOneNodeAndThree(t, func(t *testing.T, s *site) {
		s.declare("failed", nil)
		s.declare("argument", quorum(amqp.Table{"x-delivery-limit": defaultLimit}))
		s.setPolicy("policy", map[string]any{"delivery-limit": defaultLimit})
		s.declare("policy", quorum(nil))
		s.declare("exchange", quorum(amqp.Table{"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "failed"}))

		for _, queue := range []string{"argument", "policy", "exchange"} {
			s.publish("", queue, 10, nil)
			s.exceedLimit(queue, 10)
			s.await(queue, backlog{})
		}

		s.await("failed", backlog{Ready: 10})
		wait.Equal(t, "the discards", 20, func() int { return s.discards("delivery_limit") })
	})
}

func TestOperatorMovesOnlyTheFailingMessages(t *testing.T) {
	onOneNodeAndThree(t, func(t *testing.T, s *site) {
		s.declare("jobs", quorum(nil))
		s.declare("jobs.failed", nil)
		s.publish("", "jobs", 5, nil)
		s.exceedLimit("jobs", 5)
		s.publish("", "jobs", 7, nil)
		advice := func() (all string) {
			problems, _ := s.node.API().Problems()
			for _, p := range problems {
				if p.Kind == "failing_messages" && strings.Contains(p.Message, "5 messages") {
					all += p.Advice
				}
			}
			return all
		}
		wait.Contains(t, "the advice", "trivium queue move jobs jobs.failed --failing", advice)

		s.command([]string{"queue", "move", "jobs", "jobs.failed", "--failing"})

		s.await("jobs.failed", backlog{Ready: 5})
		s.await("jobs", backlog{Ready: 7})
		wait.Equal(t, "the advice", "", advice)
	})
}

func TestOperatorEndsTheDelays(t *testing.T) {
	onOneNodeAndThree(t, func(t *testing.T, s *site) {
		s.declare("jobs", quorum(nil))
		s.publish("", "jobs", 5, nil)
		s.exceedLimit("jobs", 5)
		s.setPolicy("jobs", map[string]any{"delayed-retry-type": "all", "delayed-retry-min": 3_600_000})
		failures := 0
		s.work("jobs", 1, func(d amqp.Delivery) bool {
			harness.Must(t, d.Reject(true))
			failures++
			return failures < 5
		})
		s.await("jobs", backlog{Delayed: 5})

		s.command([]string{"queue", "retry", "jobs"}, "Ended the delays")

		s.await("jobs", backlog{Ready: 5})
		s.changeLeader("jobs")
		s.drain("jobs", 5)
	})
}
