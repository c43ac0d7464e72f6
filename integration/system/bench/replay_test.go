package bench

import (
	"context"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	mqtt "github.com/eclipse/paho.mqtt.golang"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/integration/system/bench/results"
)

const (
	replayTopic      = "telemetry"
	replayPartitions = 24
	replayDevices    = 200
	replayGroups     = 10
	readingFields    = 18 // which take about 400 bytes
)

// history is a node with a topic of MQTT readings.
type history struct {
	node     *harness.Broker
	readings int
	ends     kadm.ListedOffsets
}

// newHistory publishes readings that take at least four times the cache. Older queues get them too.
func newHistory(tb testing.TB, bin string, cacheMiB, queues int) *history {
	size := fmt.Sprint(cacheMiB, "MiB")
	h := &history{node: harness.StartBinary(tb, bin, "--memory-cache", size, "--storage-flush-size", size, "--log-level", "warn")}
	_, ch := h.node.DialAMQP(tb)
	for i := range queues {
		harness.Declare(tb, ch, fmt.Sprint("jobs-", i), "sensors.#")
	}

	admin := kadm.NewClient(h.node.DialKafka(tb))
	_, err := admin.CreateTopic(tb.Context(), replayPartitions, 1, nil, replayTopic)
	harness.Must(tb, err)
	harness.Must(tb, ch.QueueBind(replayTopic, "sensors.#", "amq.topic", false, nil))

	h.publish(tb, 5*cacheMiB<<20)
	h.ends, err = admin.ListEndOffsets(tb.Context(), replayTopic)
	harness.Must(tb, err)
	return h
}

// publish lets each device send one reading at a time, until the readings have a total size.
func (h *history) publish(tb testing.TB, bytes int) {
	devices := make([]mqtt.Client, replayDevices)
	for i := range devices {
		devices[i] = h.node.DialMQTT(tb, fmt.Sprint("device-", i))
	}

	random := rand.New(rand.NewPCG(1, 1))
	tokens := make([]mqtt.Token, len(devices))
	for bytes > 0 {
		for i, device := range devices {
			fields := make([]string, readingFields)
			for k := range fields {
				fields[k] = fmt.Sprintf(`"temperature_%d":%d.%d`, k, 20+random.IntN(5), random.IntN(10))
			}
			reading := "{" + strings.Join(fields, ",") + "}"
			tokens[i] = device.Publish(fmt.Sprintf("sensors/%d/data", i), 1, false, reading)
			bytes -= len(reading)
			h.readings++
		}
		for _, token := range tokens {
			harness.WaitToken(tb, token)
		}
	}
}

// storedBytes returns the size of the segments. The readings after the last flush are in none.
func (h *history) storedBytes(tb testing.TB) (bytes int64) {
	harness.Must(tb, filepath.WalkDir(h.node.Dir, func(path string, entry fs.DirEntry, err error) error {
		if err != nil || filepath.Ext(path) != ".seg" {
			return err
		}
		if info, err := entry.Info(); err == nil { // a merge may have removed it
			bytes += info.Size()
		}
		return nil
	}))
	return bytes
}

// replay lets consumers read at once from different offsets to the end, and returns the costs for each record.
func (h *history) replay(tb testing.TB) results.Figures {
	const fetched = `trivium_messages_delivered_bytes_total{protocol="kafka"}`
	cpu, read, sent := h.node.CPU(), h.node.ReadBytes(), h.node.MetricOrZero(tb, fetched)

	var consumers sync.WaitGroup
	total := 0
	for group := range int64(replayGroups) {
		offsets, records := map[int32]kgo.Offset{}, 0
		h.ends.Each(func(end kadm.ListedOffset) {
			first := end.Offset * group / (replayGroups + 4)
			offsets[end.Partition] = kgo.NewOffset().At(first)
			records += int(end.Offset - first)
		})
		total += records

		client := h.node.DialKafka(tb, kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{replayTopic: offsets}))
		consumers.Go(func() { consumeRecords(tb, client, records) })
	}
	consumers.Wait()

	return results.Figures{
		results.CPUPerMessage: float64((h.node.CPU() - cpu).Microseconds()) / float64(total),
		results.BytesRead:     float64(h.node.ReadBytes()-read) / float64(total),
		results.BytesFetched:  (h.node.MetricOrZero(tb, fetched) - sent) / float64(total),
		results.BytesStored:   float64(h.storedBytes(tb)) / float64(h.readings),
	}
}

// consumeRecords reads a number of records, and closes the client.
func consumeRecords(tb testing.TB, client *kgo.Client, records int) {
	defer client.Close()
	ctx, cancel := context.WithTimeout(tb.Context(), 5*time.Minute)
	defer cancel()

	for records > 0 {
		fetches := client.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			tb.Errorf("replay with %d records left: %v", records, err)
			return
		}
		records -= fetches.NumRecords()
	}
}

// BenchmarkReplay replays a history of five times the cache, from a topic alone and from one beside older queues.
func BenchmarkReplay(b *testing.B) {
	const cacheMiB = 8
	type layout struct {
		row, broker string
		*history
	}

	builds := [][2]string{{results.Trivium, harness.Binary(b)}}
	if *baseline != "" {
		builds = append(builds, [2]string{results.Baseline, *baseline})
	}

	var layouts []layout
	for _, row := range []struct {
		title  string
		queues int
	}{{results.TopicAlone, 0}, {"Beside a queue", 1}, {"Beside a fan-out to ten queues", 10}} {
		for _, build := range builds {
			if selected(b, row.title) {
				layouts = append(layouts, layout{row.title, build[0], newHistory(b, build[1], cacheMiB, row.queues)})
			}
		}
	}

	alternate(len(layouts), func(i int) { record(b, layouts[i].row, layouts[i].broker, layouts[i].replay(b)) })
}

// A reading takes about 70 bytes in a segment, and 500 before the flush. Each partition that read the queue's blocks
// would read well over 1,000 for it.
func TestReplayBesideAQueueReadsEachRecordOnce(t *testing.T) {
	slow.Skip(t)
	const limit = 450
	h := newHistory(t, harness.Binary(t), 2, 1)
	if h.node.ReadBytes() == 0 {
		t.Skip("the operating system does not report the bytes that a process reads")
	}
	wait.For(t, "the history is in segments", func() bool { return h.storedBytes(t) > 0 })

	if got := h.replay(t)[results.BytesRead]; got > limit {
		t.Errorf("the node read %.0f bytes for each record, want at most %d", got, limit)
	}
}
