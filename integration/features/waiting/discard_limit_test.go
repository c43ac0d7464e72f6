package waiting

import (
	"fmt"
	"net/http"
	"strconv"
	"sync"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// inEveryState declares a queue with 1 held message, 2 delayed, 4 waiting dead letters, 8 ready and 16 scheduled.
func (s *site) inEveryState(queue string) {
	s.t.Helper()
	s.declare("full", amqp.Table{"x-max-length": 0, "x-overflow": "reject-publish"})
	s.declare(queue, deadLettersTo("full", quorum(amqp.Table{"x-delayed-retry-type": "all", "x-delayed-retry-min": 3_600_000})))
	s.publish("", queue, 6, nil)
	failures := 0
	s.work(queue, 6, func(d amqp.Delivery) bool {
		failures++
		harness.Must(s.t, d.Reject(failures <= 2))
		return failures < 6
	})

	s.stall(queue)
	s.publish("", queue, 8, nil)
	s.publish("", queue, 16, amqp.Table{"x-opt-delivery-time": time.Now().Add(time.Hour).UnixMilli()})
	s.await(queue, backlog{Ready: 8, Unacked: 5, Delayed: 2})
	wait.AtLeast(s.t, "the retries of the dead letters", 4.0, func() (n float64) {
		for _, node := range s.cluster.Nodes {
			n += node.MetricOrZero(s.t, "trivium_dead_letters_kept_total")
		}
		return n
	})
}

func TestDiscardLimitCoversEveryState(t *testing.T) {
	onOneNodeAndThree(t, func(t *testing.T, s *site) {
		for _, c := range []struct {
			queue, path string
			want        int
		}{
			{"purged", "queues/%2F/purged/contents", 30},
			{"deleted", "queues/%2F/deleted", 31},
		} {
			s.inEveryState(c.queue)
			api := s.node.API()

			preview := api.Must(t, http.MethodDelete, c.path+"?dry_run=count", nil)
			for _, tooLow := range []int{0, 15, c.want - 1} {
				api.Expect(t, http.StatusConflict, http.MethodDelete, fmt.Sprint(c.path, "?max_discard=", tooLow), nil)
			}
			s.await(c.queue, backlog{Ready: 8, Unacked: 5, Delayed: 2})
			resp, err := api.Send(http.MethodDelete, fmt.Sprint(c.path, "?max_discard=", c.want), nil)
			harness.Must(t, err)

			wait.Contains(t, "the preview", fmt.Sprintf(`"messages":%d,`, c.want), func() string { return preview })
			if got := resp.Header.Get("X-Discarded"); got != strconv.Itoa(c.want) {
				t.Errorf("%s: got X-Discarded %q, want %d", c.queue, got, c.want)
			}
		}
		s.node.API().Must(t, http.MethodDelete, "queues/%2F/purged/contents?max_discard=0", nil)
	})
}

// publishUntilUnroutable publishes mandatory messages one by one, until one is returned or refused, or stop is closed. It
// returns how many were confirmed before that.
func publishUntilUnroutable(
	t *testing.T,
	ch *amqp.Channel,
	returns <-chan amqp.Return,
	queue string,
	headers amqp.Table,
	stop <-chan struct{},
) int {
	for confirmed := 0; ; confirmed++ {
		confirm, err := ch.PublishWithDeferredConfirm("", queue, true, false, amqp.Publishing{Headers: headers})
		harness.Must(t, err)
		if !confirm.Wait() {
			return confirmed
		}

		select {
		case <-returns:
			return confirmed
		default:
		}
		select {
		case <-stop:
			return confirmed + 1
		default:
		}
	}
}

func TestPublishBesideADeletionIsCountedOrUnroutable(t *testing.T) {
	onOneNodeAndThree(t, func(t *testing.T, s *site) {
		_, ch := s.cluster.Nodes[len(s.cluster.Nodes)-1].DialAMQP(t)
		harness.Must(t, ch.Confirm(false))
		returns := ch.NotifyReturn(make(chan amqp.Return, 1))

		for i := range 120 {
			condition := []string{"max_discard=0", "if-empty=true", "max_discard=100000"}[i%3]
			queue := fmt.Sprint("jobs", i)
			var arguments, headers amqp.Table
			if isScheduled := i%2 == 1; isScheduled {
				arguments = amqp.Table{"x-queue-type": "quorum"}
				headers = amqp.Table{"x-opt-delivery-time": time.Now().Add(time.Hour).UnixMilli()}
			}
			s.declare(queue, arguments)

			var resp harness.Response
			var err error
			var deleting sync.WaitGroup
			answered := make(chan struct{})
			deleting.Go(func() {
				defer close(answered)
				resp, err = s.node.API().Send(http.MethodDelete, "queues/%2F/"+queue+"?"+condition, nil)
			})
			for range i / 4 { // round trips, which vary how the two meet
				harness.Must(t, ch.Qos(0, 0, false))
			}
			confirmed := publishUntilUnroutable(t, ch, returns, queue, headers, answered)
			deleting.Wait()
			harness.Must(t, err)

			counted, _ := strconv.Atoi(resp.Header.Get("X-Discarded")) // if-empty has none
			isDeleted := resp.Status == http.StatusNoContent
			if (isDeleted && confirmed > counted) || (!isDeleted && i%3 == 2) {
				t.Errorf("%s: got status %d, %d confirmed messages and %d counted", condition, resp.Status, confirmed, counted)
			}
		}
	})
}

func TestCommitBesideADeletionKeepsItsChannel(t *testing.T) {
	onOneNodeAndThree(t, func(t *testing.T, s *site) {
		_, ch := s.cluster.Nodes[len(s.cluster.Nodes)-1].DialAMQP(t)
		harness.Must(t, ch.Tx())
		returns := ch.NotifyReturn(make(chan amqp.Return, 1))

		for i := range 20 {
			queue := fmt.Sprint("replies", i)
			s.declare(queue, nil)
			var resp harness.Response
			var err error
			var deleting sync.WaitGroup
			deleting.Go(func() {
				resp, err = s.node.API().Send(http.MethodDelete, "queues/%2F/"+queue+"?max_discard=1000000", nil)
			})

			commits := 0
			for ; len(returns) == 0; commits++ {
				harness.Must(t, ch.Publish("", queue, true, false, amqp.Publishing{Body: []byte(queue)}))
				harness.Must(t, ch.TxCommit())
			}
			deleting.Wait()
			harness.Must(t, err)

			if got := string((<-returns).Body); got != queue {
				t.Errorf("got the body %q back, want %q", got, queue)
			}
			if counted, _ := strconv.Atoi(resp.Header.Get("X-Discarded")); counted < commits-1 {
				t.Errorf("got %d discarded messages, want the %d that were not returned", counted, commits-1)
			}
		}
	})
}
