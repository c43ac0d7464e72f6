package exchangelog

import (
	"slices"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

const (
	benchRounds = 5
	benchWindow = 1000 // unconfirmed publishes
	benchMark   = 0.7
)

// BenchmarkLoggedExchange compares the confirmed publish rate of a logged exchange with that of an
// unlogged one, each with one durable queue. It reports the median of alternating rounds and fails
// below benchMark. Run it with a fixed count of messages per round, such as -benchtime 200000x.
func BenchmarkLoggedExchange(b *testing.B) {
	if b.N < benchWindow {
		return
	}
	at := harness.Start(b).Addresses
	a, ch := guest(b, at), channel(b, at)
	logged := a.logged("direct", nil)
	boundQueue(b, ch, logged, "k", nil)
	boundQueue(b, ch, "amq.direct", "k", nil)
	var ratios, rates []float64
	for range benchRounds {
		plain := publishRate(b, ch, "amq.direct")
		rate := publishRate(b, ch, logged)
		rates = append(rates, rate)
		ratios = append(ratios, rate/plain)
	}

	slices.Sort(ratios)
	slices.Sort(rates)
	ratio := ratios[benchRounds/2]
	b.ReportMetric(ratio, "ratio")
	b.ReportMetric(rates[benchRounds/2], "logged-msg/s")
	if ratio < benchMark {
		b.Errorf("logged rate relative to unlogged: got %.2f, want at least %.2f", ratio, benchMark)
	}
}

func publishRate(b *testing.B, ch *amqp.Channel, exchange string) float64 {
	message := amqp.Publishing{DeliveryMode: amqp.Persistent, Body: make([]byte, 100)}
	window := make([]*amqp.DeferredConfirmation, benchWindow)
	start := time.Now()
	for i := range b.N + benchWindow {
		slot := &window[i%benchWindow]
		if i >= benchWindow && !(*slot).Wait() {
			b.Fatal("the broker refused a publish")
		}
		if i < b.N {
			var err error
			*slot, err = ch.PublishWithDeferredConfirm(exchange, "k", false, false, message)
			harness.Must(b, err)
		}
	}
	return float64(b.N) / time.Since(start).Seconds()
}
