package admin

import (
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"
)

func TestDeadLetterTargetsAreMarked(t *testing.T) {
	n := start(t)
	var queues []string
	for name, arguments := range map[string]string{
		"by-name":   `"x-dead-letter-exchange":"","x-dead-letter-routing-key":"named"`,
		"by-key":    `"x-dead-letter-exchange":"amq.direct","x-dead-letter-routing-key":"failed"`,
		"dangling":  `"x-dead-letter-exchange":"missing","x-dead-letter-routing-key":"unrelated"`,
		"work":      "",
		"named":     "",
		"keyed":     "",
		"nested":    "",
		"unrelated": "",
	} {
		queues = append(queues, fmt.Sprintf(`{"name":%q,"vhost":"/","durable":true,"arguments":{%s}}`, name, arguments))
	}

	n.mustSend(t, http.MethodPost, "definitions", `{"queues":[`+strings.Join(queues, ",")+`],
		"exchanges":[{"name":"outer","vhost":"/","type":"direct","durable":true},{"name":"inner","vhost":"/","type":"direct","durable":true}],
		"policies":[{"name":"p","vhost":"/","pattern":"^work$","apply-to":"queues","definition":{"dead-letter-exchange":"outer"}}],
		"bindings":[
			{"vhost":"/","source":"amq.direct","destination":"keyed","destination_type":"queue","routing_key":"failed"},
			{"vhost":"/","source":"amq.direct","destination":"unrelated","destination_type":"queue","routing_key":"other"},
			{"vhost":"/","source":"outer","destination":"inner","destination_type":"exchange","routing_key":"k"},
			{"vhost":"/","source":"inner","destination":"outer","destination_type":"exchange","routing_key":"k"},
			{"vhost":"/","source":"inner","destination":"nested","destination_type":"queue","routing_key":"k"}]}`)

	marked := regexp.MustCompile(`trivium_queue_dead_letter_target\{queue="(\w+)"`)
	want := []string{"keyed", "named", "nested"}
	deadline := time.Now().Add(time.Minute)
	for range time.Tick(20 * time.Millisecond) {
		_, page := get(t, n.url, "/metrics/per-object")
		var got []string
		for _, match := range marked.FindAllStringSubmatch(page, -1) {
			got = append(got, match[1])
		}
		if slices.Equal(got, want) {
			return
		}

		if time.Now().After(deadline) {
			t.Fatalf("dead-letter targets: got %v, want %v", got, want)
		}
	}
}

// BenchmarkManyQueues measures the listings of 10,000 queues.
func BenchmarkManyQueues(b *testing.B) {
	n := start(b)
	queues := make([]string, 10_000)
	for i := range queues {
		queues[i] = fmt.Sprintf(`{"name":"queue-%d","vhost":"/","durable":true}`, i)
	}
	n.mustSend(b, http.MethodPost, "definitions", `{"queues":[`+strings.Join(queues, ",")+`]}`)
	for name, path := range map[string]string{
		"metrics":  "/metrics/per-object",
		"all":      "/api/queues",
		"page":     "/api/queues?page=1",
		"sorted":   "/api/queues?page=1&sort=messages",
		"overview": "/api/overview",
	} {
		b.Run(name, func(b *testing.B) {
			for b.Loop() {
				status, body := get(b, n.url, path)
				if status != http.StatusOK {
					b.Fatalf("got status %d, want 200", status)
				}
				b.ReportMetric(float64(len(body)), "page-bytes")
			}
		})
	}
}
