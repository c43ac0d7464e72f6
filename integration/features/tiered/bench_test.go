package tiered

import (
	"context"
	"slices"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/harness/s3server"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// BenchmarkRemoteReplay replays a local and a remote topic in turn with a Kafka client. Meanwhile an
// AMQP client measures the time from a publish to its delivery. Run it with -benchtime 1x.
func BenchmarkRemoteReplay(b *testing.B) {
	const mib, rounds = 512, 3
	s3 := s3server.Start(b)
	node := harness.Start(b, append(s3.Args(), "--tiered-storage-enabled")...)
	admin := kadm.NewClient(node.DialKafka(b))

	for _, topic := range [][2]string{{"remote", "0"}, {"local", "-1"}} {
		_, err := admin.CreateTopic(b.Context(), 1, 1, map[string]*string{"local.retention.ms": &topic[1]}, topic[0])
		harness.Must(b, err)
		newProducer(b, node.Addresses, topic[0]).write(b, mib*perMiB)
		node.Stop() // seals the last segment
		node.Run()
		if topic[0] == "remote" {
			awaitEvicted(b, node.Addresses, mib-1)
		}
	}

	wait.For(wait.Within(b, patience), "the uploads", func() bool {
		return metric(b, node.Addresses, "local_only_bytes") < 32<<20
	})

	_, ch := node.DialAMQP(b)
	harness.Declare(b, ch, "live")
	deliveries, err := ch.Consume("live", "", true, false, false, false, nil)
	harness.Must(b, err)
	latencies := map[string][]time.Duration{}
	took := map[string]time.Duration{}
	during := func(phase string, run func()) {
		ctx, stop := context.WithCancel(b.Context())
		defer stop()
		measured := make(chan []time.Duration, 1)
		go func() { measured <- ping(ctx, ch, deliveries) }()
		began := time.Now()
		run()
		took[phase] += time.Since(began)
		stop()
		latencies[phase] = append(latencies[phase], <-measured...)
	}

	for range rounds {
		during("idle", func() { <-time.After(time.Second) })
		for _, topic := range []string{"local", "remote"} {
			during(topic, func() { replayKafka(b, node.Addresses, topic, mib*perMiB) })
		}
	}

	p99 := map[string]float64{}
	for phase, list := range latencies {
		slices.Sort(list)
		p99[phase] = list[len(list)*99/100].Seconds() * 1000
		b.ReportMetric(p99[phase], "p99-ms-"+phase)
	}

	b.ReportMetric(0, "ns/op")
	b.ReportMetric(mib*rounds/took["local"].Seconds(), "MiB/s-local")
	b.ReportMetric(mib*rounds/took["remote"].Seconds(), "MiB/s-remote")
	b.ReportMetric(took["local"].Seconds()/took["remote"].Seconds(), "rate-remote/local")
	b.ReportMetric(p99["remote"]/p99["local"], "p99-remote/local")
	b.ReportMetric(metric(b, node.Addresses, "downloaded_bytes_total")/(mib*rounds<<20), "downloaded/read")
}

// ping publishes one small message at a time until ctx ends, and returns their times to delivery.
func ping(ctx context.Context, ch *amqp.Channel, deliveries <-chan amqp.Delivery) (latencies []time.Duration) {
	pace := time.NewTicker(2 * time.Millisecond)
	defer pace.Stop()

	for ctx.Err() == nil {
		began := time.Now()
		if ch.Publish("", "live", false, false, amqp.Publishing{Body: noise[:100], DeliveryMode: amqp.Persistent}) != nil {
			break
		}
		<-deliveries
		latencies = append(latencies, time.Since(began))
		<-pace.C
	}
	return latencies
}
