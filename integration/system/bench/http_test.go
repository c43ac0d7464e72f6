package bench

import (
	"bytes"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/system/bench/results"
)

const (
	httpClients = 64
	httpPayload = 100 // bytes
)

// postAll makes n requests from some goroutines, and returns their rate. user may be empty.
func postAll(b *testing.B, url, user string, clients, n int) float64 {
	transport := &http.Transport{MaxIdleConnsPerHost: clients}
	defer transport.CloseIdleConnections()
	post := func() error {
		req, err := http.NewRequest(http.MethodPost, url, bytes.NewReader(make([]byte, httpPayload)))
		if err != nil {
			return err
		}
		if user != "" {
			req.SetBasicAuth(user, "secret")
		}

		resp, err := transport.RoundTrip(req)
		if err != nil {
			return err
		}
		defer resp.Body.Close()
		if body, err := io.ReadAll(resp.Body); err != nil || resp.StatusCode != http.StatusOK {
			return fmt.Errorf("got status %d, %q and %v, want 200", resp.StatusCode, body, err)
		}
		return nil
	}

	var started atomic.Int64
	var running sync.WaitGroup
	begin := time.Now()
	for range clients {
		running.Go(func() {
			for started.Add(1) <= int64(n) && !b.Failed() {
				if err := post(); err != nil {
					b.Error(err)
				}
			}
		})
	}

	running.Wait()
	return float64(n) / time.Since(begin).Seconds()
}

// BenchmarkHTTPWebhook alternates between a bare client and signed webhooks that drain a backlog with 1,000 keys:
// one whose requests all succeed, one at which a key always fails, and one at which 5 % of the requests do.
// All make 64 requests at once to an endpoint that takes 20 ms.
func BenchmarkHTTPWebhook(b *testing.B) {
	const messages, keys = 8000, 1000
	endpoint := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { takeRequest(r) }))
	defer endpoint.Close()

	broker := harness.Start(b)
	for range *runs {
		bare := postAll(b, endpoint.URL, "", httpClients, messages)
		record(b, "Signed webhook", "Bare client", results.Figures{results.Rate: bare})

		for _, c := range []struct {
			row        string
			fails      func(key string) bool
			deliveries int64
		}{
			{"Signed webhook", func(string) bool { return false }, messages},
			{"One key always fails", func(key string) bool { return key == "7" }, messages - messages/keys},
			{"5 % of the requests fail", func(string) bool { return rand.IntN(20) == 0 }, messages},
		} {
			took := drainToWebhook(b, broker, fillWithKeys(b, broker, messages, keys), c.fails, c.deliveries)
			record(b, c.row, results.Trivium, results.Figures{results.Rate: float64(c.deliveries) / took.Seconds()})
		}
	}
}

// takeRequest is the work of an endpoint.
func takeRequest(r *http.Request) {
	_, _ = io.Copy(io.Discard, r.Body)
	<-time.After(20 * time.Millisecond)
}

// fillWithKeys declares a queue with a backlog, whose keys are the numbers below keys in turn.
func fillWithKeys(b *testing.B, broker *harness.Broker, messages, keys int) (queue string) {
	queue = harness.Name("backlog")
	_, ch := broker.DialAMQP(b)
	harness.Declare(b, ch, queue)

	var records []*kgo.Record
	for i := range messages {
		records = append(records, &kgo.Record{Topic: queue, Key: fmt.Append(nil, i%keys), Value: make([]byte, httpPayload)})
	}
	harness.Must(b, broker.DialKafka(b).ProduceSync(b.Context(), records...).FirstErr())
	return queue
}

// drainToWebhook returns how long a signed webhook takes for some deliveries from a queue. Its endpoint answers 500 if
// fails says so.
func drainToWebhook(
	b *testing.B,
	broker *harness.Broker,
	queue string,
	fails func(key string) bool,
	deliveries int64,
) time.Duration {
	var delivered atomic.Int64
	finished := make(chan struct{}, 1)
	endpoint := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		takeRequest(r)
		if fails(r.Header.Get("Trivium-Key")) {
			w.WriteHeader(http.StatusInternalServerError)
		} else if delivered.Add(1) == deliveries {
			finished <- struct{}{}
		}
	}))
	defer endpoint.Close()

	begin, path := time.Now(), "parameters/shovel/%2F/"+queue
	broker.API().Must(b, "PUT", path, map[string]any{"value": map[string]any{
		"src-queue":        queue,
		"dest-uri":         endpoint.URL,
		"dest-concurrency": httpClients,
		"dest-secret":      "whsec_dGhlIGtleSBvZiB0aGUgYmVuY2htYXJr",
	}})
	defer broker.API().Must(b, "DELETE", path, nil)

	harness.Receive(b, finished)
	return time.Since(begin)
}

// BenchmarkHTTPPublish alternates between one publisher and 64, which send a password with each request
// and wait for its confirm.
func BenchmarkHTTPPublish(b *testing.B) {
	const syncs, alone, together = "trivium_wal_syncs_total", 500, 10_000
	broker := harness.Start(b)
	_, ch := broker.DialAMQP(b)
	harness.Declare(b, ch, "orders")
	broker.API().Must(b, "PUT", "users/app", `{"password":"secret","tags":""}`)
	broker.API().Must(b, "PUT", "permissions/%2F/app", `{"configure":"","write":".*","read":""}`)
	url := "http://" + broker.HTTP + "/api/publish/%2F?queue=orders"

	for range *runs {
		one := postAll(b, url, "app", 1, alone)
		before, cpu := broker.Metric(b, syncs), broker.CPU()
		many := postAll(b, url, "app", httpClients, together)

		record(b, "One publisher", results.Trivium, results.Figures{results.Rate: one})
		record(b, "64 publishers", results.Trivium, results.Figures{
			results.Rate:            many,
			results.CPUPerMessage:   float64((broker.CPU() - cpu).Microseconds()) / together,
			results.MessagesPerSync: together / (broker.Metric(b, syncs) - before),
		})
	}
}
