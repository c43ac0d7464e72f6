package admin

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
)

func TestLabelEscaping(t *testing.T) {
	got, want := labelSet("queue", "a\"b\\c\nd", "vhost", "\xff"), `{queue="a\"b\\c\nd",vhost="\"\\xff\""} `
	if got != want {
		t.Errorf("got %s, want %s", got, want)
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
		"metrics": perObjectPath, "all": "/api/queues", "page": "/api/queues?page=1", "sorted": "/api/queues?page=1&sort=messages", "overview": "/api/overview",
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
