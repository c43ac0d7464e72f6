package bench

import (
	"cmp"
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/harness"
)

// perfTestSample matches the line that PerfTest prints each second.
var perfTestSample = regexp.MustCompile(`(?m)^id: .*, time .* received: (\d+) msg/s`)

// BenchmarkPerfTest prints the medians of alternating runs of RabbitMQ's PerfTest against one node of
// Trivium and of RabbitMQ. The rate is that of the second half of a run, when the JVM is warm.
func BenchmarkPerfTest(b *testing.B) {
	pair := [2]target{triviumTarget(b, "Trivium", harness.Binary(b)), rabbitMQTargets(b, 1)[0]}
	seconds := max(int(cmp.Or(*runSeconds, 20)), 2)
	printHeader("PerfTest", "Trivium, msg/s", "RabbitMQ, msg/s", "Ratio")
	for _, row := range []struct{ title, args string }{
		{"100 B", "--size 100 --confirm 1000 --qos 1000 --multi-ack-every 100"},
		{"1 KiB", "--size 1024 --confirm 1000 --qos 1000 --multi-ack-every 100"},
		{"1 MiB", "--size 1048576 --confirm 8 --qos 8"},
	} {
		if !selected(b, row.title) {
			continue
		}
		results := alternate(*runs, func(i int) float64 {
			queue := harness.Name("perftest")
			args := fmt.Sprintf("com.rabbitmq.perf.PerfTest --uri amqp://%s --quorum-queue --queue %s --time %d %s", pair[i].AMQP, queue, seconds, row.args)
			argv := harness.Java(b, "perftest", []string{"-Xmx1g", "-XX:+UseParallelGC"}, strings.Fields(args)...)
			output := harness.Client(b, time.Duration(seconds)*time.Second+recoveryLimit, argv...)
			_, ch := pair[i].DialAMQP(b)
			_, err := ch.QueueDelete(queue, false, false, false)
			harness.Must(b, err)
			samples := perfTestSample.FindAllStringSubmatch(output, -1)
			if len(samples) == 0 {
				b.Fatalf("PerfTest at %s printed no rate:\n%s", pair[i].name, output)
			}
			return median(samples[len(samples)/2:], func(sample []string) float64 {
				rate, _ := strconv.ParseFloat(sample[1], 64) // it has only digits
				return rate
			})
		})
		same := func(rate float64) float64 { return rate }
		ours, theirs := median(results[0], same), median(results[1], same)
		printRow(row.title, fmt.Sprintf("%.0f", ours), fmt.Sprintf("%.0f", theirs), fmt.Sprintf("%.2f", ours/theirs))
	}
}
