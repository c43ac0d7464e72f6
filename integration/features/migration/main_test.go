// Package migration tests `trivium migrate kafka` against the real binary. The source is Apache Kafka with
// -kafka, which `make test-migration` passes, and otherwise a second node.
package migration

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/ports"
	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/protocols/admin/api"
)

var kafkaPrefix = flag.String("kafka", "", "directory with the jars of Apache Kafka; see `make test-migration`")

// patience bounds a wait that includes the start of a JVM or a failover.
const patience = 3 * time.Minute

// kafkaConfig returns the configuration of Apache Kafka with further lines of server.properties, or skips the test.
func kafkaConfig(t *testing.T, nodes int, properties ...string) harness.KafkaConfig {
	if *kafkaPrefix == "" {
		t.Skip("needs Apache Kafka; make test-migration runs it")
	}
	properties = append(properties, "offsets.topic.num.partitions=2",
		"transaction.state.log.num.partitions=2", "share.coordinator.state.topic.num.partitions=2",
		"group.initial.rebalance.delay.ms=0", "log.cleaner.backoff.ms=200",
		"log.cleaner.dedupe.buffer.size=8000000", "broker.session.timeout.ms=60000")

	// A killed broker can register again only when its old session has expired.
	properties = append(properties, "initial.broker.registration.timeout.ms=180000")
	return harness.KafkaConfig{Prefix: *kafkaPrefix, Nodes: nodes, JVM: harness.SmallJVM, Properties: properties}
}

// startKafka starts two brokers of Apache Kafka. The migration reaches them with SCRAM as the user migrator,
// and each has a certificate for only its own address. The test's clients use another listener.
func startKafka(t *testing.T, properties ...string) *side {
	config, authority := kafkaConfig(t, 2, properties...), harness.NewAuthority(t)
	var addresses []string
	config.Listener = func(id int) (string, []string) {
		host := fmt.Sprint("127.0.0.", id+1)
		addresses = append(addresses, reserveOn(t, host))

		certFile, keyFile := authority.Node(fmt.Sprint(id), host)
		cert, certErr := os.ReadFile(certFile)
		key, keyErr := os.ReadFile(keyFile)
		store := filepath.Join(t.TempDir(), "keystore.pem")
		harness.Must(t, errors.Join(certErr, keyErr, os.WriteFile(store, append(key, cert...), 0o600)))
		return "SASL_SSL://" + addresses[id-1], []string{
			"ssl.keystore.type=PEM", "ssl.keystore.location=" + store, "sasl.enabled.mechanisms=SCRAM-SHA-512",
			"listener.name.sasl_ssl.scram-sha-512.sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required;",
		}
	}

	s := connect(t, harness.StartKafkaCluster(t, config).Nodes[0].Addresses)
	s.secureURI = "kafkas://migrator:secret@" + strings.Join(addresses, ",") +
		"?mechanism=scram-sha-512&cacertfile=" + authority.CA
	wait.NoError(wait.Within(t, patience), "the credentials of the migration", func() error {
		altered, err := s.admin.AlterUserSCRAMs(t.Context(), nil,
			[]kadm.UpsertSCRAM{{User: "migrator", Mechanism: kadm.ScramSha512, Iterations: 4096, Password: "secret"}})
		return errors.Join(err, altered.Error())
	})

	for _, address := range addresses {
		trust := authority.Trust()
		trust.ServerName = ""
		c, err := kgo.NewClient(kgo.SeedBrokers(address), kgo.DialTLSConfig(trust),
			kgo.SASL(scram.Auth{User: "migrator", Pass: "secret"}.AsSha512Mechanism()))
		harness.Must(t, err)
		wait.NoError(wait.Within(t, patience), "a login at "+address, func() error { return c.Ping(t.Context()) })
		c.Close()
	}
	return s
}

// reserveOn returns an address with a free port on a loopback host.
func reserveOn(t *testing.T, host string) string {
	address, err := ports.Reserve()
	harness.Must(t, err)
	return host + address[strings.LastIndexByte(address, ':'):]
}

// side is a Kafka client of the source or the target.
type side struct {
	t       *testing.T
	at      harness.Addresses
	brokers []string
	admin   *kadm.Client

	secureURI string // for the migration; empty means the listener of the clients
}

func connect(t *testing.T, at harness.Addresses, others ...string) *side {
	s := &side{t: t, at: at, brokers: append(others, at.Kafka)}
	s.admin = kadm.NewClient(s.dial())
	return s
}

// startSides starts a source and a single node.
func startSides(t *testing.T) (source, target *side) {
	target = connect(t, harness.Start(t).Addresses)
	if *kafkaPrefix != "" {
		return startKafka(t), target
	}
	t.Parallel()
	return connect(t, harness.Start(t).Addresses), target
}

func (s *side) dial(opts ...kgo.Opt) *kgo.Client {
	base := []kgo.Opt{
		kgo.SeedBrokers(s.brokers...),
		harness.RetryRefusedDials(),
		kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.MetadataMinAge(50 * time.Millisecond),
	}
	return s.at.DialKafka(s.t, append(base, opts...)...)
}

func (s *side) uri() string { return cmp.Or(s.secureURI, "kafka://"+s.at.Kafka) }

// create creates a topic with settings of the form NAME=VALUE.
func (s *side) create(topic string, partitions int32, settings ...string) {
	s.t.Helper()
	config := map[string]*string{}
	for _, setting := range settings {
		name, value, _ := strings.Cut(setting, "=")
		config[name] = &value
	}

	wait.NoError(s.t, "create "+topic, func() error {
		_, err := s.admin.CreateTopic(s.t.Context(), partitions, 1, config, topic)
		return err
	})
	s.awaitPartitions(topic, int(partitions))
}

// awaitPartitions waits until every broker knows n partitions of a topic, and their leaders answer.
func (s *side) awaitPartitions(topic string, n int) {
	s.t.Helper()
	c := s.dial()
	defer c.Close()

	wait.NoError(s.t, "the partitions of "+topic, func() error {
		req := kmsg.NewPtrMetadataRequest()
		req.Topics = []kmsg.MetadataRequestTopic{{Topic: &topic}}
		cluster, err := req.RequestWith(s.t.Context(), c)
		if err != nil {
			return err
		}

		for _, broker := range cluster.Brokers {
			resp, err := req.RequestWith(s.t.Context(), c.Broker(int(broker.NodeID)))
			if err != nil {
				return err
			}
			if got := len(resp.Topics[0].Partitions); got != n {
				return fmt.Errorf("broker %d: got %d partitions, want %d", broker.NodeID, got, n)
			}
		}
		return nil
	})
	wait.Equal(s.t, "the partitions with offsets", n, func() int { return len(s.bounds(topic)) })
}

// records returns n records for the first partitions of a topic. Their timestamps are an hour old.
func records(topic string, partitions, n int) (list []*kgo.Record) {
	for i := range n {
		list = append(list, &kgo.Record{
			Topic:     topic,
			Partition: int32(i % partitions),
			Key: fmt.Appendf(nil, "key-%d",
				i%50),
			Value: fmt.Appendf(nil, "value of record %d", i),
			Headers: []kgo.RecordHeader{
				{Key: "n", Value: fmt.Append(nil, i)},
				{Key: "null"},
			},
			Timestamp: time.Now().Add(-time.Hour),
		})
	}
	return list
}

func (s *side) produce(list []*kgo.Record, opts ...kgo.Opt) {
	s.t.Helper()
	c := s.dial(opts...)
	defer c.Close()
	harness.Must(s.t, c.ProduceSync(s.t.Context(), list...).FirstErr())
}

// begin writes records in a transaction, and returns the function that ends it.
func (s *side) begin(list []*kgo.Record) (end func(kgo.TransactionEndTry)) {
	s.t.Helper()
	c := s.dial(kgo.TransactionalID(harness.Name("writer")), kgo.TransactionTimeout(5*time.Minute))
	harness.Must(s.t, c.BeginTransaction())
	harness.Must(s.t, c.ProduceSync(s.t.Context(), list...).FirstErr())
	return func(outcome kgo.TransactionEndTry) {
		harness.Must(s.t, c.EndTransaction(s.t.Context(), outcome))
		c.Close()
	}
}

func (s *side) deleteBelow(topic string, offset int64) {
	s.t.Helper()
	var offsets kadm.Offsets
	offsets.AddOffset(topic, 0, offset, -1)
	deleted, err := s.admin.DeleteRecords(s.t.Context(), offsets)
	harness.Must(s.t, err)
	harness.Must(s.t, deleted.Error())
}

func (s *side) commit(group, topic string, offset int64) {
	s.t.Helper()
	var offsets kadm.Offsets
	offsets.Add(kadm.Offset{Topic: topic, At: offset, LeaderEpoch: -1, Metadata: fmt.Sprint("at ", offset)})
	wait.NoError(s.t, "commit", func() error { return s.admin.CommitAllOffsets(s.t.Context(), group, offsets) })
}

// committed returns the metadata and the offset of a group in partition 0.
func (s *side) committed(group, topic string) string {
	offsets, err := s.admin.FetchOffsets(s.t.Context(), group)
	if o, ok := offsets.Lookup(topic, 0); ok {
		return fmt.Sprintf("%d (%s)", o.At, o.Metadata)
	}
	return fmt.Sprint("none: ", err)
}

// bounds returns the start and the end of each partition of a topic.
func (s *side) bounds(topic string) (list [][2]int64) {
	s.t.Helper()
	wait.NoError(s.t, "the offsets of "+topic, func() error {
		starts, startErr := s.admin.ListStartOffsets(s.t.Context(), topic)
		ends, endErr := s.admin.ListEndOffsets(s.t.Context(), topic)
		list = nil
		for index := range int32(len(ends[topic])) {
			list = append(list, [2]int64{starts[topic][index].Offset, ends[topic][index].Offset})
		}
		return errors.Join(startErr, endErr, starts.Error(), ends.Error())
	})
	return list
}

// dump describes the bounds and the committed records of a topic.
func (s *side) dump(topic string) (lines []string) {
	s.t.Helper()
	bounds := s.bounds(topic)
	for index, b := range bounds {
		lines = append(lines, fmt.Sprintf("%d: from %d to %d", index, b[0], b[1]))
	}
	for _, r := range s.read(topic, bounds) {
		lines = append(lines, fmt.Sprintf("%d/%09d: %q=%q (null: %t) %v at %d, type %d",
			r.Partition, r.Offset, r.Key, r.Value, r.Value == nil, r.Headers, r.Timestamp.UnixMilli(), r.Attrs.TimestampType()))
	}

	slices.Sort(lines)
	return lines
}

// state returns the latest value of each key of a topic that is not deleted.
func (s *side) state(topic string) map[string]string {
	s.t.Helper()
	values := map[string]string{}
	for _, r := range s.read(topic, s.bounds(topic)) {
		values[string(r.Key)] = fmt.Sprintf("%s at %d", r.Value, r.Offset)
		if r.Value == nil {
			delete(values, string(r.Key))
		}
	}
	return values
}

// read returns the committed records of a topic within bounds.
func (s *side) read(topic string, bounds [][2]int64) (list []*kgo.Record) {
	s.t.Helper()
	ends, offsets := map[int32]int64{}, map[int32]kgo.Offset{}
	for index, b := range bounds {
		if b[0] < b[1] {
			ends[int32(index)], offsets[int32(index)] = b[1], kgo.NewOffset().At(b[0])
		}
	}

	if len(ends) == 0 {
		return nil
	}

	c := s.dial(kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{topic: offsets}),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()), kgo.KeepControlRecords())
	defer c.Close()
	ctx, cancel := context.WithTimeout(s.t.Context(), harness.Timeout)
	defer cancel()

	for len(ends) > 0 {
		fetches := c.PollFetches(ctx)
		harness.Must(s.t, fetches.Err())
		for r := range fetches.RecordsAll() {
			if !r.Attrs.IsControl() {
				list = append(list, r)
			}
			if r.Offset+1 >= ends[r.Partition] {
				delete(ends, r.Partition)
			}
		}
	}
	return list
}

// expectSame checks that topics have the same bounds and committed records on both sides.
func expectSame(source, target *side, topics ...string) {
	t := source.t
	t.Helper()
	for _, topic := range topics {
		wait.Equal(t, "the bounds of "+topic, fmt.Sprint(source.bounds(topic)), func() string {
			return fmt.Sprint(target.bounds(topic))
		})

		got, want := target.dump(topic), source.dump(topic)
		for i := range min(len(got), len(want)) {
			if got[i] != want[i] {
				t.Fatalf("topic %s: got %s, want %s", topic, got[i], want[i])
			}
		}

		if len(got) != len(want) {
			t.Fatalf("topic %s: got %d lines, want %d", topic, len(got), len(want))
		}
	}
}

func (s *side) setting(topic, name string) string {
	s.t.Helper()
	described, err := s.admin.DescribeTopicConfigs(s.t.Context(), topic)
	harness.Must(s.t, err)
	i := slices.IndexFunc(described[0].Configs, func(c kadm.Config) bool { return c.Key == name })
	if i < 0 {
		return fmt.Sprint("missing: ", described[0].Err)
	}
	return described[0].Configs[i].MaybeValue()
}

// migrate runs the command against a target, and checks its exit code and parts of its output.
func (s *side) migrate(code int, args string, want ...string) string {
	s.t.Helper()
	return harness.ExpectOutput(s.t, code,
		slices.Concat([]string{"migrate", "kafka", "--url", "http://" + s.at.HTTP}, strings.Fields(args)), want...)
}

const apiPath = "kafka-migration/%2F"

// finish finishes topics through the API, without a quiet time, and returns the obstacles.
func (s *side) finish(topics ...string) string {
	s.t.Helper()
	return s.finishWith(finishRequest{Topics: topics, Reading: s.reading(topics...)})
}

// finishRequest is the body of a request to finish.
type finishRequest struct {
	Topics  []string              `json:"topics"`
	Reading *api.MigrationReading `json:"reading"`
	Keep    []string              `json:"keep_offsets"`
	Take    []string              `json:"take_offsets"`
}

func (s *side) compare(req finishRequest) (report api.MigrationReport) {
	s.t.Helper()
	harness.Must(s.t, json.Unmarshal([]byte(s.at.API().Must(s.t, http.MethodPost, apiPath+"/finish", req)), &report))
	return report
}

// reading returns the first of the two readings of a finish.
func (s *side) reading(topics ...string) *api.MigrationReading {
	s.t.Helper()
	return s.compare(finishRequest{Topics: topics}).Reading
}

// finishWith sends a request to finish, and returns the obstacles.
func (s *side) finishWith(req finishRequest) string {
	s.t.Helper()
	report := s.compare(req)
	for _, topic := range report.Topics {
		report.Obstacles = append(report.Obstacles, topic.Obstacles...)
	}
	return strings.Join(report.Obstacles, "; ")
}

// expectParts checks that a text has each of the parts.
func expectParts(t *testing.T, what, got string, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if !strings.Contains(got, part) {
			t.Errorf("%s: got %q, want %q in it", what, got, part)
		}
	}
}

func (s *side) status() string { return s.at.API().Must(s.t, http.MethodGet, apiPath, nil) }

// depth returns the number of ready messages in a queue.
func (s *side) depth(ch *amqp.Channel, queue string) int {
	s.t.Helper()
	q, err := ch.QueueDeclarePassive(queue, true, false, false, false, nil)
	harness.Must(s.t, err)
	return q.Messages
}

// drain takes n messages from a new queue on a topic, and checks that it is empty then.
func (s *side) drain(topic string, n int) {
	s.t.Helper()
	_, ch := s.at.DialAMQP(s.t)
	_, err := ch.QueueDeclare(topic, true, false, false, false, nil)
	harness.Must(s.t, err)

	deliveries, err := ch.Consume(topic, "", true, false, false, false, nil)
	harness.Must(s.t, err)
	for range n {
		harness.Receive(s.t, deliveries)
	}
	wait.Equal(s.t, "the depth of "+topic, 0, func() int { return s.depth(ch, topic) })

	select {
	case d := <-deliveries:
		s.t.Fatalf("queue %s: got %q, want only %d messages", topic, d.Body, n)
	default:
	}
}
