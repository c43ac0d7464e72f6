package kafka

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	saslplain "github.com/twmb/franz-go/pkg/sasl/plain"

	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/kernel/broker"
)

// These tests run franz-go against the handlers on an in-memory kernel.
// integration/protocols/kafka has similar tests against the real binary.

func kgoClient(t *testing.T, addr string, opts ...kgo.Opt) *kgo.Client {
	t.Helper()
	cl, err := kgo.NewClient(append([]kgo.Opt{
		kgo.SeedBrokers(addr), kgo.FetchMaxWait(time.Second),
		kgo.MetadataMinAge(10 * time.Millisecond), kgo.AllowAutoTopicCreation(),
	}, opts...)...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(cl.Close)
	return cl
}

func testContext(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	t.Cleanup(cancel)
	return ctx
}

func TestClientCodecs(t *testing.T) {
	addr, _ := start(t, newFake(), nil)
	ctx := testContext(t)
	for name, codec := range map[string]kgo.CompressionCodec{
		"none":   kgo.NoCompression(),
		"gzip":   kgo.GzipCompression(),
		"snappy": kgo.SnappyCompression(),
		"lz4":    kgo.Lz4Compression(),
		"zstd":   kgo.ZstdCompression(),
	} {
		t.Run(name, func(t *testing.T) {
			cl := kgoClient(t, addr, kgo.ProducerBatchCompression(codec), kgo.ConsumeTopics(name))
			for i := range 10 {
				r := &kgo.Record{Topic: name, Value: []byte(strings.Repeat(fmt.Sprint(i), 100))}
				if err := cl.ProduceSync(ctx, r).FirstErr(); err != nil {
					t.Fatal(err)
				}
				if r.Offset != int64(i) {
					t.Errorf("offset %d, want %d", r.Offset, i)
				}
			}
			for got := 0; got < 10; {
				fetches := cl.PollFetches(ctx)
				if err := fetches.Err(); err != nil {
					t.Fatal(err)
				}
				fetches.EachRecord(func(r *kgo.Record) {
					if r.Offset != int64(got) || string(r.Value) != strings.Repeat(fmt.Sprint(got), 100) {
						t.Errorf("record %d: offset %d, %q", got, r.Offset, r.Value)
					}
					got++
				})
			}
		})
	}
}

func TestClientGroup(t *testing.T) {
	n := newFake()
	addr, _ := start(t, n, nil)

	ctx := testContext(t)
	admin := kadm.NewClient(kgoClient(t, addr))
	if _, err := admin.CreateTopics(ctx, 6, 1, nil, "t"); err != nil {
		t.Fatal(err)
	}
	member := func(opts ...kgo.Opt) *kgo.Client {
		return kgoClient(t, addr, append(opts, kgo.ConsumerGroup("g"), kgo.ConsumeTopics("t"), kgo.DisableAutoCommit(),
			kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()),
			kgo.HeartbeatInterval(50*time.Millisecond), kgo.SessionTimeout(6*time.Second))...)
	}

	var seen atomic.Int64
	consume := func(ctx context.Context, cl *kgo.Client) {
		for ctx.Err() == nil {
			fetches := cl.PollFetches(ctx)
			seen.Add(int64(fetches.NumRecords()))
		}
	}

	running, stop := context.WithCancel(ctx)
	defer stop()
	a := member()
	go consume(running, a)
	b := member()
	go consume(running, b)

	wait.For(t, "two members share six partitions", func() bool {
		gs, err := admin.DescribeGroups(ctx, "g")
		if err != nil {
			return false
		}
		g := gs["g"]
		return g.State == "Stable" && len(g.Members) == 2 && len(g.AssignedPartitions()["t"]) == 6
	})

	producer := kgoClient(t, addr, kgo.RecordPartitioner(kgo.RoundRobinPartitioner()))
	for i := range 60 {
		if err := producer.ProduceSync(ctx, &kgo.Record{Topic: "t", Value: []byte(fmt.Sprint(i))}).FirstErr(); err != nil {
			t.Fatal(err)
		}
	}

	wait.For(t, "all records are seen", func() bool { return seen.Load() >= 60 })
	for _, cl := range []*kgo.Client{a, b} {
		if err := cl.CommitUncommittedOffsets(ctx); err != nil {
			t.Errorf("commit: %v", err)
		}
	}

	lag, err := admin.Lag(ctx, "g")
	if err != nil || lag["g"].Lag.Total() != 0 {
		t.Errorf("lag %d, error %v", lag["g"].Lag.Total(), err)
	}
	if _, err := admin.DeleteGroup(ctx, "g"); !errors.Is(err, kerr.NonEmptyGroup) {
		t.Errorf("delete a group with members: %v", err)
	}

	b.Close()
	wait.For(t, "the other takes over", func() bool {
		gs, _ := admin.DescribeGroups(ctx, "g")
		g := gs["g"]
		return g.State == "Stable" && len(g.Members) == 1 && len(g.AssignedPartitions()["t"]) == 6
	})

	stop()
	a.Close()
	wait.For(t, "the group is empty", func() bool {
		gs, _ := admin.ListGroups(ctx)
		return gs["g"].State == "Empty"
	})

	if _, err := admin.DeleteGroup(ctx, "g"); err != nil {
		t.Errorf("delete: %v", err)
	}
	if gs, _ := admin.ListGroups(ctx); len(gs) != 0 {
		t.Errorf("groups left: %v", gs)
	}
}

func TestClientAdmin(t *testing.T) {
	// Disable auto-creation, or the client's metadata requests would recreate the
	// topic.
	addr, _ := start(t, newFake(), func(cfg *Config) { cfg.Settings = &broker.Settings{AutoCreatePartitions: 1} })

	ctx := testContext(t)
	cl := kgoClient(t, addr)
	admin := kadm.NewClient(cl)
	day := "86400000"
	created, err := admin.CreateTopic(ctx, 2, -1, map[string]*string{"retention.ms": &day}, "a_b")
	if err != nil || created.ID == (kadm.TopicID{}) {
		t.Fatalf("create: %+v, %v", created, err)
	}

	configs, err := admin.DescribeTopicConfigs(ctx, "a_b")
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range configs[0].Configs {
		if c.Key == "retention.ms" && (*c.Value != day || c.Source != kmsg.ConfigSourceDynamicTopicConfig) {
			t.Errorf("retention.ms = %s from %v", *c.Value, c.Source)
		}
	}

	if _, err := admin.ValidateCreateTopics(ctx, 1, 1, nil, "validated"); err != nil {
		t.Errorf("validate: %v", err)
	}
	topics, err := admin.ListTopics(ctx)
	if err != nil || len(topics) != 1 || len(topics["a_b"].Partitions) != 2 {
		t.Errorf("topics %v, error %v", topics, err)
	}

	meta, err := admin.BrokerMetadata(ctx)
	if err != nil || meta.Cluster != "test-cluster" || meta.Controller != 3 {
		t.Errorf("cluster %+v, error %v", meta, err)
	}

	if _, err := admin.DeleteTopic(ctx, "a_b"); err != nil {
		t.Errorf("delete: %v", err)
	}
	if _, err := admin.DeleteTopic(ctx, "a_b"); !errors.Is(err, kerr.UnknownTopicOrPartition) {
		t.Errorf("delete twice: %v", err)
	}

	// A commit by name would reach the server only while the client's metadata cache has the topic.
	commit := kadm.OffsetsByID{created.ID: {0: {At: 5, LeaderEpoch: -1}}}
	rs, err := admin.CommitOffsetsByID(ctx, "reader", commit)
	if got := rs[created.ID][0].Err; err != nil || !errors.Is(got, kerr.UnknownTopicID) {
		t.Errorf("commit for a missing topic: got %v, %v; want UNKNOWN_TOPIC_ID", got, err)
	}
}

func TestClientSASL(t *testing.T) {
	n := newFake()
	n.closed = true
	addr, _ := start(t, n, nil)
	ctx := testContext(t)
	good := kgoClient(t, addr, kgo.SASL(saslplain.Auth{User: "guest", Pass: "guest"}.AsMechanism()))
	if err := good.Ping(ctx); err != nil {
		t.Errorf("with a password: %v", err)
	}
	bad := kgoClient(t, addr, kgo.SASL(saslplain.Auth{User: "guest", Pass: "wrong"}.AsMechanism()),
		kgo.RetryTimeout(time.Millisecond))

	if err := bad.Ping(ctx); err == nil {
		t.Error("a wrong password was accepted")
	}
}

func TestUnsupportedCoordinatorTypes(t *testing.T) {
	addr, _ := start(t, newFake(), nil)
	for kind, want := range map[int8]struct {
		code *kerr.Error
		text string
	}{
		2: {kerr.InvalidRequest, "there is no share coordinator"},
		9: {kerr.InvalidRequest, "unknown type"},
	} {
		for v := int16(1); v <= 6; v++ {
			p := dial(t, addr)
			req := kmsg.NewFindCoordinatorRequest()

			req.Version = v
			req.CoordinatorType = kind
			req.CoordinatorKey = "k"
			req.CoordinatorKeys = []string{"k"}
			resp := ask[*kmsg.FindCoordinatorResponse](p, &req)
			code := resp.ErrorCode
			text := resp.ErrorMessage
			node := resp.NodeID
			if v >= 4 {
				one := resp.Coordinators[0]
				code = one.ErrorCode
				text = one.ErrorMessage
				node = one.NodeID
			}

			if code != want.code.Code || text == nil || !strings.Contains(*text, want.text) || node != -1 {
				t.Errorf("type %d, version %d: code %d, text %v, node %d", kind, v, code, text, node)
			}
			_ = p.nc.Close()
		}
	}
}
