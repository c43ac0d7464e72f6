package replay

import (
	"strings"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

func TestReplayCountsAndLeavesOutWhatWaits(t *testing.T) {
	const count = 9000 // more than one step of a count
	onOneNodeAndThree(t, func(t *testing.T, s *site) {
		s.declare("jobs", nil)
		s.declare("again", nil)
		s.run(numbers(count), "pub", "jobs")
		s.run("", "sub", "jobs", "--count", "2")
		s.awaitMessages("jobs", count-2)

		for query, want := range map[string]string{
			"":               `"count":{"messages":9000,"waiting":8998}`,
			"settled=true":   `"count":{"messages":2,"waiting":0}`,
			"unsettled=true": `"count":{"messages":8998,"waiting":8998}`,
			"text=nothing":   `"count":{"messages":0,"waiting":0}`,
		} {
			got := s.API().Must(t, "POST", "logs/%2F/jobs/replay?"+query, `{"queue":"again","dry_run":true,"count":true}`)
			if !strings.Contains(got, want) {
				t.Errorf("count with %q: got %s, want %s", query, got, want)
			}
		}

		s.expect(false, "", "queue replay jobs again --settled --unsettled", "either settled or unsettled")
		s.expect(true, "", "queue replay jobs again --settled --dry-run", "would replay 2 messages")
		s.expect(true, "", "queue replay jobs again --settled", "replayed 2 messages")
		s.awaitMessages("again", 2)
	})
}

func TestRepeatedRequestStartsNothing(t *testing.T) {
	onOneNodeAndThree(t, func(t *testing.T, s *site) {
		for _, queue := range []string{"jobs", "again", "other"} {
			s.declare(queue, nil)
		}
		s.run("a\nb\n", "pub", "jobs")

		for range 2 {
			s.expect(true, "", "queue replay jobs again --idempotency-key monday", "replayed 2 messages")
		}
		s.expectPayloads("a b", "again")

		s.expect(true, "", "queue replay jobs other --idempotency-key monday", "replayed 2 messages")
		s.expect(true, "", "queue replay jobs again --idempotency-key tuesday", "replayed 2 messages")
		s.expectPayloads("a b", "other")
		s.expectPayloads("a b a b", "again")

		s.expect(true, "", "queue move jobs other --idempotency-key monday", "moved 2 messages")
		s.run("c\n", "pub", "jobs")
		s.expect(true, "", "queue move jobs other --idempotency-key monday", "moved 2 messages")
		s.expectPayloads("c", "jobs", "--unsettled")
	})
}

func TestRedriveCountsByOrigin(t *testing.T) {
	s := start(t, "failed")
	s.run("no dead letter\n", "pub", "failed")
	for queue, letters := range map[string]int{"billing": 3, "shipping": 1} {
		s.declare(queue, amqp.Table{"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "failed"})
		s.run(numbers(letters), "pub", queue)
		for range letters {
			harness.Must(t, s.take(queue).Reject(false))
		}
	}
	s.awaitMessages("failed", 5)

	s.expect(true, "", "queue redrive failed --dry-run",
		"would send back 4 messages\n  3 messages to queue 'billing'\n  1 message to queue 'shipping'\n  leaving 1 message")

	s.awaitMessages("failed", 5)
}
