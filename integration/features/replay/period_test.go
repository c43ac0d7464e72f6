package replay

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"net/http"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/seeds"
	"github.com/trivium-mq/trivium/integration/support/slow"
)

const (
	historyHours   = 100
	recordsPerHour = 60
)

// history is a topic with one partition, whose records span historyHours.
type history struct {
	topic    string
	begin    time.Time
	times    []time.Time // by offset, which is also each record's payload
	producer *kgo.Client
}

func (s *site) newHistory(topic string, codec kgo.CompressionCodec) *history {
	s.run("", "topic", "create", topic, "--partitions", "1")
	return &history{
		topic:    topic,
		begin:    time.Now().Add(-historyHours * time.Hour).Truncate(time.Second),
		producer: s.DialKafka(s.t, kgo.ProducerBatchCompression(codec)),
	}
}

// write produces the records of all hours. lateness returns by how much the next record is older than its place.
func (h *history) write(t *testing.T, lateness func() time.Duration) {
	padding := []kgo.RecordHeader{{Key: "padding", Value: make([]byte, 200)}}
	for hour := range historyHours {
		var batch []*kgo.Record
		for minute := range recordsPerHour {
			at := h.hour(hour).Add(time.Duration(minute)*time.Minute - lateness())
			batch = append(batch, &kgo.Record{Topic: h.topic, Value: []byte(strconv.Itoa(len(h.times))), Headers: padding, Timestamp: at})
			h.times = append(h.times, at)
		}
		harness.Must(t, h.producer.ProduceSync(t.Context(), batch...).FirstErr())
	}
}

func (h *history) hour(n int) time.Time { return h.begin.Add(time.Duration(n) * time.Hour) }

func (h *history) timeOf(hour int) string { return h.hour(hour).UTC().Format(time.RFC3339) }

// payloadsOf returns the payloads of one hour, separated by spaces.
func (h *history) payloadsOf(hour int) string {
	var payloads []string
	for offset, at := range h.times {
		if !at.Before(h.hour(hour)) && at.Before(h.hour(hour+1)) {
			payloads = append(payloads, strconv.Itoa(offset))
		}
	}
	return strings.Join(payloads, " ")
}

func (h *history) flagsOf(hour int) []string {
	return []string{"--since", h.timeOf(hour), "--until", h.timeOf(hour + 1)}
}

// scannedFor returns how many records a search of one hour examines.
func (s *site) scannedFor(h *history, hour int) (scanned int) {
	path := fmt.Sprintf("logs/%%2F/%s/search?count=200&since=%s&until=%s", h.topic, h.timeOf(hour), h.timeOf(hour+1))
	for cursor := ""; ; {
		var page struct {
			Cursor  string
			Scanned int
		}
		harness.Must(s.t, json.Unmarshal([]byte(s.API().Must(s.t, http.MethodGet, path+cursor, nil)), &page))
		scanned += page.Scanned
		if page.Cursor == "" {
			return scanned
		}
		cursor = "&cursor=" + page.Cursor
	}
}

var codecs = map[string]kgo.CompressionCodec{"plain": kgo.NoCompression(), "zstd": kgo.ZstdCompression()}

func TestOneHourReadsLittleMoreThanThatHour(t *testing.T) {
	slow.Skip(t)
	node := harness.Start(t, "--storage-flush-size", "1MiB")
	s := connect(t, node.Addresses)
	var histories []*history
	for topic, codec := range codecs {
		h := s.newHistory(topic, codec)
		h.write(t, func() time.Duration { return 0 })
		histories = append(histories, h)
	}

	node.Stop()
	node.Run()

	for _, h := range histories {
		for _, hour := range []int{0, historyHours / 2, historyHours - 1} {
			if got := s.scannedFor(h, hour); got < recordsPerHour || got > recordsPerHour+2 {
				t.Errorf("hour %d of %s: examined %d records, want %d or little more", hour, h.topic, got, recordsPerHour)
			}
		}
	}
}

// A gateway forwards the readings of devices that were offline, in the same batches as current ones.
func TestPeriodHasTheRecordsThatArrivedLate(t *testing.T) {
	s := start(t)
	r := rand.New(rand.NewPCG(seeds.Draw(t), 0))
	for topic, codec := range codecs {
		h := s.newHistory(topic, codec)
		h.write(t, func() time.Duration {
			if r.IntN(recordsPerHour) > 0 {
				return 0
			}
			return time.Duration(r.IntN(30*60)) * time.Minute
		})

		for _, hour := range r.Perm(historyHours)[:4] {
			target := fmt.Sprint(topic, hour)
			s.declare(target, nil)
			s.run("", append([]string{"topic", "replay", topic, target}, h.flagsOf(hour)...)...)

			s.expectPayloads(h.payloadsOf(hour), topic, h.flagsOf(hour)...)
			s.expectPayloads(h.payloadsOf(hour), target)
		}
	}
}
