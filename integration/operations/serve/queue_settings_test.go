package serve

import (
	"strings"
	"testing"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

func TestQueueDescriptionHasTheValueThatWins(t *testing.T) {
	t.Parallel()
	b := harness.Start(t)
	b.API().Must(t, "POST", "definitions", `{"queues":[
		{"vhost":"/","name":"merged","arguments":{"x-message-ttl":60000,"x-max-length":5,"x-dead-letter-exchange":"own"}},
		{"vhost":"/","name":"quorum","arguments":{"x-queue-type":"quorum","x-delayed-retry-type":"all",
			"x-delayed-retry-multiplier":2,"x-dead-letter-exchange":"","x-dead-letter-strategy":"at-least-once"}},
		{"vhost":"/","name":"endless","arguments":{"x-queue-type":"quorum","x-delivery-limit":-1,"x-delayed-retry-min":5}},
		{"vhost":"/","name":"stream","arguments":{"x-queue-type":"stream","x-max-length-bytes":1048576}}]}`)
	expectReport(t, b, `policy set p ^merged {"message-ttl":2000,"max-length":9,"dead-letter-exchange":"other","expires":"3h"}`)
	expectReport(t, b, `policy set cap ^merged {"max-length-bytes":2048} --operator`)

	for _, tc := range []struct {
		queue  string
		want   []string
		absent string
	}{
		{"merged", []string{
			"Message TTL 2s (policy)", "Length limit 5 (argument)", "Dead-letter exchange own (argument)",
			"Expires if unused 3h (policy)", "Size limit 2.0 KiB (operator policy)",
		}, "Delivery limit"},
		{"quorum", []string{
			"Delivery limit 20 (default)", "Delayed retry all (argument)", "Shortest delay 1s (default)",
			"Longest delay 1h (default)", "Delay multiplier 2 (argument)", `Dead-letter exchange "" (argument)`,
			"Dead-letter strategy at-most-once (adjusted)", // at-least-once needs reject-publish
		}, "Length limit"},
		{"endless", []string{"Delivery limit unlimited (argument)"}, "Shortest delay"},
		{"stream", []string{"Retention size 1.0 MiB"}, "Size limit"},
	} {
		got := strings.Join(strings.Fields(expectReport(t, b, "queue describe "+tc.queue)), " ")
		for _, want := range tc.want {
			if !strings.Contains(got, want) {
				t.Errorf("queue describe %s: got %q, want %q in it", tc.queue, got, want)
			}
		}
		if strings.Contains(got, tc.absent) {
			t.Errorf("queue describe %s: got %q, want no %q", tc.queue, got, tc.absent)
		}
	}
}
