package quota

import (
	"slices"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// probe publishes confirmed messages one at a time for d, and returns their latencies. A refusal fails
// the benchmark.
func probe(b *testing.B, ch *amqp.Channel, d time.Duration) (latencies []time.Duration) {
	pace := time.NewTicker(2 * time.Millisecond)
	defer pace.Stop()
	for end := time.Now().Add(d); time.Now().Before(end); <-pace.C {
		begin := time.Now()
		harness.PublishConfirmed(b, ch, "", "probe", amqp.Publishing{Body: make([]byte, 100), DeliveryMode: amqp.Persistent})
		latencies = append(latencies, time.Since(begin))
	}
	return latencies
}

func p99(latencies []time.Duration) float64 {
	slices.Sort(latencies)
	return latencies[len(latencies)*99/100].Seconds()
}

// BenchmarkNoisyTenant floods one tenant with four clients of each protocol until it is full, and
// goes on after that. Another tenant publishes meanwhile. Each of three rounds begins without the
// flood. Run it with -benchtime 1x.
func BenchmarkNoisyTenant(b *testing.B) {
	const rate, size, rounds, phase = 5000, 1000, 3, 4 * time.Second
	at := harness.Start(b).Addresses
	conn, ch := newTenant(b, at, object{}).amqp()
	harness.Declare(b, ch, "probe")
	blocked := conn.NotifyBlocked(make(chan amqp.Blocking, 100))
	var unloaded, throttled, full []time.Duration
	var accepted int64
	var elapsed time.Duration
	var fill float64
	for range rounds {
		unloaded = append(unloaded, probe(b, ch, phase)...)

		const stored = 7 * rate * size // the burst, a second to start, the phase, and a second to spare
		noisy := newTenant(b, at, object{"max-message-rate": rate, "max-stored-bytes": stored})
		f := newFlood(b, size)
		for range 4 {
			f.add(noisy)
		}

		wait.Above(b, "the end of the burst", 3*rate/2, func() int64 { return sum(&f.accepted) })
		begin, before := time.Now(), sum(&f.accepted)
		throttled = append(throttled, probe(b, ch, phase)...)
		accepted += sum(&f.accepted) - before
		elapsed += time.Since(begin)

		wait.Above(b, "the refusal of all protocols", 0, func() int64 {
			return min(f.refused[overAMQP].Load(), f.refused[overMQTT].Load(), f.refused[overKafka].Load())
		})
		full = append(full, probe(b, ch, phase)...)
		fill = max(fill, float64(noisy.usage("max-stored-bytes"))/stored)
		f.end()
		noisy.api().Must(b, "DELETE", "vhosts/"+noisy.name, nil)
	}

	if len(blocked) > 0 {
		b.Error("the other tenant was blocked")
	}

	b.ReportMetric(0, "ns/op")
	b.ReportMetric(float64(accepted)/elapsed.Seconds()/rate, "rate/allowed")
	b.ReportMetric(fill, "stored/allowed")
	b.ReportMetric(1000*p99(unloaded), "unloaded-p99-ms")
	b.ReportMetric(p99(throttled)/p99(unloaded), "throttled-p99/unloaded")
	b.ReportMetric(p99(full)/p99(unloaded), "full-p99/unloaded")
}
