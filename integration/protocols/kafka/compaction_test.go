package kafka

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// compactedTopic creates a topic that is compacted as soon as possible.
func compactedTopic(ctx context.Context, t *testing.T, adm *kadm.Client, pairs ...string) string {
	t.Helper()
	return configuredTopic(ctx, t, adm, append([]string{"cleanup.policy", "compact", "max.compaction.lag.ms", "1"}, pairs...)...)
}

// keyedRecords turns "key=value" into records, and "key" into a tombstone.
func keyedRecords(topic, list string) (records []*kgo.Record) {
	for item := range strings.FieldsSeq(list) {
		key, value, ok := strings.Cut(item, "=")
		r := &kgo.Record{Topic: topic, Key: []byte(key)}
		if ok {
			r.Value = []byte(value)
		}
		records = append(records, r)
	}
	return records
}

// readTo calls fn for the records of partition 0 from the start to offset last, which must
// hold a record.
func readTo(ctx context.Context, at harness.Addresses, topic string, last int64, fn func(*kgo.Record)) error {
	cl, err := at.OpenKafka(kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{topic: {0: kgo.NewOffset().AtStart()}}),
		kgo.FetchMaxWait(100*time.Millisecond))

	if err != nil {
		return err
	}
	defer cl.Close()
	for {
		fetches := cl.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			return err
		}
		for r := range fetches.RecordsAll() {
			fn(r)
			if r.Offset >= last {
				return nil
			}
		}
	}
}

// awaitContents waits until the records up to offset last are want, a list of
// "offset:key=value" and, for tombstones, "offset:key".
func awaitContents(ctx context.Context, t *testing.T, at harness.Addresses, topic string, last int64, want string) {
	t.Helper()
	var got []string
	defer func() {
		if t.Failed() {
			t.Logf("last contents: %v", got)
		}
	}()

	wait.Equal(wait.Within(t, longTimeout), "the topic holds "+want, want, func() string {
		got = nil
		must(t, readTo(ctx, at, topic, last, func(r *kgo.Record) {
			got = append(got, strings.TrimSuffix(fmt.Sprintf("%d:%s=%s",
				r.Offset, r.Key, strings.TrimRight(string(r.Value), " ")), "="))
		}))
		return strings.Join(got, " ")
	})
}

func TestCompactionOfEveryCodec(t *testing.T) {
	slow.Skip(t)
	t.Parallel()

	ctx, adm := limited(t), admin(t, shared)
	topic := compactedTopic(ctx, t, adm)
	var want []string
	for i, codec := range []kgo.CompressionCodec{
		kgo.NoCompression(),
		kgo.GzipCompression(),
		kgo.SnappyCompression(),
		kgo.Lz4Compression(),
		kgo.ZstdCompression(),
	} {
		records := keyedRecords(topic, fmt.Sprintf("a%[1]d=old b%[1]d=old a%[1]d=new b%[1]d", i))
		for _, r := range records[:3] {
			r.Value = append(r.Value, strings.Repeat(" ", 500)...) // compressible
		}
		produce(ctx, t, shared.DialKafka(t, kgo.ProducerBatchCompression(codec), kgo.ProducerLinger(50*time.Millisecond)),
			records...)
		want = append(want, fmt.Sprintf("%d:a%d=new %d:b%[2]d", 4*i+2, i, 4*i+3))
	}

	awaitContents(ctx, t, shared, topic, 19, strings.Join(want, " "))
	harness.NeedPython(t, "confluent_kafka")
	wantOK(t, harness.Client(t, longTimeout, harness.Python,
		script(t, "confluent_compacted.py"), shared.Kafka, topic, "2,3,6,7,10,11,14,15,18,19", "20"))
}

// Tombstones expire, except that the last record stays until another follows: kafka-go starts
// again at offset 1 if a log ends in an empty batch. The idempotent producer continues although
// its earlier batches are gone.
func TestTombstonesExpireExceptLastRecord(t *testing.T) {
	slow.Skip(t)
	t.Parallel()

	ctx, cl := limited(t), shared.DialKafka(t)
	adm := kadm.NewClient(cl)
	topic := compactedTopic(ctx, t, adm, "delete.retention.ms", "1")
	produce(ctx, t, cl, keyedRecords(topic, "a=1 b=1")...)
	produce(ctx, t, cl, keyedRecords(topic, "a b")...)
	awaitContents(ctx, t, shared, topic, 3, "3:b")

	t.Run("librdkafka", func(t *testing.T) {
		harness.NeedPython(t, "confluent_kafka")
		wantOK(t, harness.Client(t, longTimeout, harness.Python,
			script(t, "confluent_compacted.py"), shared.Kafka, topic, "3", "4"))
	})

	produce(ctx, t, cl, keyedRecords(topic, "c=1")...)
	awaitContents(ctx, t, shared, topic, 4, "4:c=1")
	if start := startOffset(ctx, t, adm, topic); start != 0 {
		t.Errorf("start offset = %d, want 0: compaction does not move it", start)
	}
}

func TestFutureTimestampDoesNotStopCompaction(t *testing.T) {
	slow.Skip(t)
	t.Parallel()

	ctx, cl := limited(t), shared.DialKafka(t)
	topic := compactedTopic(ctx, t, kadm.NewClient(cl), "min.compaction.lag.ms", "1",
		"message.timestamp.after.max.ms", "9000000000000")
	records := keyedRecords(topic, "a=1 a=2")
	records[0].Timestamp = time.Now().AddDate(50, 0, 0)
	produce(ctx, t, cl, records...)
	awaitContents(ctx, t, shared, topic, 1, "1:a=2")
}

func TestMinCompactionLag(t *testing.T) {
	slow.Skip(t)
	t.Parallel()

	ctx, cl := limited(t), shared.DialKafka(t)
	topic := configuredTopic(ctx, t, kadm.NewClient(cl), "cleanup.policy", "compact",
		"segment.ms", "1", "min.cleanable.dirty.ratio", "0.01", "min.compaction.lag.ms", "3600000")
	records := keyedRecords(topic, "a=1 a=2 a=3 a=4")
	records[0].Timestamp, records[1].Timestamp = time.Now().Add(-2*time.Hour), time.Now().Add(-2*time.Hour)
	produce(ctx, t, cl, records...)
	awaitContents(ctx, t, shared, topic, 3, "1:a=2 2:a=3 3:a=4")
}

// retention.ms applies only while the policy includes delete.
func TestCompactAndDelete(t *testing.T) {
	slow.Skip(t)
	t.Parallel()

	ctx, cl := limited(t), shared.DialKafka(t)
	adm := kadm.NewClient(cl)
	topic := compactedTopic(ctx, t, adm, "retention.ms", "1")
	produce(ctx, t, cl, keyedRecords(topic, "a=1 a=2")...)
	awaitContents(ctx, t, shared, topic, 1, "1:a=2")

	must(t, altered(adm.AlterTopicConfigs(ctx, []kadm.AlterConfig{setConfig("cleanup.policy", "compact,delete")}, topic)))
	wait.Equal(wait.Within(t, longTimeout), "retention deletes the records", 2, func() int64 {
		return startOffset(ctx, t, adm, topic)
	})
}

// Compaction stops at a queue's first unacknowledged record, and a group that starts later
// steps over the gaps.
func TestCompactionAndQueues(t *testing.T) {
	slow.Skip(t)
	t.Parallel()

	ctx, cl := limited(t), shared.DialKafka(t)
	topic := compactedTopic(ctx, t, kadm.NewClient(cl))
	_, ch := shared.DialAMQP(t)
	harness.Declare(t, ch, topic)
	produce(ctx, t, cl, keyedRecords(topic, "a=0 a=1 a=2 a=3 a=4 b=5")...)
	get := func(queue, want string) {
		t.Helper()
		for _, value := range want {
			if d, ok, err := ch.Get(queue, true); err != nil || !ok || string(d.Body) != string(value) {
				t.Fatalf("get from %s = %q, %v, %v; want %q", queue, d.Body, ok, err, value)
			}
		}
	}

	get(topic, "012")
	awaitContents(ctx, t, shared, topic, 5, "2:a=2 3:a=3 4:a=4 5:b=5")
	get(topic, "345")
	awaitContents(ctx, t, shared, topic, 5, "4:a=4 5:b=5")

	late := "$share/late/" + topic
	_, err := ch.QueueDeclare(late, true, false, false, false, map[string]any{"x-start-offset": "first"})
	must(t, errors.Join(err, ch.Qos(1, 0, false)))
	deliveries, err := ch.Consume(late, "", false, false, false, false, nil)
	must(t, err)

	for _, want := range []string{"4", "5"} {
		d := harness.Receive(t, deliveries)
		must(t, d.Ack(false))
		if string(d.Body) != want {
			t.Errorf("the late group got %q, want %q", d.Body, want)
		}
	}

	if got := shared.Discards(t)["compacted"]; got < 4 {
		t.Errorf("discards with reason compacted = %d, want at least 4", got)
	}
}

// changelog writes numbered updates of random keys to partition 0. The value of an update
// starts with its offset.
type changelog struct {
	topic string
	rng   *rand.Rand
	last  []int64 // by key, the offset of the last update; -1 if there is none
	end   int64
}

const changelogValueBytes = 100

func newChangelog(topic string, keys int) *changelog {
	return &changelog{topic: topic, rng: rand.New(rand.NewPCG(1, 2)), last: slices.Repeat([]int64{-1}, keys)}
}

// write appends n updates and waits for them.
func (c *changelog) write(ctx context.Context, at harness.Addresses, n int) error {
	cl, err := at.OpenKafka(kgo.ProducerBatchCompression(kgo.NoCompression()), kgo.MaxBufferedRecords(50_000))
	if err != nil {
		return err
	}
	defer cl.Close()
	first := kgo.AbortingFirstErrPromise(cl)
	for range n {
		key := c.rng.IntN(len(c.last))
		data := make([]byte, 8+changelogValueBytes)
		binary.BigEndian.PutUint64(data, uint64(key))
		binary.BigEndian.PutUint64(data[8:], uint64(c.end))
		cl.Produce(ctx, &kgo.Record{Topic: c.topic, Key: data[:8], Value: data[8:]}, first.Promise())
		c.last[key] = c.end
		c.end++
	}
	return first.Err()
}

// verifier returns a function that reads the topic and checks that no key has an older value
// than it had when verifier was called. If writes have stopped, those are the last values.
// The function returns the number of records read.
func (c *changelog) verifier() func(context.Context, harness.Addresses) (int, error) {
	want, end := slices.Clone(c.last), c.end
	return func(ctx context.Context, at harness.Addresses) (records int, err error) {
		got := slices.Repeat([]int64{-1}, len(want))
		missing := func() bool {
			for key := range want {
				if got[key] < want[key] {
					err = fmt.Errorf("key %d: last value has offset %d, want %d", key, got[key], want[key])
					return true
				}
			}
			return false
		}
		// Later updates may have replaced the expected ones, so read to the current end.
		for last := end - 1; ; {
			records, err = 0, nil
			var wrong error
			if err = errors.Join(readTo(ctx, at, c.topic, last, func(r *kgo.Record) {
				records++
				if int64(binary.BigEndian.Uint64(r.Value)) != r.Offset {
					wrong = fmt.Errorf("offset %d holds the value of offset %d", r.Offset, binary.BigEndian.Uint64(r.Value))
				}
				got[binary.BigEndian.Uint64(r.Key)] = r.Offset
			}), wrong); err != nil || !missing() {
				return records, err
			}

			now, listErr := endOffset(ctx, at, c.topic)
			if listErr != nil || now-1 == last {
				return records, errors.Join(err, listErr)
			}
			last = now - 1
		}
	}
}

func endOffset(ctx context.Context, at harness.Addresses, topic string) (int64, error) {
	cl, err := at.OpenKafka()
	if err != nil {
		return 0, err
	}
	defer cl.Close()
	ends, err := kadm.NewClient(cl).ListEndOffsets(ctx, topic)
	return ends[topic][0].Offset, errors.Join(err, ends.Error())
}

// Readers get the last value of every key during compaction and after a leader is killed,
// and the replicas end up identical. Settings change through any node.
func TestCompactionInCluster(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	c := harness.StartCluster(t, harness.ClusterConfig{Nodes: 3, Guest: true})

	ctx, cancel := context.WithTimeout(t.Context(), 2*longTimeout)
	defer cancel()
	leader, err := c.Leader(longTimeout)
	must(t, err)
	follower := c.Nodes[leader.ID%3]
	cl := follower.DialKafka(t)
	topic := configuredTopic(ctx, t, kadm.NewClient(cl), "segment.ms", "1")
	resp, err := incrementalAlter(topic, "cleanup.policy", "compact",
		"max.compaction.lag.ms", "1").RequestWith(ctx, cl.SeedBrokers()[0])
	must(t, err)
	must(t, kerr.ErrorForCode(resp.Resources[0].ErrorCode))

	const keys = 2000
	log := newChangelog(topic, keys)
	compacted := func(at harness.Addresses, atMost int) {
		t.Helper()
		verify := log.verifier()
		wait.AtMost(wait.Within(t, longTimeout), "the topic is compacted", atMost, func() int {
			n, err := verify(ctx, at)
			must(t, err)
			return n
		})
	}

	must(t, log.write(ctx, leader.Addresses, 10*keys))
	compacted(follower.Addresses, 10*keys-1)
	must(t, log.write(ctx, leader.Addresses, 10*keys))
	leader.Kill() // its last checkpoint precedes the compaction, which it must repeat
	_, err = c.NextLeader(leader, longTimeout)
	must(t, err)
	compacted(follower.Addresses, keys)
	must(t, leader.Run())
	must(t, c.WaitHealthy(longTimeout))
	must(t, c.SameChecksums(longTimeout))

	for _, n := range c.Nodes {
		n.Kill()
	}
	must(t, c.RunAll(c.Nodes...))
	must(t, c.WaitHealthy(longTimeout))
	compacted(leader.Addresses, keys)
	wantConfigs(ctx, t, admin(t, follower.Addresses), topic, "map[cleanup.policy:compact max.compaction.lag.ms:1 segment.ms:1]")
	must(t, c.SameChecksums(longTimeout))
}

// BenchmarkCompaction writes ten updates per key, of random keys, to a topic with Kafka's
// default compaction settings. A reader checks the last values meanwhile, and the broker is
// killed twice. It reports the size of the partition and of the segment files relative to the
// live keys and values, and the broker's peak RSS:
//
//	go test -run '^$' -bench 'Compaction/keys=1000000$' -benchtime 1x ./integration/protocols/kafka
func BenchmarkCompaction(b *testing.B) {
	for _, keys := range []int{200_000, 1_000_000} {
		b.Run(fmt.Sprint("keys=", keys), func(b *testing.B) { benchmarkCompaction(b, keys) })
	}
}

func benchmarkCompaction(b *testing.B, keys int) {
	node, ctx := harness.Start(b), b.Context()
	_, err := kadm.NewClient(node.DialKafka(b)).CreateTopic(ctx, 1, 1,
		configMap("cleanup.policy", "compact", "segment.ms", "10000"), "changelog")
	must(b, err)
	var peak int64
	crash := func() {
		_, p, _ := node.Memory()
		peak = max(peak, p)
		node.Kill()
		node.Run()
	}

	log := newChangelog("changelog", keys)
	must(b, log.write(ctx, node.Addresses, keys))
	for round := range 3 {
		var reader sync.WaitGroup
		var readErr error
		verify := log.verifier()
		reader.Go(func() { _, readErr = verify(ctx, node.Addresses) })
		err := log.write(ctx, node.Addresses, 3*keys)
		reader.Wait()
		must(b, errors.Join(err, readErr))
		if round == 1 {
			crash()
		}
	}

	var live float64
	for _, offset := range log.last {
		if offset >= 0 {
			live += 8 + changelogValueBytes
		}
	}

	// The sizes have settled once they have not changed for longer than segment.ms.
	var partition, files int64
	changed, adm := time.Now(), kadm.NewClient(node.DialKafka(b))
	wait.Above(wait.Within(b, 10*time.Minute), "compaction finishes", 15*time.Second, func() time.Duration {
		dirs, err := adm.DescribeAllLogDirs(ctx, nil)
		must(b, err)
		var size int64
		dirs.Each(func(d kadm.DescribedLogDir) { size += d.Size() })
		if onDisk := segmentBytes(b, node.Dir); size != partition || onDisk != files {
			partition = size
			files = onDisk
			changed = time.Now()
		}
		return time.Since(changed)
	})

	crash()
	_, err = log.verifier()(ctx, node.Addresses)
	must(b, err)
	_, p, _ := node.Memory()
	b.ReportMetric(float64(partition)/live, "partition/live")
	b.ReportMetric(float64(files)/live, "files/live")
	b.ReportMetric(float64(max(peak, p))/(1<<20), "peak-RSS-MiB")
}

// segmentBytes returns the size of the segment files in a data directory.
func segmentBytes(t testing.TB, dir string) (bytes int64) {
	names, err := filepath.Glob(filepath.Join(dir, "*", "segments", "*.seg"))
	must(t, err)
	for _, name := range names {
		if info, err := os.Stat(name); err == nil { // it may have been removed meanwhile
			bytes += info.Size()
		}
	}
	return bytes
}
