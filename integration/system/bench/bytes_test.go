package bench

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/plain"

	"github.com/trivium-mq/trivium/cmd/trivium/bench"
	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/integration/system/bench/results"
)

// limitedLink is a link on which a node sends 200 Mbit/s to all others together.
var limitedLink = harness.Link{Rate: 200e6 / 8, Shared: true}

// bytesRow is a row of BenchmarkBytes with AMQP clients. Each row sets the links that it needs.
type bytesRow struct {
	title   string
	link    harness.Link
	measure func(*testing.B, *distantCluster) results.Figures
}

var bytesRows = []bytesRow{
	{"JSON, 200 B", harness.Link{}, passThroughFollowers(bench.PayloadJSON, 200)},
	{"JSON, 2 KiB", harness.Link{}, passThroughFollowers(bench.PayloadJSON, 2<<10)},
	{"JSON, 16 KiB", harness.Link{}, passThroughFollowers(bench.PayloadJSON, 16<<10)},
	{"JSON, 256 KiB", harness.Link{}, passThroughFollowers(bench.PayloadJSON, 256<<10)},
	{"Random, 64 KiB", harness.Link{}, passThroughFollowers(bench.PayloadRandom, 64<<10)},
	{"JSON, 16 KiB, at 200 Mbit/s", limitedLink, passThroughFollowers(bench.PayloadJSON, 16<<10)},
	{"Take 1,000 random messages of 10 KiB, 2 ms", harness.Link{Delay: time.Millisecond}, takeBacklog},
	{"Take 1,000 random messages of 10 KiB, 20 ms", harness.Link{Delay: 10 * time.Millisecond}, takeBacklog},
}

// BenchmarkBytes counts what three nodes send each other and write for each byte of payload, and measures their rate on
// limited and on distant links. The clients use two different followers, which costs the most. It needs root.
func BenchmarkBytes(b *testing.B) {
	rows := slices.DeleteFunc(slices.Clone(bytesRows), func(row bytesRow) bool { return !selected(b, row.title) })
	if len(rows) == 0 {
		return
	}

	names := []string{results.Trivium, results.RabbitMQ}
	clusters := []*distantCluster{distantTrivium(b, "")}
	if *baseline != "" {
		names[1] = results.Baseline
		clusters = append(clusters, distantTrivium(b, *baseline))
	} else {
		clusters = append(clusters, distantRabbitMQ(b, harness.RabbitMQConfig{}))
	}

	for _, row := range rows {
		for _, c := range clusters {
			setLinks(c.network, row.link)
		}
		alternate(len(clusters), func(i int) { record(b, row.title, names[i], row.measure(b, clusters[i])) })
	}
}

func setLinks(network *harness.Network, link harness.Link) {
	for host := 1; host <= 3; host++ {
		network.Both(host, host%3+1, link)
	}
}

// countBytes calls load, which returns the number of its messages and their rate, and adds the bytes for each byte of
// their payload.
func countBytes(network *harness.Network, nodes []*harness.Process, size int, load func() (messages, rate float64)) results.Figures {
	written := func() (bytes int64) {
		for _, p := range nodes {
			bytes += p.WrittenBytes()
		}
		return bytes / int64(len(nodes))
	}

	sentBefore, writtenBefore := network.BetweenNodes(), written()
	messages, rate := load()
	awaitIdleDisk(target{Process: nodes[0]})

	payload := messages * float64(size)
	return results.Figures{
		results.Rate:      rate,
		results.LinkBytes: float64(network.BetweenNodes()-sentBefore) / payload,
		results.DiskBytes: float64(written()-writtenBefore) / payload,
	}
}

// passThroughFollowers returns a row that publishes through one follower, and consumes through the other.
func passThroughFollowers(payload string, size int) func(*testing.B, *distantCluster) results.Figures {
	window := strconv.Itoa(min(max((4<<20)/size, 16), 1000))
	return func(b *testing.B, c *distantCluster) results.Figures {
		args := strings.Fields(fmt.Sprintf(
			"--payload %s --size %d --outstanding %s --prefetch %[3]s --publish-server %s --consume-server %s --user %s --password %s",
			payload, size, window, c.followers[0].AMQP, c.followers[1].AMQP, harness.ClusterUser, harness.ClusterPassword))

		return countBytes(c.network, c.processes, size, func() (messages, rate float64) {
			r := c.leader.run(b, "amqp-live", append(args, duration(5))...)
			if r.Lost > 0 {
				b.Fatalf("%s: got %d lost messages, want none", c.leader.name, r.Lost)
			}
			return float64(r.Confirmed), r.Rate
		})
	}
}

// takeBacklog times a new connection to a follower that takes a backlog with a prefetch of 250.
func takeBacklog(b *testing.B, c *distantCluster) results.Figures {
	const messages, size, prefetch = 1000, 10 << 10, 250

	queue := harness.Name("backlog")
	ch := confirmingChannel(b, c.leader.Addresses)
	_, err := ch.QueueDeclare(queue, true, false, false, false, amqp.Table{"x-queue-type": "quorum"})
	harness.Must(b, err)

	random := rand.NewChaCha8([32]byte{})
	var confirm *amqp.DeferredConfirmation
	for range messages {
		body := make([]byte, size)
		_, _ = random.Read(body) // never fails
		confirm, err = ch.PublishWithDeferredConfirm("", queue, false, false, amqp.Publishing{Body: body, DeliveryMode: amqp.Persistent})
		harness.Must(b, err)
	}
	if !confirm.Wait() {
		b.Fatal("the last message was not confirmed")
	}
	awaitIdleDisk(c.leader)

	began := time.Now()
	consumer := confirmingChannel(b, c.followers[0])
	harness.Must(b, consumer.Qos(prefetch, 0, false))
	deliveries, err := consumer.Consume(queue, "", false, false, false, false, nil)
	harness.Must(b, err)
	for i := 1; i <= messages; i++ {
		d := harness.Receive(b, deliveries)
		if i%(prefetch/10) == 0 {
			harness.Must(b, d.Ack(true))
		}
	}
	rate := messages / time.Since(began).Seconds()

	_, err = ch.QueueDelete(queue, false, false, false)
	harness.Must(b, err)
	return results.Figures{results.Rate: rate}
}

// kafkaNodes is three nodes of either broker, for Kafka's clients.
type kafkaNodes struct {
	name      string
	network   *harness.Network
	processes []*harness.Process
	client    *kgo.Client
}

// BenchmarkBytesOfKafka is BenchmarkBytes for a Kafka producer that does not compress, beside Apache Kafka. Kafka's clients
// talk to the leader of their partition.
func BenchmarkBytesOfKafka(b *testing.B) {
	var clusters []*kafkaNodes
	for _, row := range []struct {
		title, codec string
		link         harness.Link
	}{
		{"Kafka, JSON, 16 KiB", "producer", harness.Link{}},
		{"Kafka, JSON, 16 KiB, topic with zstd", "zstd", harness.Link{}},
		{"Kafka, JSON, 16 KiB, topic with zstd, at 200 Mbit/s", "zstd", limitedLink},
	} {
		if !selected(b, row.title) {
			continue
		}
		if clusters == nil {
			clusters = []*kafkaNodes{triviumForKafka(b, results.Trivium, ""), peerForKafka(b)}
		}

		for _, c := range clusters {
			setLinks(c.network, row.link)
		}
		alternate(len(clusters), func(i int) { record(b, row.title, clusters[i].name, clusters[i].produce(b, row.codec)) })
	}
}

func triviumForKafka(b *testing.B, name, binary string) *kafkaNodes {
	c := distantTrivium(b, binary)
	login := plain.Auth{User: harness.ClusterUser, Pass: harness.ClusterPassword}.AsMechanism()
	return &kafkaNodes{name, c.network, c.processes, dialUncompressed(b, c.leader.Addresses, kgo.SASL(login))}
}

func peerForKafka(b *testing.B) *kafkaNodes {
	if *baseline != "" {
		return triviumForKafka(b, results.Baseline, *baseline)
	}

	c := harness.StartKafkaCluster(b, harness.KafkaConfig{Prefix: *kafkaPrefix, Nodes: 3, Network: true, Properties: kafkaProperties})
	nodes := &kafkaNodes{name: results.Kafka, network: c.Net, client: dialUncompressed(b, c.Nodes[0].Addresses)}
	for _, n := range c.Nodes {
		nodes.processes = append(nodes.processes, &n.Process)
	}
	return nodes
}

func dialUncompressed(b *testing.B, at harness.Addresses, opts ...kgo.Opt) *kgo.Client {
	return at.DialKafka(b, append(opts, kgo.ProducerBatchCompression(kgo.NoCompression()), kgo.MaxBufferedRecords(256),
		kgo.MetadataMinAge(50*time.Millisecond), kgo.UnknownTopicRetries(-1))...)
}

// produce sends JSON to a new topic with a compression.type.
func (c *kafkaNodes) produce(b *testing.B, codec string) results.Figures {
	const size = 16 << 10
	topic, admin := harness.Name("bytes"), kadm.NewClient(c.client)
	wait.NoError(wait.Within(b, recoveryLimit), c.name+" creates a topic", func() error {
		_, err := admin.CreateTopic(b.Context(), 1, 3, map[string]*string{"compression.type": &codec}, topic)
		return err
	})
	harness.Must(b, c.client.ProduceSync(b.Context(), &kgo.Record{Topic: topic}).FirstErr())

	values := slices.Collect(slices.Chunk(bench.Orders(8<<20), size))
	length := time.Duration(cmp.Or(*runSeconds, 5) * float64(time.Second))
	figures := countBytes(c.network, c.processes, size, func() (messages, rate float64) {
		failure := kgo.AbortingFirstErrPromise(c.client)
		sent, began := 0, time.Now()
		for ; time.Since(began) < length; sent++ {
			c.client.Produce(b.Context(), &kgo.Record{Topic: topic, Value: values[sent%len(values)]}, failure.Promise())
		}
		harness.Must(b, failure.Err())
		return float64(sent), float64(sent) / time.Since(began).Seconds()
	})

	_, err := admin.DeleteTopic(b.Context(), topic)
	harness.Must(b, err)
	return figures
}
