package migration

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// startWordCount runs the Streams application of integration/peers/java with an empty state directory.
func startWordCount(s *side) *harness.Process {
	t := s.t
	p := &harness.Process{
		Argv:  harness.Java(t, "kafka", harness.SmallJVM, "WordCount", strings.Join(s.brokers, ","), t.TempDir()),
		Ready: func() bool { return true },
	}

	p.Env = append(os.Environ(), "ROCKSDB_SHAREDLIB_DIR="+t.TempDir()) // a killed JVM leaves the unpacked library behind
	p.KillOnCleanup(t)
	harness.Must(t, p.Start())
	return p
}

// words returns n records for the application.
func words(n int) (list []*kgo.Record) {
	for i := range n {
		list = append(list, &kgo.Record{Topic: "words", Partition: int32(i % 2), Value: fmt.Appendf(nil, "word-%d", i%7)})
	}
	return list
}

// expectCounts reads n results of the application, in which the values of each key must be 1, 2, 3 and so on.
func expectCounts(s *side, n int) {
	t := s.t
	t.Helper()
	c := s.dial(kgo.ConsumeTopics("counts"), kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	defer c.Close()
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()

	results, err := harness.Records(ctx, c, n)
	harness.Must(t, err)
	last := map[string]int{}
	for _, r := range results {
		last[string(r.Key)]++
		if want := strconv.Itoa(last[string(r.Key)]); string(r.Value) != want {
			t.Fatalf("the count of %s at offset %d: got %s, want %s", r.Key, r.Offset, r.Value, want)
		}
	}
}

// consume reads n records as a member of a group, adds them to seen, and commits.
func consume(s *side, topic string, n int, seen map[string]bool) {
	t := s.t
	t.Helper()
	c := s.dial(kgo.ConsumerGroup("readers"), kgo.ConsumeTopics(topic),
		kgo.DisableAutoCommit(), kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	defer c.Close()
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()

	for n > 0 {
		fetches := c.PollRecords(ctx, n)
		harness.Must(t, fetches.Err())
		for r := range fetches.RecordsAll() {
			id := fmt.Sprint(r.Partition, "/", r.Offset)
			if seen[id] {
				t.Fatalf("the group got record %s again", id)
			}
			seen[id] = true
			n--
		}
	}
	harness.Must(t, c.CommitUncommittedOffsets(ctx))
}

// compact creates a topic that Kafka has compacted.
func compact(s *side, topic string) {
	s.create(topic, 1, "cleanup.policy=compact", "segment.ms=100", "min.cleanable.dirty.ratio=0.01")
	for n := 200; n > 0; n -= 45 {
		s.produce(records(topic, 1, n))
	}
	s.begin(records(topic, 1, 5))(kgo.TryAbort)

	wait.For(s.t, "compaction", func() bool {
		s.produce([]*kgo.Record{{Topic: topic, Key: []byte("last"), Value: []byte("rolls the segment")}})
		return len(s.dump(topic)) < 100
	})

	// Neither side may remove more.
	_, err := s.admin.AlterTopicConfigs(s.t.Context(),
		[]kadm.AlterConfig{{Name: "min.compaction.lag.ms", Value: new("86400000")}}, topic)
	harness.Must(s.t, err)
}

func TestRunningKafkaMovesToThreeNodesAcrossALeaderKill(t *testing.T) {
	source := startKafka(t)
	topics := append(fill(source), "compacted", "live", "words", "counts")
	compact(source, "compacted")
	source.create("live", 4)
	source.create("words", 2)
	source.create("counts", 2)

	app := startWordCount(source)
	source.produce(words(700))
	expectCounts(source, 700)

	cluster := harness.StartCluster(t, harness.ClusterConfig{
		Nodes:      3,
		Guest:      true,
		DataGroups: 2,
		Args:       []string{"--topics-placement", "spread"},
	})

	harness.Must(t, cluster.WaitHealthy(patience))
	target := connect(t, cluster.Nodes[0].Addresses, cluster.Nodes[1].Kafka, cluster.Nodes[2].Kafka)
	target.migrate(0, source.uri(), "word-count-KSTREAM-AGGREGATE-STATE-STORE")

	// Each data group loses its leader while transactions are being copied.
	const rounds, perRound = 20, 400
	seen := map[string]bool{}
	for round := range rounds {
		source.begin(records("live", 4, 50))(kgo.TryAbort)
		source.begin(records("live", 4, perRound))(kgo.TryCommit)
		source.produce(words(70))
		if round%10 != 5 {
			continue
		}

		group := uint32(1 + round/10)
		leader, err := cluster.GroupLeader(group, patience)
		harness.Must(t, err)
		leader.Kill()
		consume(source, "live", 1111, seen)
		_, err = cluster.NextGroupLeader(group, leader, patience)
		harness.Must(t, err)
		harness.Must(t, leader.Run())
		harness.Must(t, cluster.WaitHealthy(patience))
	}

	total := 700 + rounds*70
	expectCounts(source, total)

	app.Kill()
	source.produce(words(140)) // the application must find these here
	wait.For(wait.Within(t, patience), "the end of the application's session and transaction", func() bool {
		_, code := harness.Command(t, patience, "migrate", "kafka", "--finish", "--dry-run", "--url", "http://"+target.at.HTTP)
		return code == 0
	})

	listed, err := source.admin.ListTopics(t.Context())
	harness.Must(t, err)
	if len(listed) != len(topics)+2 {
		t.Fatalf("the topics of Kafka: got %v, want %v and two of the application", listed.Names(), topics)
	}
	expectSame(source, target, listed.Names()...) // before the copies may be compacted further than their sources
	target.migrate(0, "--finish", "open for writers")

	consume(target, "live", rounds*perRound-len(seen), seen)
	startWordCount(target)
	expectCounts(target, total+140)
	target.produce(words(70)) // a record that was counted twice would come before these
	expectCounts(target, total+210)
	if got := len(target.dump("counts")) - 2; got != total+210 {
		t.Errorf("the results of the application: got %d, want %d", got, total+210)
	}

	target.drain("transactional", committedInTransactions)
	target.drain("compacted", len(source.dump("compacted"))-1)
	target.drain("live", rounds*perRound)
	harness.Must(t, cluster.SameChecksums(patience))
}

// A broker without replicas that crashes may lose the end of a log, and then assigns its offsets again.
func TestTruncatedSourceStopsItsCopy(t *testing.T) {
	data := t.TempDir()
	kafka := harness.StartKafkaCluster(t, kafkaConfig(t, 1, "log.dirs="+data)).Nodes[0]
	source, node := connect(t, kafka.Addresses), harness.Start(t)
	target := connect(t, node.Addresses)
	for _, topic := range []string{"shorter", "rewritten"} {
		source.create(topic, 1)
		source.produce(records(topic, 1, 10))
		source.produce(records(topic, 1, 10))
	}
	target.migrate(0, source.uri())

	node.Kill()
	kafka.Kill()
	for _, topic := range []string{"shorter", "rewritten"} {
		segment := filepath.Join(data, topic+"-0", "00000000000000000000.log")
		info, err := os.Stat(segment)
		harness.Must(t, err)
		harness.Must(t, os.Truncate(segment, info.Size()-1))
	}

	harness.Must(t, kafka.Start())
	source.produce(records("rewritten", 1, 30))
	node.Run()

	wait.Equal(t, "the truncated topics", 2, func() int {
		return strings.Count(target.status(), `"state":"failed","reason":"partition 0 was truncated`)
	})
	if got := target.bounds("rewritten")[0]; got != [2]int64{0, 20} {
		t.Errorf("the bounds of the stopped copy: got %v, want [0 20]", got)
	}
}

func TestACLsAreImportedUnlessADenialIsLost(t *testing.T) {
	source := startKafka(t, "offsets.retention.minutes=43200",
		"authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
		"super.users=User:ANONYMOUS;User:migrator")
	target := connect(t, harness.Start(t).Addresses)

	source.create("orders", 1)
	for _, acls := range []*kadm.ACLBuilder{
		kadm.NewACLs().Allow("User:alice").Topics("orders").Groups("billing").
			ResourcePatternType(kadm.ACLPatternLiteral).Operations(kadm.OpRead),
		kadm.NewACLs().Allow("User:bob").Topics("ord").
			ResourcePatternType(kadm.ACLPatternPrefixed).Operations(kadm.OpRead, kadm.OpWrite),
		kadm.NewACLs().Deny("User:bob").DenyHosts("10.0.0.1").Topics("orders").
			ResourcePatternType(kadm.ACLPatternLiteral).Operations(kadm.OpWrite),
	} {
		_, err := source.admin.CreateACLs(t.Context(), acls)
		harness.Must(t, err)
	}

	list := func(s *side) (lines []string) {
		all := kadm.NewACLs().AnyResource().ResourcePatternType(kadm.ACLPatternAny).
			Allow().AllowHosts().Deny().DenyHosts().Operations(kadm.OpAny)
		results, err := s.admin.DescribeACLs(t.Context(), all)
		harness.Must(t, err)
		for _, result := range results {
			for _, acl := range result.Described {
				lines = append(lines, fmt.Sprint(acl.Principal, " ", acl.Operation, " ", acl.Name))
			}
		}

		slices.Sort(lines)
		return lines
	}
	wait.Equal(t, "the ACLs in Kafka", 5, func() int { return len(list(source)) })

	target.migrate(0, source.uri(), "imported 3 ACLs", "it has a host", "'allow write topic-prefix ord' of User:bob: it overlaps",
		"trivium user create alice", "trivium user create bob",
		"trivium rule deny bob write topic orders", "trivium serve --kafka-offsets-retention=43200m")
	if got, want := strings.Join(list(target),
		", "), "User:alice READ billing, User:alice READ orders, User:bob READ ord"; got != want {
		t.Errorf("the imported ACLs: got %s, want %s", got, want)
	}
}
