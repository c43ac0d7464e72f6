package ordinary

import (
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

var duration = flag.Duration("duration", 0,
	"how long the installation goes on working after the scenario; its resources must be level in the second half")

const (
	roundLength = 30 * time.Second
	// retention is long enough for the Kafka reader, which lags by a round.
	retention = 4 * roundLength

	readingsPerRound = 3  // of each device
	uploadsPerRound  = 20 // of all cameras
	replacedEvery    = 50 // one device in so many is replaced in each round
)

// reading is the payload of a telemetry message.
type reading struct {
	Device      string  `json:"device"`
	Time        int64   `json:"time"` // Unix microseconds
	Temperature float64 `json:"temperature"`
}

// keepWorking repeats the same round of work for -duration, and checks that nothing grows.
func (in *installation) keepWorking(t *testing.T, f *fleet) {
	in.drain(t, "telemetry", f.reports)
	in.nodes[0].API().Must(t, "PUT", "policies/%2F/short", map[string]any{
		"pattern":    ".*",
		"apply-to":   "queues",
		"definition": map[string]any{"retention-age": retention.Milliseconds()},
	})

	worker := in.startTelemetryWorker(t)
	reader := in.dialAnalyst(t, kgo.ConsumerGroup("analytics"), kgo.ConsumeResetOffset(kgo.NewOffset().At(int64(f.reports))))
	readings := readingsPerRound * len(f.devices)

	var samples []sample
	for round := range int(*duration / roundLength) {
		var backend sync.WaitGroup
		backend.Go(func() { t.Run(fmt.Sprint("round ", round), func(t *testing.T) { in.backendRound(t, f) }) })
		func() {
			defer backend.Wait() // also if the fleet ends the test
			f.workOneRound()
		}()

		if t.Failed() {
			return
		}

		catchUp(t, reader, readings)
		f.replace(round)

		s := in.sample(t)
		s.p99 = worker.takeP99(t, readings)
		t.Logf("round %d: %v", round, s)
		samples = append(samples, s)
	}

	wantLevel(t, samples)
	in.wantNoDiscards(t)
}

// workOneRound has every device send readings at random times, and some cameras an image first.
func (f *fleet) workOneRound() {
	image := randomBytes(largeMessage)
	uploaders := f.uploaders()
	begin := time.Now()

	f.each("round", f.devices, func(d *device) error {
		if slices.Contains(uploaders, d) {
			if err := await(d.client.Publish("image/"+d.id, 1, false, image)); err != nil {
				return err
			}
		}

		const interval = roundLength / readingsPerRound
		for i := range time.Duration(readingsPerRound) {
			<-time.After(i*interval + rand.N(interval) - time.Since(begin))
			payload, err := json.Marshal(reading{d.id, time.Now().UnixMicro(), 21 + rand.NormFloat64()})
			if err != nil {
				return err
			}
			if err := await(d.client.Publish("telemetry/"+d.id, 1, false, payload)); err != nil {
				return err
			}
		}
		return nil
	})
	f.receiveBroadcast(smallBroadcast)
}

func (f *fleet) uploaders() []*device { return f.devices[:min(uploadsPerRound, len(f.devices))] }

// replace exchanges some devices for new ones. Client IDs are not used again, so anything that is left
// behind accumulates.
func (f *fleet) replace(round int) {
	replaced := make(map[*device]bool)
	for i := round % replacedEvery; i < len(f.devices); i += replacedEvery {
		d := f.devices[i]
		d.mayLose.Store(true)
		d.client.Disconnect(uint(harness.Timeout.Milliseconds()))
		d.id = fmt.Sprintf("d%d-%d", i, round)
		replaced[d] = true
	}
	f.connect(func(d *device) bool { return replaced[d] })
}

const smallBroadcast = 1 << 10

// backendRound runs the applications once. Their connections end with t.
func (in *installation) backendRound(t *testing.T, f *fleet) {
	in.broadcast(t, smallBroadcast)
	in.drain(t, "images", len(f.uploaders()))
	in.workOnJobs(t)
	in.receiveBurst(t)
	in.exchangeOrders(t)
}

// catchUp reads n records and commits their offsets.
func catchUp(t *testing.T, reader *kgo.Client, n int) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()

	if records, err := harness.Records(ctx, reader, n); err != nil || len(records) != n {
		t.Fatalf("the Kafka reader got %d records and the error %v, want %d and none", len(records), err, n)
	}
	harness.Must(t, reader.CommitUncommittedOffsets(ctx))
}

// telemetryWorker acknowledges readings, and keeps the time that each took from its device.
type telemetryWorker struct {
	mu        sync.Mutex
	latencies []time.Duration
}

func (in *installation) startTelemetryWorker(t *testing.T) *telemetryWorker {
	w := new(telemetryWorker)
	go w.work(in.consume(t, "telemetry", 100))
	return w
}

// work ends at the first error, which takeP99 reports as missing readings.
func (w *telemetryWorker) work(deliveries <-chan amqp.Delivery) {
	for d := range deliveries {
		var r reading
		if json.Unmarshal(d.Body, &r) != nil || d.Ack(false) != nil {
			return
		}

		w.mu.Lock()
		w.latencies = append(w.latencies, time.Since(time.UnixMicro(r.Time)))
		w.mu.Unlock()
	}
}

// takeP99 waits for n readings, and forgets them.
func (w *telemetryWorker) takeP99(t *testing.T, n int) time.Duration {
	t.Helper()
	wait.Equal(t, "readings that the worker has got", n, func() int {
		w.mu.Lock()
		defer w.mu.Unlock()
		return len(w.latencies)
	})

	w.mu.Lock()
	defer w.mu.Unlock()
	slices.Sort(w.latencies)
	p99 := w.latencies[n*99/100]
	w.latencies = w.latencies[:0]
	return p99
}
