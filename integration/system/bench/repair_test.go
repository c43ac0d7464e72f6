package bench

import (
	"bufio"
	"bytes"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/system/bench/results"
)

const (
	repairPayloadBytes = 100
	historyHours       = 100
)

var repairMessages = flag.Int("repair-messages", 1_000_000, "messages that BenchmarkRepair moves; it also moves ten times as many")

// BenchmarkRepair loads messages from a file and replays them, beside AMQP with confirms. It then replays a hundredth of
// a history, and all of it.
func BenchmarkRepair(b *testing.B) {
	count := *repairMessages
	file := writeExport(b, count)
	for range *runs {
		isolate(b, "usual", func(b *testing.B) { loadAndReplay(b, file, count, "") })
		isolate(b, "period", func(b *testing.B) { replayPeriods(b, count) })
	}

	file = writeExport(b, 10*count)
	isolate(b, "large", func(b *testing.B) { loadAndReplay(b, file, 10*count, ", ten times as many") })
}

// loadAndReplay measures each way to store the count messages of a file on a new node. suffix ends the rows' titles.
func loadAndReplay(b *testing.B, file string, count int, suffix string) {
	node := triviumTarget(b, results.Trivium, harness.Binary(b))
	_, ch := node.DialAMQP(b)
	harness.Declare(b, ch, "loaded")
	harness.Declare(b, ch, "replayed")

	measure := func(title string, args ...string) {
		record(b, title+suffix, results.Trivium, measureCommand(b, node, count, args...))
	}
	measure("`pub --json`", "pub", "--json", "loaded", "--file", file, "--server", node.AMQP)
	measure("`queue replay`", "queue", "replay", "loaded", "replayed", "--url", "http://"+node.HTTP)

	node.ResetPeak()
	r := node.run(b, "amqp-confirm", "--batch", "1", "--messages", strconv.Itoa(count), "--size", strconv.Itoa(repairPayloadBytes))
	_, peak, _ := node.Memory()
	record(b, "AMQP with confirms"+suffix, results.Trivium, results.Figures{
		results.Rate:       r.Rate,
		results.CPUTime:    r.CPUMicros * float64(count) / 1e6,
		results.PeakMemory: mebibytes(peak),
	})
}

// replayPeriods measures replays of a topic whose count records span historyHours.
func replayPeriods(b *testing.B, count int) {
	node := triviumTarget(b, results.Trivium, harness.Binary(b))
	api := "http://" + node.HTTP
	measureCommand(b, node, 0, "topic", "create", "history", "--url", api)
	measureCommand(b, node, 0, "queue", "create", "replayed", "--url", api)

	first := time.Now().Add(-historyHours * time.Hour).Truncate(time.Second)
	producer := node.DialKafka(b)
	for i := range count {
		at := first.Add(historyHours * time.Hour / time.Duration(count) * time.Duration(i))
		producer.Produce(b.Context(), &kgo.Record{Topic: "history", Value: make([]byte, repairPayloadBytes), Timestamp: at}, nil)
	}
	harness.Must(b, producer.Flush(b.Context()))

	replay := func(title string, hours int) {
		figures := measureCommand(b, node, count/historyHours*hours, "topic", "replay", "history", "replayed", "--url", api,
			"--since", first.Format(time.RFC3339), "--until", first.Add(time.Duration(hours)*time.Hour).Format(time.RFC3339))
		record(b, title, results.Trivium, figures)
	}
	replay("`topic replay`, the first hour of 100", 1)
	replay("`topic replay`, all 100 hours", historyHours)
}

// measureCommand runs trivium, which moves count messages, and returns what that has cost the node and the command.
func measureCommand(b *testing.B, node target, count int, args ...string) results.Figures {
	node.ResetPeak()
	cpu, begin := node.CPU(), time.Now()
	commandPeak := runWithPeak(b, args...)

	_, peak, _ := node.Memory()
	return results.Figures{
		results.Rate:          float64(count) / time.Since(begin).Seconds(),
		results.CPUTime:       (node.CPU() - cpu).Seconds(),
		results.PeakMemory:    mebibytes(peak),
		results.CommandMemory: mebibytes(commandPeak),
	}
}

var peakResident = regexp.MustCompile(`VmHWM:\s*(\d+) kB`)

// runWithPeak runs trivium, and returns its peak memory in bytes. The resource usage of a child cannot tell that, because
// it includes the memory of this process at the fork.
func runWithPeak(b *testing.B, args ...string) (peak int64) {
	var output bytes.Buffer
	cmd := exec.CommandContext(b.Context(), harness.Binary(b), args...)
	cmd.Stderr = &output
	harness.Must(b, cmd.Start())
	ended := make(chan error, 1)
	go func() { ended <- cmd.Wait() }()

	for {
		select {
		case err := <-ended:
			if err != nil {
				b.Fatalf("%v: %v\n%s", args, err, &output)
			}
			return peak
		case <-time.After(20 * time.Millisecond):
			status, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", cmd.Process.Pid)) // empty once it has ended
			if match := peakResident.FindSubmatch(status); match != nil {
				kib, _ := strconv.ParseInt(string(match[1]), 10, 64)
				peak = kib << 10
			}
		}
	}
}

// writeExport returns the path of a file with count messages, as `trivium sub -o json` prints them.
func writeExport(b *testing.B, count int) string {
	file, err := os.Create(filepath.Join(b.TempDir(), "export.json"))
	harness.Must(b, err)

	out := bufio.NewWriter(file)
	payload := strings.Repeat("x", repairPayloadBytes)
	for range count {
		fmt.Fprintf(out, `{"topic":"jobs","exchange":"","properties":{"delivery_mode":2},"payload":%q}`+"\n", payload)
	}
	harness.Must(b, out.Flush())
	harness.Must(b, file.Close())
	return file.Name()
}
