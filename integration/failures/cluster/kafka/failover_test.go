package kafka

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trivium-mq/trivium/integration/failures/cluster/clustertest"
	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

// kafkaConn is a connection of a Kafka client to one node that is never opened again.
type kafkaConn struct {
	t    *testing.T
	node *harness.Node
	conn net.Conn
	last int32 // number of the latest request
}

// dialKafkaConn connects and logs in.
func dialKafkaConn(t *testing.T, n *harness.Node) *kafkaConn {
	t.Helper()
	w := &kafkaConn{t: t, node: n, conn: clustertest.DialRaw(t, n.Kafka, "")}
	handshake := kmsg.NewPtrSASLHandshakeRequest()
	handshake.Mechanism = "PLAIN"
	if code := exchange[*kmsg.SASLHandshakeResponse](w, handshake, 1).ErrorCode; code != 0 {
		t.Fatal(kerr.ErrorForCode(code))
	}

	login := kmsg.NewPtrSASLAuthenticateRequest()
	login.SASLAuthBytes = []byte("\x00" + harness.ClusterUser + "\x00" + harness.ClusterPassword)
	if code := exchange[*kmsg.SASLAuthenticateResponse](w, login, 2).ErrorCode; code != 0 {
		t.Fatal(kerr.ErrorForCode(code))
	}
	return w
}

// exchange sends a request and waits for its answer.
func exchange[R kmsg.Response](w *kafkaConn, q kmsg.Request, version int16) R {
	w.t.Helper()
	q.SetVersion(version)
	w.last++
	harness.Must(w.t, w.conn.SetDeadline(time.Now().Add(majorityWait+harness.Timeout)))
	_, err := w.conn.Write(kmsg.NewRequestFormatter().AppendRequest(nil, q, w.last))
	harness.Must(w.t, err)
	head := make([]byte, 8)
	if _, err := io.ReadFull(w.conn, head); err != nil {
		w.t.Fatalf("node %d: the connection has ended: %v", w.node.ID, err)
	}
	body := make([]byte, binary.BigEndian.Uint32(head)-4)
	_, err = io.ReadFull(w.conn, body)
	harness.Must(w.t, err)

	if got := int32(binary.BigEndian.Uint32(head[4:])); got != w.last {
		w.t.Fatalf("node %d: answer %d to request %d", w.node.ID, got, w.last)
	}

	if q.IsFlexible() && q.Key() != int16(kmsg.ApiVersions) {
		body = body[1:] // no tags
	}
	answer := q.ResponseKind()
	answer.SetVersion(version)
	harness.Must(w.t, answer.ReadFrom(body))
	return answer.(R)
}

// checkMetadata checks the ApiVersions and Metadata responses.
func (w *kafkaConn) checkMetadata(topic string, partitions int) {
	w.t.Helper()
	versions := kmsg.NewPtrApiVersionsRequest()

	versions.ClientSoftwareName, versions.ClientSoftwareVersion = "wire", "1"
	if answer := exchange[*kmsg.ApiVersionsResponse](w, versions, 3); answer.ErrorCode != 0 || len(answer.ApiKeys) == 0 {
		w.t.Errorf("node %d: versions: %v", w.node.ID, kerr.ErrorForCode(answer.ErrorCode))
	}

	metadata := kmsg.NewPtrMetadataRequest()
	metadata.Topics = []kmsg.MetadataRequestTopic{{Topic: &topic}}
	answer := exchange[*kmsg.MetadataResponse](w, metadata, 12)
	if len(answer.Brokers) != 3 || len(answer.Topics) != 1 ||
		answer.Topics[0].ErrorCode != 0 || len(answer.Topics[0].Partitions) != partitions {
		w.t.Errorf("node %d: unexpected metadata %+v", w.node.ID, answer)
	}
}

// failOnDisconnect fails the test if a node closes a connection. kgo itself may close
// one to cancel a fetch.
func failOnDisconnect(t *testing.T, name string) kgo.Opt {
	return kgo.Dialer(func(ctx context.Context, network, addr string) (net.Conn, error) {
		c, err := new(net.Dialer).DialContext(ctx, network, addr)
		if err != nil {
			if ctx.Err() == nil {
				t.Errorf("%s cannot connect: %v", name, err)
			}
			return nil, err
		}
		return &monitoredConn{Conn: c, t: t, name: name}, nil
	})
}

// monitoredConn is a connection that is not to be ended by the other side.
type monitoredConn struct {
	net.Conn
	t      *testing.T
	name   string
	closed atomic.Bool
}

func (c *monitoredConn) Close() error {
	c.closed.Store(true)
	return c.Conn.Close()
}

func (c *monitoredConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if err != nil && !errors.Is(err, os.ErrDeadlineExceeded) && !c.closed.Load() {
		c.t.Errorf("%s has lost a connection to %v: %v", c.name, c.RemoteAddr(), err)
	}
	return n, err
}

// Leader transfers cause no disconnect, rebalance, loss, duplication or reordering for
// Kafka clients.
func TestKafkaDuringLeaderTransfers(t *testing.T) {
	k := clustertest.StartKafkaNodes(t, harness.ClusterConfig{Nodes: 3})
	s := newStream(k, "stream", 6)

	s.once = true
	const group = "readers"
	rounds := 3
	if os.Getenv("TEST_NEMESES") != "" {
		rounds = 6
	}
	patient := []kgo.Opt{kgo.RequestTimeoutOverhead(clustertest.RecoveryTimeout), kgo.ConnIdleTimeout(10 * time.Minute)}
	var wires []*kafkaConn
	for _, n := range k.Cluster.Nodes {
		wires = append(wires, dialKafkaConn(t, n))
		wires[len(wires)-1].checkMetadata(s.topic, 6)
	}

	ctx, stop := context.WithCancel(k.Context)
	defer stop()
	reading, end := context.WithCancel(k.Context)
	defer end()
	var writing, reads sync.WaitGroup
	var members []*kgo.Client
	for i := range 3 {
		m := s.member(group, append(patient, failOnDisconnect(t, fmt.Sprint("reader ", i)))...)
		members = append(members, m)
		reads.Go(func() { s.read(reading, m) })
	}

	s.shared(group, 3)
	producer := k.Client(k.Cluster.Nodes,
		append(patient, failOnDisconnect(t, "the producer"),
			kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ProducerLinger(time.Millisecond))...)
	writing.Go(func() { s.write(ctx, producer) })
	s.waitProgress()
	begun := generations(members)
	for round := range rounds {
		move(k, round)
		s.waitProgress()
		for _, w := range wires {
			w.checkMetadata(s.topic, 6)
		}
	}

	stop()
	writing.Wait()
	s.complete()
	if now := generations(members); now != begun {
		t.Errorf("the group is at %s, was at %s", now, begun)
	}

	end()
	reads.Wait()
}

// Leader transfers do not disturb librdkafka clients.
func TestLibrdkafkaDuringLeaderTransfers(t *testing.T) {
	clustertest.RequireNemeses(t)
	harness.NeedPython(t, "confluent_kafka")
	k := clustertest.StartKafkaNodes(t, harness.ClusterConfig{Nodes: 3})

	const topic, partitions, seconds = "foreign", 6, 10
	k.Topic(k.Cluster.Nodes[0], topic, partitions)
	moving, over := context.WithCancel(k.Context)
	var moves sync.WaitGroup
	moves.Go(func() {
		for round := 0; moving.Err() == nil; round++ {
			move(k, round)
			wakeup.Sleep(moving, 500*time.Millisecond)
		}
	})

	out := harness.Client(t, clustertest.RecoveryTimeout, harness.Python, "confluent_transfers.py",
		k.Cluster.Nodes[0].Kafka, harness.ClusterUser, harness.ClusterPassword, topic,
		strconv.Itoa(partitions), strconv.Itoa(seconds))
	over()
	moves.Wait()
	if !strings.HasPrefix(out, "ok ") {
		t.Errorf("confluent-kafka says %q", out)
	}
	t.Log(out)
}

// Repeated leader crashes cause no loss, duplication or reordering for an idempotent
// producer.
func TestKafkaOverKills(t *testing.T) {
	clustertest.RequireNemeses(t)
	k := clustertest.StartKafkaNodes(t, harness.ClusterConfig{Nodes: 3})
	runWithFault(k, func(s *stream) {
		leader, err := k.Cluster.Leader(clustertest.RecoveryTimeout)
		harness.Must(t, err)
		begin := time.Now()
		leader.Kill()
		s.waitProgress()
		t.Logf("traffic resumed %v after node %d was killed", time.Since(begin).Round(time.Millisecond), leader.ID)
		harness.Must(t, leader.Run())
	})
}

// Idempotent librdkafka producers get no fatal sequence error when the leader crashes or
// hangs with batches in flight.
func TestLibrdkafkaDuringFailover(t *testing.T) {
	clustertest.RequireNemeses(t)
	harness.NeedPython(t, "confluent_kafka")
	c := harness.StartCluster(t, harness.ClusterConfig{Nodes: 3})

	harness.Must(t, c.WaitHealthy(clustertest.RecoveryTimeout))
	var seeds []string
	for _, n := range c.Nodes {
		seeds = append(seeds, n.Kafka)
	}
	k := &clustertest.KafkaNodes{T: t, Cluster: c, Context: t.Context()}
	k.Kafka = k.Client(c.Nodes)
	topics := []string{"a", "b", "c", "d"}
	for _, topic := range topics {
		k.Topic(c.Nodes[0], topic, 9)
	}
	producing, over := context.WithCancel(k.Context)
	var faults sync.WaitGroup
	faults.Go(func() {
		for round := 0; ; round++ {
			wakeup.Sleep(producing, 3*time.Second)
			if producing.Err() != nil {
				return
			}
			leader, err := c.Leader(clustertest.RecoveryTimeout)
			if err != nil {
				continue // it changes
			}
			if round%3 == 2 {
				harness.Must(t, leader.Pause())
				wakeup.Sleep(producing, 4*time.Second)
				harness.Must(t, leader.Continue())
				continue
			}

			leader.Kill()
			wakeup.Sleep(producing, 2*time.Second)
			harness.Must(t, leader.Run())
		}
	})

	out := harness.Client(t, 2*clustertest.RecoveryTimeout,
		slices.Concat([]string{harness.Python, "confluent_kills.py", strings.Join(seeds, ","),
			harness.ClusterUser, harness.ClusterPassword}, topics, []string{"9", "25"})...)
	over()
	faults.Wait()
	if !strings.HasPrefix(out, "ok ") {
		t.Errorf("confluent-kafka says %q", out)
	}
	t.Log(out)
}

// Kafka clients recover when a leader or follower is partitioned from its peers.
func TestKafkaOverCuts(t *testing.T) {
	clustertest.RequireNemeses(t)
	k := clustertest.StartKafkaNodes(t, harness.ClusterConfig{Nodes: 3, Network: true})

	leads := false
	runWithFault(k, func(*stream) {
		leader, err := k.Cluster.Leader(clustertest.RecoveryTimeout)
		harness.Must(t, err)
		lonely := leader
		leads = !leads
		if !leads {
			lonely = others(k, leader)[0]
		}
		for _, n := range others(k, lonely) {
			k.Cluster.Net.Both(lonely.ID, n.ID, harness.Link{Cut: true})
		}
		begin := time.Now()
		for _, n := range others(k, lonely) {
			for topic, id := range k.Probes {
				wait.For(wait.Within(t, clustertest.RecoveryTimeout), "the others write to "+topic, func() bool {
					return accepts(k, n, topic, id)
				})
			}
		}

		t.Logf("the others write %v after node %d, coordinating: %v, was cut off",
			time.Since(begin).Round(time.Millisecond), lonely.ID, leads)
		wakeup.Sleep(k.Context, 5*time.Second)
		k.Cluster.Net.Heal()
	})
}

// runWithFault injects a fault three times while a producer and a consumer group run.
func runWithFault(k *clustertest.KafkaNodes, happens func(*stream)) {
	k.T.Helper()
	k.Probes = map[string][16]byte{}
	for _, n := range k.Cluster.Nodes {
		topic := fmt.Sprint("probe-", n.ID)
		k.Probes[topic] = k.Topic(n, topic, 1)
	}

	s := newStream(k, "stream", 6) // in the home group, which has the lowest ID
	ctx, stop := context.WithCancel(k.Context)
	defer stop()
	reading, end := context.WithCancel(k.Context)
	defer end()
	var writing, reads sync.WaitGroup
	for range 3 {
		m := s.member("readers")
		reads.Go(func() { s.read(reading, m) })
	}

	s.shared("readers", 3)
	producer := k.Client(k.Cluster.Nodes, kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ProducerLinger(time.Millisecond))
	writing.Go(func() { s.write(ctx, producer) })
	s.waitProgress()
	for range 3 {
		s.waitCommitted("readers")
		happens(s)
		begin := time.Now()
		harness.Must(k.T, k.Cluster.WaitHealthy(clustertest.RecoveryTimeout))
		s.waitProgress()
		k.T.Logf("all is well %v later", time.Since(begin).Round(time.Millisecond))
	}

	stop()
	writing.Wait()
	s.complete()
	end()
	reads.Wait()
}

// move changes the leader. Odd rounds drain it.
func move(k *clustertest.KafkaNodes, round int) {
	k.T.Helper()
	last, err := k.Cluster.Leader(clustertest.RecoveryTimeout)
	harness.Must(k.T, err)
	begin, drained := time.Now(), round%2 == 1
	if drained {
		harness.Must(k.T, last.Drain())
	} else {
		harness.Must(k.T, k.Cluster.Nodes[last.ID%len(k.Cluster.Nodes)].Lead())
	}

	next, err := k.Cluster.NextLeader(last, clustertest.RecoveryTimeout)
	harness.Must(k.T, err)
	k.T.Logf("from node %d to %d after %v, drained: %v", last.ID, next.ID, time.Since(begin).Round(time.Millisecond), drained)
	if drained {
		harness.Must(k.T, last.Undrain())
	}
	harness.Must(k.T, k.Cluster.WaitHealthy(clustertest.RecoveryTimeout))
}

// generations formats the members' IDs and generations.
func generations(members []*kgo.Client) (out string) {
	for _, m := range members {
		id, generation := m.GroupMetadata()
		out += fmt.Sprintf("%s: %d ", id, generation)
	}
	return out
}
