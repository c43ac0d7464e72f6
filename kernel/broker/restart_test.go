package broker_test

import (
	"bytes"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/kernel/broker/brokertest"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/node"
	"github.com/trivium-mq/trivium/kernel/node/datadir"
	"github.com/trivium-mq/trivium/kernel/protocolstate/kafka/consumergroup"
	"github.com/trivium-mq/trivium/kernel/protocolstate/mqtt/session"
	"github.com/trivium-mq/trivium/storage/vfs/vfstest"
)

// TestRestart checks that a restart keeps everything but temporary queues and sessions.
func TestRestart(t *testing.T) {
	dir := t.TempDir()
	b := brokertest.Open(t, dir)
	offset, producer := fillNode(t, b)
	brokertest.Close(t, b)
	b = brokertest.Open(t, dir)
	checkNode(t, b, offset, producer)
}

// fillNode creates one object of every kind.
func fillNode(t *testing.T, b *broker.Broker) (consumergroup.Offset, int64) {
	t.Helper()
	c := brokertest.Connect(t, b)

	brokertest.DeclareQueue(t, c, topology.QueueSpec{
		Name:      "q",
		Durable:   true,
		Type:      kernel.Quorum,
		Arguments: []kernel.Argument{{Name: "x-retention", Value: "1h"}},
	})

	brokertest.DeclareQueue(t, c, topology.QueueSpec{Name: "volatile", AutoDelete: true})
	brokertest.DeclareQueue(t, c, topology.QueueSpec{Name: "$share/audit/q", Durable: true})
	for _, x := range []kernel.Exchange{
		{Name: "x", Type: kernel.Topics, Durable: true, AutoDelete: true},
		{Name: "non-durable", Type: kernel.Direct},
	} {
		if err := c.DeclareExchange(brokertest.Soon(t), x); err != nil {
			t.Fatal(err)
		}
	}

	brokertest.Bind(t, c, "x", "q", "a.#")
	brokertest.Bind(t, c, "non-durable", "q", "k")
	if err := c.Bind(brokertest.Soon(t), kernel.Binding{
		Exchange:  "amq.direct",
		Queue:     "q",
		Key:       "k",
		Arguments: []kernel.Argument{{Name: "n", Value: int64(1)}},
	}); err != nil {
		t.Fatal(err)
	}

	p := brokertest.NewPublisher(t, c)
	p.ToExchange("x", "a.b", "1")
	p.ToExchange("amq.direct", "k", "2")
	p.ToExchange("", "waiting", "w")
	consumer, in := brokertest.Consume(t, c, "q", kernel.ConsumerOptions{}, 1)
	in.Wait(t, 1)

	// Settle does not wait for the disk, so a power loss could undo it.
	if err := consumer.Commit(brokertest.Soon(t), []kernel.Ack{{Outcome: kernel.Accept}}); err != nil {
		t.Fatal(err)
	}
	kt, err := c.CreateTopic(brokertest.Soon(t), topology.TopicSpec{Name: "log", Partitions: 2, Retention: kernel.RetainWeek})
	if err != nil {
		t.Fatal(err)
	}
	offset := consumergroup.Offset{Topic: kt.ID, Partition: 1, Offset: 42, LeaderEpoch: 3, Metadata: "m"}
	if err := c.CommitOffsets(brokertest.EpochOf(t, c), "readers", []consumergroup.Offset{offset}); err != nil {
		t.Fatal(err)
	}
	producer, err := c.NewProducerID(brokertest.Soon(t))
	if err != nil {
		t.Fatal(err)
	}
	s, _ := brokertest.AttachSession(t, c, "client", true, time.Hour)
	brokertest.Subscribe(t, s, "s/+", 1)
	brokertest.Subscribe(t, s, "live", 0)
	brokertest.Subscribe(t, s, "$share/g/s/#", 1)
	tmp, _ := brokertest.AttachSession(t, brokertest.Connect(t, b), "temporary", true, 0)
	brokertest.Subscribe(t, tmp, "$share/tmp/s/#", 1)
	s.Detach(session.Ending{Expiry: time.Hour})
	p.ToTopic("s/1", "kept")
	return offset, producer
}

// checkNode checks the state from fillNode after a restart.
func checkNode(t *testing.T, b *broker.Broker, offset consumergroup.Offset, producer int64) {
	t.Helper()
	c := brokertest.Connect(t, b)

	info := brokertest.DeclareQueue(t, c, topology.QueueSpec{
		Name:      "q",
		Durable:   true,
		Type:      kernel.Quorum,
		Arguments: []kernel.Argument{{Name: "x-retention", Value: "1h"}},
	})

	if info.Ready != 1 {
		t.Errorf("%+v", info)
	}
	if info, err := c.Queue("$share/audit/q"); err != nil || info.Ready != 2 {
		t.Errorf("%+v, %v", info, err)
	}

	_, err := c.Queue("volatile")
	brokertest.WantCode(t, err, kernel.CodeNotFound)
	wait.Equal(t, "the group of the session without expiry is deleted", kernel.CodeNotFound, func() kernel.Code {
		_, err := c.Queue("$share/tmp/s/#")
		return kernel.CodeOf(err)
	})
	if kt, ok := c.Topic("waiting"); !ok || kt.ExpiresAt.IsZero() {
		t.Errorf("%+v, %v", kt, ok)
	}

	p := brokertest.NewPublisher(t, c)
	if n := p.ToExchange("x", "a.c", "3"); n != 1 {
		t.Errorf("matched %d", n)
	}
	if n := p.ToExchange("amq.direct", "k", "4"); n != 1 {
		t.Errorf("matched %d", n)
	}

	if n := p.ToExchange("non-durable", "k", "5"); n != 1 {
		t.Errorf("queues bound to the non-durable exchange: got %d, want 1", n)
	}
	if got, err := c.Offsets(brokertest.Soon(t), "readers"); err != nil || !slices.Equal(got, []consumergroup.Offset{offset}) {
		t.Errorf("%+v, %v", got, err)
	}
	if next, err := c.NewProducerID(brokertest.Soon(t)); err != nil || next <= producer {
		t.Errorf("producer id %d after %d, %v", next, producer, err)
	}

	s, present := brokertest.AttachSession(t, c, "client", false, time.Hour)
	if subs := s.Resume().Subscriptions; !present || len(subs) != 3 {
		t.Fatalf("present %v, %+v", present, subs)
	}

	box := brokertest.Subscribe(t, s, "s/+", 1)
	if got := box.Wait(t, 1); got[0] != "kept" {
		t.Errorf("got %q", got)
	}
	if info, err := c.Queue("$share/g/s/#"); err != nil || info.Ready != 1 {
		t.Errorf("%+v, %v", info, err)
	}

	_, present = brokertest.AttachSession(t, brokertest.Connect(t, b), "temporary", false, 0)
	if present {
		t.Error("a session without expiry outlived the process")
	}
}

// TestPowerLoss drops unsynced writes and the KV index, which the log must restore.
func TestPowerLoss(t *testing.T) {
	fs := vfstest.NewMem()
	b := brokertest.Open(t, "/node", func(c *broker.Config) { c.FS = fs })
	offset, producer := fillNode(t, b)
	after := fs.CrashClone(nil)
	brokertest.Close(t, b)
	checkNode(t, brokertest.Open(t, "/node", func(c *broker.Config) { c.FS = after }), offset, producer)
}

func TestClusterListener(t *testing.T) {
	if _, err := broker.Open(brokertest.Soon(t), broker.Config{
		DataDir: t.TempDir(),
		Cluster: node.Cluster{Listen: "0.0.0.0:0"},
	}); err == nil {
		t.Error("an open cluster listener is not protected by anything")
	}
	b := brokertest.Open(t, t.TempDir(), func(c *broker.Config) { c.Cluster.Listen = "127.0.0.1:0" })
	brokertest.DeclareQueue(t, brokertest.Connect(t, b), topology.QueueSpec{Name: "q", Durable: true})
}

// TestTornTailIsLogged checks that truncating a torn log tail produces one log line.
func TestTornTailIsLogged(t *testing.T) {
	dir := t.TempDir()
	brokertest.Close(t, brokertest.Open(t, dir))
	files, err := filepath.Glob(filepath.Join(dir, datadir.WALDir, "*.wal"))
	if err != nil || len(files) != 1 {
		t.Fatal(files, err)
	}

	data, err := os.ReadFile(files[0])
	if err != nil {
		t.Fatal(err)
	}
	end := len(bytes.TrimRight(data, "\x00")) + 64
	copy(data[end:], "torn")
	if err := os.WriteFile(files[0], data, 0o600); err != nil {
		t.Fatal(err)
	}
	var out bytes.Buffer
	brokertest.Close(t, brokertest.Open(t, dir, func(c *broker.Config) { c.Logger = zerolog.New(zerolog.SyncWriter(&out)) }))

	if got := strings.Count(out.String(), "truncated the write-ahead log"); got != 1 {
		t.Errorf("%d lines: %s", got, &out)
	}
}
