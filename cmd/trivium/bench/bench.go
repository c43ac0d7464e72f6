// Package bench is the load generator behind `trivium bench`. It works with any broker
// that speaks the scenario's protocol, so that brokers can be compared using one client.
// The AMQP 0-9-1 and MQTT publishers pre-encode messages and batch writes, so that the broker saturates before the
// client does. The Kafka scenarios and amqp10-confirm use client libraries.
package bench

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"sort"
	"strings"
	"sync"
	"time"
)

// Options are the parameters of one run.
type Options struct {
	Server      string // host:port of the broker; in the mixed scenario, its AMQP port
	MQTTServer  string // host:port for MQTT in the mixed scenario
	User        string // AMQP and MQTT user, empty = anonymous where possible
	Password    string
	Size        int           // payload bytes, at least headerSize
	Payload     string        // what follows the header; empty = PayloadJSON
	Duration    time.Duration // how long publishers run
	Messages    int           // total to publish, rounded down to a multiple of Publishers; overrides Duration if positive
	Publishers  int           // connections that publish
	Consumers   int           // connections that consume in amqp-live and mqtt-live; 0 = 1
	Queues      int           // queues of amqp-live; 0 = 1
	Outstanding int           // unconfirmed messages a publisher may have
	Prefetch    int           // unsettled messages a consumer may have in amqp-live and mixed
	Rate        int           // total messages per second; 0 = as fast as possible
	QueueType   string        // AMQP x-queue-type, empty = none sent
	Priorities  int           // AMQP messages get a random one of this many priorities; 0 = none
	Name        string        // queue or topic used
	PID         int           // broker process whose CPU is measured, 0 = none
	Partitions  int           // partitions of the Kafka topic
	Batch       int           // maximum messages per AMQP or MQTT write, within about 64 KiB; 0 = as many as fit

	// These apply only to mqtt-live.
	QoS    int
	MQTT5  bool // MQTT 5 instead of 3.1.1
	Shared bool // the subscribers share one subscription
	Topics int  // that each publisher uses in turn; 0 = 1

	// PublishServer and ConsumeServer replace Server for those connections of amqp-live. Server still declares the queues.
	PublishServer, ConsumeServer string
}

// limitDuration returns a context that ends when a publisher's time is up. A run that counts messages has no time limit.
func (o Options) limitDuration(ctx context.Context) (context.Context, context.CancelFunc) {
	if o.Messages > 0 {
		return context.WithCancel(ctx)
	}
	return context.WithTimeout(ctx, o.Duration)
}

// Result holds the measurements of one run. Rates count the messages that completed within
// the measured time.
type Result struct {
	Scenario   string  `json:"scenario"`
	Server     string  `json:"server"`
	Size       int     `json:"size_bytes"`
	Seconds    float64 `json:"seconds"`
	Published  uint64  `json:"published"`
	Confirmed  uint64  `json:"confirmed"`
	Received   uint64  `json:"received"`
	Rate       float64 `json:"messages_per_second"`
	MBs        float64 `json:"megabytes_per_second"`
	P50        float64 `json:"latency_p50_ms"`
	P99        float64 `json:"latency_p99_ms"`
	Max        float64 `json:"latency_max_ms"`
	Lost       uint64  `json:"lost"`       // confirmed and not received, where the scenario reads back
	Duplicates uint64  `json:"duplicates"` // received more than once
	Checked    bool    `json:"checked"`    // the scenario checked for lost and duplicate messages
	CPUMicros  float64 `json:"broker_cpu_us_per_message,omitempty"`
	Note       string  `json:"note,omitempty"`
}

type scenario struct {
	about string
	run   func(context.Context, Options) (Result, error)
}

var scenarios = map[string]scenario{
	"amqp-confirm":   {"publish persistent messages with confirms to a durable queue, then read back", amqpConfirm},
	"amqp-backlog":   {"publish a backlog with confirms, then consume it; both phases are timed", amqpBacklog},
	"amqp-live":      {"publish with confirms while consumers receive and ack; latency is end to end", amqpLive},
	"amqp10-confirm": {"amqp-confirm with Azure's client library for AMQP 1.0", amqp10Confirm},
	"amqp10-batched": {"amqp-confirm with a client for AMQP 1.0 that batches its writes", amqp10Batched},
	"mqtt-live":      {"publish while subscribers with clean sessions receive; counts deliveries", mqttLive},
	"mqtt-qos1":      {"QoS 1 publish to a durable QoS 1 subscription", mqttQoS1},
	"kafka-produce":  {"produce with acks=all", kafkaProduce},
	"kafka-consume":  {"produce, then read the log from the start", kafkaConsume},
	"mixed":          {"QoS 1 publish over MQTT, consume and ack over AMQP", mixed},
}

// Names returns one line per scenario with its name and description.
func Names() []string {
	var out []string
	for name, s := range scenarios {
		out = append(out, fmt.Sprintf("%-14s %s", name, s.about))
	}
	sort.Strings(out)
	return out
}

// Run runs one scenario.
func Run(ctx context.Context, name string, o Options) (Result, error) {
	s, ok := scenarios[name]
	if !ok {
		return Result{}, fmt.Errorf("unknown scenario %q", name)
	}
	if o.Size < headerSize {
		return Result{}, fmt.Errorf("size %d is below the %d bytes a message needs", o.Size, headerSize)
	}
	if !slices.Contains([]string{"", PayloadRepeated, PayloadRandom, PayloadJSON}, o.Payload) {
		return Result{}, fmt.Errorf("payload %q is not %s, %s or %s", o.Payload, PayloadRepeated, PayloadRandom, PayloadJSON)
	}
	if o.Publishers < 1 || o.Outstanding < 1 {
		return Result{}, fmt.Errorf("publishers (%d) and outstanding (%d) must be at least 1", o.Publishers, o.Outstanding)
	}
	if o.Messages > 0 && o.Messages < o.Publishers {
		return Result{}, fmt.Errorf("%d messages are too few for %d publishers", o.Messages, o.Publishers)
	}
	if o.Priorities < 0 || o.Priorities > 256 {
		return Result{}, fmt.Errorf("priorities %d is not between 0 and 256", o.Priorities)
	}
	if o.Priorities > 0 && !strings.HasPrefix(name, "amqp-") {
		return Result{}, fmt.Errorf("scenario %s sends no priorities", name)
	}
	if o.QoS < 0 || o.QoS > 2 {
		return Result{}, fmt.Errorf("qos %d is not 0, 1 or 2", o.QoS)
	}
	if name != "mqtt-live" && (o.QoS > 0 || o.MQTT5 || o.Shared || o.Topics > 1) {
		return Result{}, fmt.Errorf("scenario %s takes no qos, mqtt5, shared or topics", name)
	}
	if name != "amqp-live" && (o.PublishServer != "" || o.ConsumeServer != "") {
		return Result{}, fmt.Errorf("scenario %s uses one server", name)
	}

	poolOf(o.Payload) // making it is no part of the measured time
	res, err := s.run(ctx, o)
	if err != nil {
		return res, fmt.Errorf("%s against %s: %w", name, o.Server, err)
	}

	res.Scenario = name
	res.Server = o.Server
	res.Size = o.Size
	return res, nil
}

// JSON writes the result as one line of JSON.
func (r Result) JSON(w io.Writer) error { return json.NewEncoder(w).Encode(r) }

// Text writes the result in human-readable form.
func (r Result) Text(w io.Writer) {
	fmt.Fprintf(w, "%-14s %d B, %.1f s: %d published, %d confirmed, %d received\n",
		r.Scenario, r.Size, r.Seconds, r.Published, r.Confirmed, r.Received)
	fmt.Fprintf(w, "  %.0f msg/s  %.1f MB/s  latency p50 %.2f  p99 %.2f  max %.2f ms\n", r.Rate, r.MBs, r.P50, r.P99, r.Max)
	if r.Checked {
		fmt.Fprintf(w, "  lost %d  duplicates %d\n", r.Lost, r.Duplicates)
	}
	if r.CPUMicros > 0 {
		fmt.Fprintf(w, "  broker CPU %.2f us per message\n", r.CPUMicros)
	}
	if r.Note != "" {
		fmt.Fprintf(w, "  %s\n", r.Note)
	}
}

// finish fills in the rates, the latencies and the CPU time. done counts the messages that completed within elapsed.
func (r *Result) finish(done uint64, o Options, elapsed time.Duration, h *histogram, cpu time.Duration) {
	r.Seconds = elapsed.Seconds()
	r.Rate = float64(done) / r.Seconds
	r.MBs = r.Rate * float64(o.Size) / 1e6
	r.P50 = h.quantile(0.50)
	r.P99 = h.quantile(0.99)
	r.Max = h.max()
	if o.PID > 0 && done > 0 {
		r.CPUMicros = float64(cpu.Microseconds()) / float64(done)
	}
}

// parallel runs f for each of n workers and returns the first error. That error cancels the other workers' context.
func parallel(ctx context.Context, n int, f func(ctx context.Context, worker int) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)

	var wg sync.WaitGroup
	for i := range n {
		wg.Go(func() {
			if err := f(ctx, i); err != nil {
				cancel(err)
			}
		})
	}

	wg.Wait()
	if err := context.Cause(ctx); err != nil && ctx.Err() != nil {
		return err
	}
	return nil
}
