// Package crash kills the broker under load and checks its durability guarantees.
package crash

import (
	"context"
	"math/rand/v2"
	"os"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/seeds"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// history records the client operations on one topic.
type history struct {
	mu        sync.Mutex
	published map[string]bool
	confirmed map[string]bool
	waiting   map[string]bool      // confirmed, and not yet delivered
	acked     map[string]time.Time // when its ack was sent
	settled   map[string]bool      // acked well before a crash
	returned  []string             // settled, and delivered again
	begun     time.Time            // this life
	killed    time.Time            // the last kill
	slowest   time.Duration        // longest confirm latency since the restart
}

func newHistory() *history {
	return &history{
		published: map[string]bool{},
		confirmed: map[string]bool{},
		waiting:   map[string]bool{},
		acked:     map[string]time.Time{},
		settled:   map[string]bool{},
	}
}

func (h *history) publish(body string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.published[body] = true
}

func (h *history) confirm(body string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.confirmed[body] = true
	// A delivery can arrive before its confirm.
	if h.acked[body].IsZero() {
		h.waiting[body] = true
	}
}

// deliver notes a delivery, and that its ack is about to be sent.
func (h *history) deliver(body string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.settled[body] {
		h.returned = append(h.returned, body)
	}
	h.acked[body] = time.Now()
	delete(h.waiting, body)
}

// backlog returns the number of confirmed messages that have not been delivered.
func (h *history) backlog() int {
	h.mu.Lock()
	defer h.mu.Unlock()
	return len(h.waiting)
}

func (h *history) kill() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.killed = time.Now()
}

// wait notes how long a publish has waited for its confirm.
func (h *history) wait(d time.Duration) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.slowest = max(h.slowest, d)
}

// restart records a broker restart. Acks must persist within a second, plus the worst
// confirm latency to allow for a busy machine.
func (h *history) restart() {
	h.mu.Lock()
	defer h.mu.Unlock()
	long := h.killed.Add(-time.Second - h.slowest)
	for body, at := range h.acked {
		if at.After(h.begun) && at.Before(long) {
			h.settled[body] = true
		}
	}
	h.begun, h.slowest = time.Now(), 0
}

// check compares the history with the log read back.
func (h *history) check(t *testing.T, topic string, log map[string]int) {
	t.Helper()
	h.mu.Lock()
	defer h.mu.Unlock()
	missing, invented := 0, 0
	for body := range h.confirmed {
		if log[body] == 0 {
			missing++
			if missing <= 5 {
				t.Errorf("%s: confirmed %s is missing", topic, body)
			}
		}
	}

	for body := range log {
		if !h.published[body] {
			invented++
			if invented <= 5 {
				t.Errorf("%s: %q was never published", topic, body)
			}
		}
	}

	if len(h.returned) > 0 {
		t.Errorf("%s: %d messages acked long before a kill were redelivered, e.g. %s", topic, len(h.returned), h.returned[0])
	}

	t.Logf("%s: %d published, %d confirmed, %d acked, %d in the log; %d missing, %d invented",
		topic, len(h.published), len(h.confirmed), len(h.acked), len(log), missing, invented)
}

func rounds() int {
	if n, err := strconv.Atoi(os.Getenv("TEST_CRASH_ROUNDS")); err == nil {
		return n
	}
	return 20
}

// Repeated SIGKILL under load in three protocols loses no confirmed message or old ack,
// and creates no phantom messages.
func TestKillUnderLoad(t *testing.T) {
	slow.Skip(t)
	s := seeds.Draw(t)
	rng := rand.New(rand.NewPCG(s, 1))
	b := harness.Start(t)
	overAMQP := newHistory()
	overMQTT := newHistory()
	overKafka := newHistory()
	prepare(t, b)
	for round := range rounds() {
		ctx, cancel := context.WithCancel(t.Context())
		var clients sync.WaitGroup
		clients.Go(func() { publishAMQP(ctx, b, overAMQP, round) })
		clients.Go(func() { consumeAMQP(ctx, b, overAMQP) })
		clients.Go(func() { publishMQTT(ctx, b, overMQTT, round) })
		clients.Go(func() { publishKafka(ctx, b, overKafka, round) })
		load := time.NewTimer(time.Duration(300+rng.IntN(1500)) * time.Millisecond)
		<-load.C
		b.Kill()
		for _, h := range []*history{overAMQP, overMQTT, overKafka} {
			h.kill()
		}
		cancel()
		clients.Wait()
		overAMQP.restart()
		b.Run()
	}

	for topic, h := range map[string]*history{"work": overAMQP, "sensors": overMQTT, "events": overKafka} {
		h.check(t, topic, readAll(t, b, topic))
	}
	consumeRest(t, b, overAMQP)
}

// readAll reads a topic over Kafka from its first offset to its end.
func readAll(t *testing.T, b *harness.Broker, topic string) map[string]int {
	t.Helper()
	c := b.DialKafka(t, kgo.ConsumeTopics(topic))

	end := endOffset(t, c, topic)
	out := map[string]int{}
	for next := int64(0); next < end; {
		ctx, cancel := context.WithTimeout(t.Context(), wait.Timeout)
		f := c.PollFetches(ctx)
		cancel()
		if f.NumRecords() == 0 {
			t.Fatalf("%s: read %d of %d records: %v", topic, next, end, f.Err())
		}
		f.EachRecord(func(r *kgo.Record) {
			if r.Offset != next {
				t.Errorf("%s: offset %d follows %d", topic, r.Offset, next-1)
			}
			next = r.Offset + 1
			out[string(r.Value)]++
		})
	}
	return out
}
