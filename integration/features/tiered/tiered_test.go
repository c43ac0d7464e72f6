package tiered

import (
	"context"
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	mqtt "github.com/eclipse/paho.mqtt.golang"
	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/harness/s3server"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/storage/objectstore"
)

func cli(at harness.Addresses, args ...string) []string {
	return append(args, "--url", "http://"+at.HTTP)
}

// TestReadersWaitOutAnOutage starts a reader of each kind while the store is down.
func TestReadersWaitOutAnOutage(t *testing.T) {
	slow.Skip(t)
	t.Parallel()

	const n = 4 * perMiB
	s3 := s3server.Start(t)
	b := harness.Start(t, evictAtOnce(s3)...)
	declareStream(t, b.Addresses, "history")
	_, ch := b.DialAMQP(t)
	harness.Declare(t, ch, "backlog", "sensor")
	harness.Declare(t, ch, "live")
	persistent := func(o *mqtt.ClientOptions) { o.SetCleanSession(false) }
	device := b.DialMQTT(t, "device", persistent)
	harness.WaitToken(t, device.Subscribe("sensor", 1, nil))
	device.Disconnect(1000)
	sensor := b.DialMQTT(t, "sensor")

	for i := range n {
		harness.WaitToken(t, sensor.Publish("sensor", 1, false, message(i)))
	}
	p := newProducer(t, b.Addresses, "history")
	p.write(t, n/2)
	middle := time.Now().Truncate(time.Second).Add(time.Second) // AMQP timestamps are seconds

	wait.Above(wait.Within(t, patience), "the next second", 100*time.Millisecond, func() time.Duration {
		return time.Since(middle)
	})

	p.write(t, n/2)
	declareStream(t, b.Addresses, "filler") // so that all the above is checkpointed
	newProducer(t, b.Addresses, "filler").write(t, n)
	awaitEvicted(t, b.Addresses, 10)

	s3.Stop()
	b.Kill()
	b.Run()
	conn, ch := b.DialAMQP(t)
	channel := func() *amqp.Channel {
		ch, err := conn.Channel()
		harness.Must(t, err)
		return ch
	}

	stream := consumeAMQP(t, channel(), "history", "first")
	byTime := consumeAMQP(t, channel(), "history", middle)
	backlog := consumeAMQP(t, channel(), "backlog", nil)
	kafka := consumeKafka(t, b.Addresses, "history")
	received := make(chan []byte, n)
	b.DialMQTT(t, "device", persistent, func(o *mqtt.ClientOptions) {
		o.SetDefaultPublishHandler(func(_ mqtt.Client, m mqtt.Message) { received <- m.Payload() })
	})

	wait.Equal(wait.Within(t, patience), "the metric of the outage", 0, func() float64 {
		return metric(t, b.Addresses, "store_up")
	})
	harness.ExpectOutput(t, 1, cli(b.Addresses, "tiered-storage", "status"), "readers of remote segments wait")

	// The same connections still serve other queues and topics, whose segments stay local.
	live := consumeAMQP(t, ch, "live", nil)
	newProducer(t, b.Addresses, "live").write(t, 2*perMiB)
	expectAMQP(t, live, 0, 2*perMiB)

	kafka.AddConsumeTopics("live")
	expectKafka(t, kafka, 0, 2*perMiB)
	kafka.PauseFetchTopics("live")
	if len(stream)+len(backlog)+len(received) > 0 {
		t.Fatal("a reader got a message whose segment is unreachable")
	}

	s3.Start()
	expectAMQP(t, stream, 0, n)
	expectAMQP(t, byTime, n/2, n)
	expectAMQP(t, backlog, 0, n)
	expectKafka(t, kafka, 0, n)

	for i := range n {
		select {
		case body := <-received:
			checkMessage(t, "MQTT", i, body)
		case <-time.After(patience):
			t.Fatalf("MQTT: timed out waiting for message %d", i)
		}
	}

	if discards := b.Discards(t); len(discards) > 0 {
		t.Errorf("discards are %v, want none", discards)
	}
	wait.Equal(wait.Within(t, patience), "the end of the outage", 1, func() float64 { return metric(t, b.Addresses, "store_up") })
}

func TestRemoteHistoryIsSearchedRewoundAndRepaired(t *testing.T) {
	slow.Skip(t)
	t.Parallel()

	const n = 6 * perMiB
	s3 := s3server.Start(t)
	b := harness.Start(t, append(evictAtOnce(s3), "--tiered-storage-delete-delay", "0s")...)
	_, ch := b.DialAMQP(t)
	harness.Declare(t, ch, "orders")
	began := time.Now().Add(-time.Hour).Truncate(time.Second)
	client := b.DialKafka(t, kgo.ProducerBatchCompression(kgo.NoCompression()), kgo.ProducerLinger(0))

	for i := range n {
		r := &kgo.Record{
			Topic:     "orders",
			Key:       fmt.Append(nil, "order-", i),
			Value:     message(i),
			Timestamp: began.Add(time.Duration(i) * time.Second),
		}
		harness.Must(t, client.ProduceSync(t.Context(), r).FirstErr())
	}

	awaitEvicted(t, b.Addresses, 4)
	restart := func() { // empties the caches
		b.Kill()
		b.Run()
	}

	restart()
	admin := kadm.NewClient(b.DialKafka(t))
	listed, err := admin.ListOffsetsAfterMilli(t.Context(), began.Add(100*time.Second).UnixMilli(), "orders")
	harness.Must(t, err)
	if got, _ := listed.Lookup("orders", 0); got.Offset != 100 || got.Err != nil {
		t.Errorf("the offset by time is %d, %v; want 100", got.Offset, got.Err)
	}
	harness.ExpectOutput(t, 0, cli(b.Addresses, "queue", "search", "orders", "order-200"), "order-200")

	restart()
	conn, ch := b.DialAMQP(t)
	expectAMQP(t, consumeAMQP(t, ch, "orders", nil), 0, n)
	harness.Must(t, conn.Close())
	harness.ExpectOutput(t, 0, cli(b.Addresses, "group", "rewind", "orders", "start"))

	key := segmentKeys(t, s3)[1]
	intact := damage(t, s3, key)
	restart()
	conn, ch = b.DialAMQP(t)
	deliveries := consumeAMQP(t, ch, "orders", nil)
	wait.Equal(wait.Within(t, patience), "the report of the damage", 1, func() float64 {
		return metric(t, b.Addresses, "damaged_objects")
	})
	harness.ExpectOutput(t, 1, cli(b.Addresses, "tiered-storage", "status", "-o", "json"), key)

	cluster, _, _ := strings.Cut(key, "/")
	harness.Must(t, objectstore.PutBytes(t.Context(), s3.Store(),
		objectstore.BackupFileKey(cluster, sha256.Sum256(intact)), intact))
	expectAMQP(t, deliveries, 0, n)

	_, err = ch.QueueDelete("orders", false, false, false)
	harness.Must(t, err)
	harness.Must(t, conn.Close())
	wait.For(wait.Within(t, patience), "the deletion of the objects", func() bool {
		return !slices.Contains(segmentKeys(t, s3), key)
	})
}

func TestKafkaSettingsAreAcceptedAndKeepSegmentsLocal(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	s3 := s3server.Start(t)
	b := harness.Start(t, evictAtOnce(s3)...)
	admin := kadm.NewClient(b.DialKafka(t))

	_, err := admin.CreateTopic(t.Context(), 1, 1, map[string]*string{
		"remote.storage.enable": new("true"),
		"local.retention.ms":    new("-1"),
	}, "events")
	harness.Must(t, err)
	newProducer(t, b.Addresses, "events").write(t, 3*perMiB)

	wait.Above(wait.Within(t, patience), "a local segment", 0, func() float64 { return metric(t, b.Addresses, "local_bytes") })
	s3.Stop()
	replayKafka(t, b.Addresses, "events", 3*perMiB)
	s3.Start()
	_, err = admin.AlterTopicConfigs(t.Context(), []kadm.AlterConfig{{Name: "local.retention.ms", Value: new("1")}}, "events")
	harness.Must(t, err)
	awaitEvicted(t, b.Addresses, 1)
}

func TestClusterKeepsHistoryAcrossKillsOfTheLeader(t *testing.T) {
	slow.Skip(t)
	t.Parallel()

	const mib = 12
	s3 := s3server.Start(t)
	c := harness.StartCluster(t, harness.ClusterConfig{Nodes: 3, Guest: true, DataGroups: 1, Args: evictAtOnce(s3)})
	harness.Must(t, c.WaitHealthy(patience))
	declareStream(t, c.Nodes[0].Addresses, "history")
	p := newProducer(t, c.Nodes[0].Addresses, "history")
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	go p.send(ctx, mib*perMiB)

	p.await(t, mib*perMiB/3) // uploads are running
	killLeader(t, c)
	p.await(t, mib*perMiB)

	for _, n := range c.Nodes {
		awaitEvicted(t, n.Addresses, mib/2)
	}
	replayKafka(t, c.Nodes[0].Addresses, "history", mib*perMiB)
	for _, n := range c.Nodes {
		replayAMQP(t, n.Addresses, "history", mib*perMiB)
	}
	harness.Must(t, c.SameChecksums(patience))
}

// killLeader kills the leader of the data group, and starts it again when another node leads.
func killLeader(t *testing.T, c *harness.Cluster) {
	t.Helper()
	leader, err := c.GroupLeader(1, patience)
	harness.Must(t, err)
	leader.Kill()
	if len(c.Nodes) > 1 {
		_, err = c.NextGroupLeader(1, leader, patience)
		harness.Must(t, err)
	}
	harness.Must(t, leader.Run())
}
