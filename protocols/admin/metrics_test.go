package admin

import (
	"context"
	"fmt"
	"net"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
)

func TestLabelEscaping(t *testing.T) {
	got, want := labelSet("queue", "a\"b\\c\nd", "vhost", "\xff"), `{queue="a\"b\\c\nd",vhost="\"\\xff\""} `
	if got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

// manyQueues is a broker with 10,000 non-empty queues.
type manyQueues struct{ fakeNode }

func (*manyQueues) Exchanges(string) []kernel.Exchange                { return nil }
func (*manyQueues) ConsumerLags(string) ([]broker.ConsumerLag, error) { return nil, nil }

func (*manyQueues) QueueStatuses() []broker.QueueStatus {
	list := make([]broker.QueueStatus, 10_000)
	for i := range list {
		list[i] = broker.QueueStatus{Address: kernel.QueueAddress("/", fmt.Sprint("queue-", i)), Info: broker.QueueInfo{Ready: 5}}
	}
	return list
}

func BenchmarkSample(b *testing.B) {
	s := NewServer(&manyQueues{}, Config{})
	for b.Loop() {
		s.sample(time.Now())
	}
}

func BenchmarkPerObjectMetrics(b *testing.B) {
	s := NewServer(&manyQueues{}, Config{})
	r := httptest.NewRequestWithContext(context.WithValue(b.Context(), remoteKey{}, &net.TCPAddr{}), "GET", perObjectPath, nil)
	r.SetBasicAuth("guest", "guest")
	for b.Loop() {
		w := httptest.NewRecorder()
		if s.perObjectMetrics(w, r); w.Code != 200 {
			b.Fatalf("got status %d, want 200", w.Code)
		}
		b.ReportMetric(float64(w.Body.Len()), "page-bytes")
	}
}
