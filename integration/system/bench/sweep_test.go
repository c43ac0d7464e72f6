package bench

import (
	"strings"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/system/bench/results"
)

// BenchmarkSweep compares one node with RabbitMQ, or with the build that -baseline names, across
// message sizes and queue counts. It uses quorum queues, confirms and manual acks. Latency is from
// the publish to the delivery.
func BenchmarkSweep(b *testing.B) {
	pair := []target{triviumTarget(b, results.Trivium, harness.Binary(b)), peerTarget(b)}
	for _, row := range []struct{ title, args string }{
		{"100 B", "--size 100 --outstanding 1000"},
		{"1 KiB", "--size 1024 --outstanding 1000"},
		{"16 KiB", "--size 16384 --outstanding 200"},
		{"64 KiB", "--size 65536 --outstanding 50"},
		{"256 KiB", "--size 262144 --outstanding 16"},
		{"1 MiB", "--size 1048576 --outstanding 8"},
		{"64 KiB, random", "--size 65536 --outstanding 50 --payload random"},
		{"1 MiB, random", "--size 1048576 --outstanding 8 --payload random"},
		{"100 B, 100 queues", "--size 100 --outstanding 1000 --queues 100"},
	} {
		if !selected(b, row.title) {
			continue
		}

		seconds := 2.0
		if strings.HasPrefix(row.title, "1 MiB") {
			seconds = 10 // a short run has only some hundred messages, so a single flush decides its rate
		}
		args := strings.Fields(duration(seconds) + " --publishers 2 --consumers 2 " + row.args)
		alternate(len(pair), func(i int) {
			recordLoad(b, row.title, pair[i].name, pair[i].run(b, "amqp-live", args...))
			awaitIdleDisk(pair[i])
		})
	}
}

// awaitIdleDisk waits for a broker's background writes, so that they do not slow the next run.
func awaitIdleDisk(t target) {
	const pause = 1100 * time.Millisecond // after large batches, Trivium's last flush waits a second for its log file to fill
	for range 5 {
		before := t.WrittenBytes()
		<-time.After(pause)
		if t.WrittenBytes()-before < 1<<20 {
			return
		}
	}
}
