package bench

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire/wiretest"
)

const (
	workerCount      = 4
	workerPrefetch   = 100
	concurrentLogins = 16
)

// fleet is the clients of BenchmarkStack: devices, the workers of their queue, and a Kafka consumer.
type fleet struct {
	b        *testing.B
	at       harness.Addresses
	devices  []*wiretest.Client
	sent     atomic.Int64
	replayed int64

	mu        sync.Mutex
	latencies []time.Duration // from a publish to its delivery, in this run
}

// newFleet connects the clients. The devices use TLS unless secure is nil.
func newFleet(b *testing.B, at harness.Addresses, secure *tls.Config, devices int) *fleet {
	f := &fleet{b: b, at: at, devices: make([]*wiretest.Client, devices)}
	var connecting sync.WaitGroup
	for first := range concurrentLogins {
		connecting.Go(func() {
			for i := first; i < devices; i += concurrentLogins {
				f.devices[i] = f.connectDevice(fmt.Sprint("device-", i), secure)
			}
		})
	}

	connecting.Wait()
	if b.Failed() {
		b.FailNow()
	}

	for range workerCount {
		f.startWorker()
	}
	return f
}

func (f *fleet) connectDevice(id string, secure *tls.Config) *wiretest.Client {
	login := wiretest.ConnectRequest{Version: wire.V311, ClientID: id}
	if secure == nil {
		return wiretest.Open(f.b, f.at.MQTT, login)
	}

	conn, err := tls.Dial("tcp", f.at.MQTT, secure)
	harness.Must(f.b, err)
	f.b.Cleanup(func() { _ = conn.Close() })

	device := wiretest.NewClient(f.b, conn, login.Version)
	answer, err := device.Handshake(login)
	harness.Must(f.b, err)
	if answer.Code != wire.Success {
		f.b.Fatalf("got CONNACK 0x%02x for %s, want success", answer.Code, id)
	}
	return device
}

// startWorker acknowledges each delivery by itself.
func (f *fleet) startWorker() {
	_, ch := f.at.DialAMQP(f.b)
	harness.Must(f.b, ch.Qos(workerPrefetch, 0, false))
	deliveries, err := ch.Consume(readingsName, "", false, false, false, false, nil)
	harness.Must(f.b, err)

	go func() {
		for d := range deliveries {
			var reading struct{ Time int64 }
			if err := json.Unmarshal(d.Body, &reading); err != nil {
				f.b.Errorf("got the reading %q: %v", d.Body, err)
			}

			f.mu.Lock()
			f.latencies = append(f.latencies, time.Since(time.UnixMicro(reading.Time)))
			f.mu.Unlock()
			_ = d.Ack(false) // a failure also ends the deliveries
		}
	}()
}

// run has the devices send rate readings a second in all, and returns their sorted latencies. Each device waits
// for its PUBACK, and otherwise keeps to its own Poisson process.
func (f *fleet) run(rate int, length time.Duration) []time.Duration {
	mean := float64(len(f.devices)) / float64(rate) * float64(time.Second)
	begin, before := time.Now(), f.sent.Load()
	var sending sync.WaitGroup
	for i, device := range f.devices {
		sending.Go(func() {
			pause := func() time.Duration { return time.Duration(rand.ExpFloat64() * mean) }
			for due := pause(); due < length; due += pause() {
				<-time.After(due - time.Since(begin))
				device.Publish(fmt.Sprintf("sensors/%d/climate", i),
					fmt.Sprintf(`{"device":"device-%d","time":%d,"temperature":%.1f,"humidity":%d,"battery":%d}`,
						i, time.Now().UnixMicro(), 21+rand.NormFloat64(), 40+rand.IntN(20), 50+i%50))
				f.sent.Add(1)
			}
		})
	}
	sending.Wait()

	wait.Equal(f.b, "readings that the workers have got", f.sent.Load()-before, func() int64 {
		f.mu.Lock()
		defer f.mu.Unlock()
		return int64(len(f.latencies))
	})

	f.mu.Lock()
	defer f.mu.Unlock()
	latencies := f.latencies
	f.latencies = nil
	slices.Sort(latencies)
	return latencies
}

// replay reads the readings since the last call over Kafka.
func (f *fleet) replay() {
	c, err := f.at.OpenKafka(kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{
		readingsName: {0: kgo.NewOffset().At(f.replayed)},
	}))
	harness.Must(f.b, err)
	defer c.Close()

	ctx, cancel := context.WithTimeout(f.b.Context(), harness.Timeout)
	defer cancel()
	for f.replayed < f.sent.Load() {
		f.replayed += int64(c.PollFetches(ctx).NumRecords())
		if ctx.Err() != nil {
			f.b.Fatalf("the Kafka consumer has got %d readings, want %d", f.replayed, f.sent.Load())
		}
	}
}
