package waiting

import (
	"cmp"
	"maps"
	"slices"
	"strconv"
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

func TestSingleActiveConsumerKeepsItsOrderThroughAnOutage(t *testing.T) {
	const entries = 30
	onOneNodeAndThree(t, func(t *testing.T, s *site) {
		for queue, arguments := range map[string]amqp.Table{
			"plain":   {"x-single-active-consumer": true},
			"unbound": {"x-single-active-consumer": true, "x-dead-letter-exchange": "amq.fanout"},
		} {
			s.declare(queue, quorum(arguments))
			s.publish("", queue, entries, nil)
			failures := 0
			s.work(queue, 1, func(d amqp.Delivery) bool {
				if string(d.Body) != "0" {
					t.Fatalf("%s: got entry %s after %d failures of entry 0", queue, d.Body, failures)
				}
				harness.Must(t, d.Nack(false, true))
				failures++
				return failures < defaultLimit+2
			})

			s.changeLeader(queue)

			booked := 0
			s.work(queue, 10, func(d amqp.Delivery) bool {
				if string(d.Body) != strconv.Itoa(booked) {
					t.Fatalf("%s: got entry %s, want %d", queue, d.Body, booked)
				}
				harness.Must(t, d.Ack(false))
				booked++
				return booked < entries
			})
		}
	})
}

func TestWorkerGetsItsPrefetchBackAfterAnOutage(t *testing.T) {
	const jobs, prefetch = 100, 50
	onOneNodeAndThree(t, func(t *testing.T, s *site) {
		for queue, acks := range map[string]int{"acknowledged": 6, "retried": 0} {
			s.declare(queue, quorum(nil))
			s.publish("", queue, jobs, nil)
			s.exceedLimit(queue, jobs)
			wait.Equal(t, "the unacknowledged jobs", 0, func() int { return s.backlog(queue).Unacked })
			if acks == 0 {
				s.command([]string{"queue", "retry", queue})
			}

			received := 0
			s.work(queue, prefetch, func(d amqp.Delivery) bool {
				received++
				if received <= acks {
					harness.Must(t, d.Ack(false))
				}
				return received < acks+prefetch
			})
		}
	})
}

func TestLengthLimitDropsKeptMessagesBeforeHealthyOnes(t *testing.T) {
	const poison, healthy = 20, 10
	onOneNodeAndThree(t, func(t *testing.T, s *site) {
		for queue, limit := range map[string]amqp.Table{
			"count": {"x-max-length": poison},
			"bytes": {"x-max-length-bytes": 2 * poison},
		} {
			s.declare(queue, quorum(limit))
			publish := func(first, count int) {
				for i := range count {
					harness.PublishConfirmed(t, s.ch, "", queue, amqp.Publishing{Priority: 5, Body: []byte(strconv.Itoa(first + i))})
				}
			}
			publish(10, poison)
			s.exceedLimit(queue, poison)
			wait.Equal(t, "the unacknowledged jobs", 0, func() int { return s.backlog(queue).Unacked })

			publish(50, healthy)

			var got []int
			s.work(queue, 100, func(d amqp.Delivery) bool {
				n, err := strconv.Atoi(string(d.Body))
				harness.Must(t, cmp.Or(err, d.Ack(false)))
				got = append(got, n)
				return len(got) < poison
			})
			slices.Sort(got)
			if got[0] != 10+healthy || got[poison-healthy] != 50 {
				t.Errorf("%s: got %v, want 20 to 29 and 50 to 59", queue, got)
			}
		}
	})
}

func TestJobsOfADeadChannelReturnInOrder(t *testing.T) {
	const consumers = 200
	onOneNodeAndThree(t, func(t *testing.T, s *site) {
		s.declare("jobs", nil)
		for _, node := range s.cluster.Nodes {
			s.publish("", "jobs", consumers, nil)
			_, dead, socket, err := node.OpenAMQP()
			harness.Must(t, err)
			harness.Must(t, dead.Qos(1, 0, false))
			for range consumers {
				deliveries, err := dead.Consume("jobs", "", false, false, false, false, nil)
				harness.Must(t, err)
				harness.Receive(t, deliveries)
			}
			conn, ch := s.node.DialAMQP(t)
			deliveries, err := ch.Consume("jobs", "", true, false, false, false, nil)
			harness.Must(t, err)

			harness.Must(t, socket.Close())

			for i := range consumers {
				if d := harness.Receive(t, deliveries); string(d.Body) != strconv.Itoa(i) {
					t.Fatalf("from node %d: got job %s, want %d", node.ID, d.Body, i)
				}
			}
			harness.Must(t, conn.Close())
		}
	})
}
