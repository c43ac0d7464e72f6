package bench

import (
	"cmp"
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/system/bench/results"
)

// perfTestSample matches the line that PerfTest prints each second.
var perfTestSample = regexp.MustCompile(`(?m)^id: .*, time .* received: (\d+) msg/s`)

// BenchmarkPerfTest runs RabbitMQ's PerfTest against one node of Trivium and of its peer.
// The rate is that of the second half of a run, when the JVM is warm.
func BenchmarkPerfTest(b *testing.B) {
	pair := [2]target{triviumTarget(b, results.Trivium, harness.Binary(b)), peerTarget(b)}
	seconds := max(int(cmp.Or(*runSeconds, 20)), 2)
	for _, row := range []struct{ title, args string }{
		{"100 B", "--size 100 --confirm 1000 --qos 1000 --multi-ack-every 100"},
		{"1 KiB", "--size 1024 --confirm 1000 --qos 1000 --multi-ack-every 100"},
		{"1 MiB", "--size 1048576 --confirm 8 --qos 8"},
	} {
		if !selected(b, row.title) {
			continue
		}
		alternate(len(pair), func(i int) {
			queue := harness.Name("perftest")
			args := fmt.Sprintf("com.rabbitmq.perf.PerfTest --uri amqp://%s --quorum-queue --queue %s --time %d %s",
				pair[i].AMQP, queue, seconds, row.args)
			argv := harness.Java(b, "perftest", []string{"-Xmx1g", "-XX:+UseParallelGC"}, strings.Fields(args)...)
			output := harness.Client(b, time.Duration(seconds)*time.Second+recoveryLimit, argv...)
			_, ch := pair[i].DialAMQP(b)
			_, err := ch.QueueDelete(queue, false, false, false)
			harness.Must(b, err)
			samples := perfTestSample.FindAllStringSubmatch(output, -1)

			if len(samples) == 0 {
				b.Fatalf("PerfTest at %s printed no rate:\n%s", pair[i].name, output)
			}

			var rates results.Runs
			for _, sample := range samples[len(samples)/2:] {
				rate, _ := strconv.ParseFloat(sample[1], 64) // it has only digits
				rates = append(rates, rate)
			}
			record(b, row.title, pair[i].name, results.Figures{results.Rate: rates.Median()})
		})
	}
}
