package java

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/ports"
)

// cluster is three nodes of which one leads all partitions, groups and transactions.
type cluster struct {
	*harness.Cluster
	brokers []string
}

func startCluster(t *testing.T, partitions int32, topics ...string) cluster {
	c := cluster{Cluster: harness.StartCluster(t, harness.ClusterConfig{Nodes: 3, Guest: true, DataGroups: 1})}
	harness.Must(t, c.WaitHealthy(patience))
	for _, n := range c.Nodes {
		c.brokers = append(c.brokers, n.Kafka)
	}
	created, err := kadm.NewClient(c.dial(t)).CreateTopics(t.Context(), partitions, 3, nil, topics...)
	harness.Must(t, err)
	harness.Must(t, created.Error())
	return c
}

func (c cluster) dial(t *testing.T, opts ...kgo.Opt) *kgo.Client {
	return c.Nodes[0].DialKafka(t, append(opts, kgo.SeedBrokers(c.brokers...), harness.RetryRefusedDials())...)
}

func (c cluster) killLeader(t *testing.T) *harness.Node {
	leader, err := c.Leader(patience)
	harness.Must(t, err)
	leader.Kill()
	return leader
}

// counters reads the committed records of a topic, in which the values of each key must be 1, 2, 3 and so on.
type counters struct {
	client *kgo.Client
	last   map[string]int
	total  int
}

func (c cluster) readCounters(t *testing.T, topic string) *counters {
	return &counters{
		client: c.dial(t, kgo.ConsumeTopics(topic), kgo.FetchIsolationLevel(kgo.ReadCommitted())),
		last:   map[string]int{},
	}
}

// await reads until there are total records, which the process writes.
func (c *counters) await(t *testing.T, p *harness.Process, total int) {
	t.Helper()
	waitWhileRunning(t, p, fmt.Sprintf("%d records are committed", total), func() bool {
		ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
		defer cancel()
		for _, r := range c.client.PollFetches(ctx).Records() {
			key := string(r.Key)
			c.last[key]++
			c.total++
			if string(r.Value) != strconv.Itoa(c.last[key]) {
				t.Fatalf("key %q at offset %d of partition %d has the value %s, want %d",
					key, r.Offset, r.Partition, r.Value, c.last[key])
			}
		}
		return c.total >= total
	})
}

// A Streams application counts each record once, through a kill of the leader, and through its own
// kill, after which it restores its state from the changelog topic.
func TestStreamsCountsExactlyOnce(t *testing.T) {
	needJava(t)
	const words, records = 10, 200 // per round
	c := startCluster(t, 3, "words", "counts")
	counts := c.readCounters(t, "counts")
	app := start(t, "kafka", "WordCount", strings.Join(c.brokers, ","), t.TempDir())

	// Writing continues during the kills, so that they interrupt transactions.
	producer := c.dial(t, kgo.DefaultProduceTopic("words"))
	stop, written := make(chan struct{}), make(chan int, 1)
	go func() {
		rounds := 0
		defer func() { written <- rounds * records }()
		for tick := time.Tick(100 * time.Millisecond); ; rounds++ {
			select {
			case <-stop:
				return
			case <-t.Context().Done():
				return
			case <-tick:
			}

			var round []*kgo.Record
			for i := range records {
				round = append(round, kgo.KeyStringRecord(strconv.Itoa(i), fmt.Sprint("word-", i%words)))
			}
			if err := producer.ProduceSync(t.Context(), round...).FirstErr(); err != nil && t.Context().Err() == nil {
				t.Errorf("produce: %v", err)
			}
		}
	}()

	counts.await(t, app, 10*records)
	killed := c.killLeader(t)
	_, err := c.NextLeader(killed, patience)
	harness.Must(t, err)
	harness.Must(t, killed.Run())
	counts.await(t, app, counts.total+100*records)

	app.Kill()
	app = start(t, "kafka", "WordCount", strings.Join(c.brokers, ","), t.TempDir())
	close(stop)
	total := <-written
	counts.await(t, app, total)

	// A record that was counted twice would come before these.
	for i := range records {
		producer.Produce(t.Context(), kgo.KeyStringRecord(strconv.Itoa(i), fmt.Sprint("word-", i%words)), nil)
	}
	total += records
	counts.await(t, app, total)

	for word, count := range counts.last {
		if count != total/words {
			t.Errorf("count of %s = %d, want %d", word, count, total/words)
		}
	}
}

const workerConfig = `bootstrap.servers=%s
listeners=http://%s
group.id=connect
config.storage.topic=connect-configs
offset.storage.topic=connect-offsets
status.storage.topic=connect-status
key.converter=org.apache.kafka.connect.storage.StringConverter
value.converter=org.apache.kafka.connect.storage.StringConverter
exactly.once.source.support=enabled
consumer.isolation.level=read_committed
plugin.discovery=service_load
`

// A distributed worker's source writes each number once, and its sink gets all, through a kill of
// the leader and a restart of the source from its stored offset.
func TestConnectContinuesAfterLeaderKill(t *testing.T) {
	needJava(t)
	c := startCluster(t, 1, "numbers")

	numbers := c.readCounters(t, "numbers")
	address, err := ports.Reserve()
	harness.Must(t, err)
	config, lines := filepath.Join(t.TempDir(), "worker.properties"), filepath.Join(t.TempDir(), "lines")
	harness.Must(t, os.WriteFile(config, fmt.Appendf(nil, workerConfig, strings.Join(c.brokers, ","), address), 0o600))
	harness.Must(t, os.WriteFile(lines, nil, 0o600))
	worker := start(t, "kafka", "org.apache.kafka.connect.cli.ConnectDistributed", config)
	waitWhileRunning(t, worker, "the worker is healthy", harness.Healthy(address, "/health"))
	api := harness.API{URL: "http://" + address, Timeout: patience}.With("Content-Type", "application/json")
	api.Must(t, http.MethodPut, "/connectors/source/config", map[string]string{
		"connector.class":      "NumberSource",
		"exactly.once.support": "required",
	})

	api.Must(t, http.MethodPut, "/connectors/sink/config", map[string]string{
		"connector.class": "LineSink",
		"topics":          "numbers",
		"file":            lines,
	})

	numbers.await(t, worker, 500)
	c.killLeader(t)
	numbers.await(t, worker, numbers.total+1000)
	waitWhileRunning(t, worker, "the source restarts", func() bool {
		_, err := api.Try(http.MethodPost, "/connectors/source/tasks/0/restart", nil) // refused during a rebalance
		return err == nil
	})
	numbers.await(t, worker, numbers.total+2000)

	waitWhileRunning(t, worker, "the sink has all numbers", func() bool {
		return strings.Contains(read(t, lines), fmt.Sprintf("\n%d\n", numbers.total))
	})
	next := 1 // a sink may repeat records, but not skip any
	for _, line := range strings.Fields(read(t, lines)) {
		if line == strconv.Itoa(next) {
			next++
		}
	}

	if next <= numbers.total {
		t.Errorf("the sink skipped %d of the numbers up to %d", next, numbers.total)
	}
}
