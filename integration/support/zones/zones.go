// Package zones checks that a Kafka consumer with client.rack reads from the replica in its zone (KIP-392), whatever
// its client library is.
package zones

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/plain"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// The consumer reads the committed records in all Partitions of Topic from their start. It has the rack Zone, and
// logs in as harness.ClusterUser.
const (
	Topic      = "zoned"
	Partitions = 2
	Zone       = "c"
)

const (
	patience     = 3 * time.Minute
	roundRecords = 20 // for each partition
	delivered    = `trivium_messages_delivered_total{protocol="kafka"}`
)

// A Consumer starts a client. The result returns the client's output so far, which has a line
// "record PARTITION VALUE" for each record, and may have other lines.
type Consumer func(bootstrap string) (output func() string)

// StartProcess runs a client until the test ends, and returns the result for a Consumer.
func StartProcess(t *testing.T, dir string, argv []string) (output func() string) {
	// Process.Output keeps only the end.
	p := &harness.Process{
		Argv:    argv,
		WorkDir: dir,
		Logs:    filepath.Join(t.TempDir(), "output"),
		Ready: func() bool {
			return true
		},
	}
	p.KillOnCleanup(t)
	harness.Must(t, p.Start())

	return func() string {
		text, err := os.ReadFile(p.Logs)
		harness.Must(t, err)
		return string(text)
	}
}

// scenario is a cluster with one node in each of three zones. The values in each partition are 0, 1, 2 and so on.
type scenario struct {
	t             *testing.T
	cluster       *harness.Cluster
	leader, local *harness.Node // local is in Zone
	producer      *kgo.Client
	output        func() string
	written       int // to each partition
}

// Check runs a consumer through a kill of the node in its zone, a cut of that node's links and a split. It must get
// each record once and in order, and return to its zone after each. Check needs a harness.Network.
func Check(t *testing.T, start Consumer) {
	s := startScenario(t)
	s.output = start(s.leader.Kafka + "," + s.cluster.Nodes[1].Kafka)
	s.awaitLocalReads("at the start")

	s.local.Kill()
	s.round("while the node in the zone is down")
	harness.Must(t, s.local.Run())
	s.awaitLocalReads("after the restart")

	for _, peer := range s.cluster.Nodes[:2] {
		s.cluster.Net.Both(s.local.ID, peer.ID, harness.Link{Cut: true})
	}
	s.round("while the node in the zone is cut off")
	s.cluster.Net.Heal()
	s.awaitLocalReads("after the cut")

	wait.NoError(wait.Within(t, patience), "the topic is split off", func() error {
		_, err := s.leader.Isolate(Topic)
		return err
	})
	s.round("after the split")
	s.awaitLocalReads("after the split")
}

// Login is the SASL option of a franz-go client.
func Login() kgo.Opt {
	return kgo.SASL(plain.Auth{User: harness.ClusterUser, Pass: harness.ClusterPassword}.AsMechanism())
}

func startScenario(t *testing.T) *scenario {
	c := harness.StartCluster(t, harness.ClusterConfig{Nodes: 3, Network: true, DataGroups: 1, Zones: []string{"a", "b", Zone}})
	harness.Must(t, c.WaitHealthy(patience))
	s := &scenario{t: t, cluster: c, leader: c.Nodes[0], local: c.Nodes[2]}

	admin := kadm.NewClient(s.leader.DialKafka(t, Login()))
	for _, name := range []string{Topic, "stays"} {
		_, err := admin.CreateTopic(t.Context(), Partitions, 3, nil, name)
		harness.Must(t, err)
	}

	s.producer = s.leader.DialKafka(t, Login(), kgo.DefaultProduceTopic(Topic), kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.TransactionalID("zones"), kgo.TransactionTimeout(patience), kgo.RetryTimeout(patience), harness.RetryRefusedDials())
	return s
}

// transact writes one transaction, in which the values of each partition begin at first.
func (s *scenario) transact(first int, outcome kgo.TransactionEndTry) {
	s.t.Helper()
	var records []*kgo.Record
	for i := range roundRecords * Partitions {
		records = append(records, &kgo.Record{
			Partition: int32(i % Partitions),
			Value:     []byte(strconv.Itoa(first + i/Partitions)),
		})
	}

	harness.Must(s.t, s.producer.BeginTransaction())
	harness.Must(s.t, s.producer.ProduceSync(s.t.Context(), records...).FirstErr())
	harness.Must(s.t, s.producer.EndTransaction(s.t.Context(), outcome))
}

// round aborts one transaction, commits another, and waits until the consumer has its records.
func (s *scenario) round(when string) {
	s.t.Helper()
	begin := time.Now()
	s.transact(-roundRecords, kgo.TryAbort)
	s.transact(s.written, kgo.TryCommit)
	s.written += roundRecords

	wait.Equal(wait.Within(s.t, patience), "the records that the consumer has "+when, s.written*Partitions, s.received)
	if took := time.Since(begin); took > time.Second {
		s.t.Logf("a round took %v %s", took.Round(time.Millisecond), when)
	}
}

// received checks the consumer's records, and returns their number.
func (s *scenario) received() (total int) {
	var next [Partitions]int
	for line := range strings.Lines(s.output()) {
		var partition, value int
		if _, err := fmt.Sscanf(line, "record %d %d", &partition, &value); err != nil || !strings.HasSuffix(line, "\n") {
			continue
		}
		if value != next[partition] {
			s.t.Fatalf("partition %d: got the value %d, want %d", partition, value, next[partition])
		}
		next[partition]++
		total++
	}
	return total
}

// awaitLocalReads runs rounds until the node in the zone serves a whole one as a follower.
func (s *scenario) awaitLocalReads(when string) {
	s.t.Helper()
	harness.Must(s.t, s.cluster.WaitHealthy(patience))
	wait.NoError(wait.Within(s.t, patience), "a node in another zone leads", s.leader.Lead)

	begin := time.Now()
	elsewhere := func() float64 {
		return s.leader.MetricOrZero(s.t, delivered) + s.cluster.Nodes[1].MetricOrZero(s.t, delivered)
	}
	wait.For(wait.Within(s.t, patience), "the consumer reads in its zone "+when, func() bool {
		before := elsewhere()
		s.round(when)
		return elsewhere() == before && s.local.MetricOrZero(s.t, delivered) > 0
	})
	s.t.Logf("the consumer read in its zone within %v %s", time.Since(begin).Round(time.Millisecond), when)
}
