package operations

import (
	"context"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trivium-mq/trivium/integration/failures/cluster/clustertest"
	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

// splitTestTime bounds the Kafka requests of a test with many splits.
const splitTestTime = 10 * time.Minute

// startSplitClients starts a cluster with one data group.
func startSplitClients(t *testing.T, nodes int) *splitClients {
	k := clustertest.StartKafkaNodes(t, harness.ClusterConfig{Nodes: nodes, DataGroups: 1, Growing: true})
	ctx, cancel := context.WithTimeout(t.Context(), splitTestTime)
	t.Cleanup(cancel)
	k.Context = ctx
	return &splitClients{KafkaNodes: k, near: k.Cluster.Nodes[0], far: k.Cluster.Nodes[1%nodes]}
}

// isolate splits a queue or topic off the first data group.
func (s *splitClients) isolate(name string) {
	s.T.Helper()
	begin := time.Now()
	group, err := s.near.Isolate(name)
	if err != nil || group == harness.HomeGroup {
		s.T.Fatalf("isolate %s: got data group %d and error %v, want a new group", name, group, err)
	}
	s.T.Logf("%s left for data group %d in %v", name, group, time.Since(begin).Round(time.Millisecond))
}

// verify prepares states, lets split separate their topics, and checks the states and the replicas.
func (s *splitClients) verify(states []splitState, split func(names []string)) {
	var names []string
	var checks []func()
	for _, state := range states {
		names = append(names, state.name)
		checks = append(checks, state.prepare(s, state.name))
	}

	split(names)
	for i, check := range checks {
		s.T.Log("checking", names[i])
		check()
	}

	harness.Must(s.T, s.Cluster.WaitHealthy(clustertest.RecoveryTimeout))
	harness.Must(s.T, s.Cluster.SameChecksums(clustertest.RecoveryTimeout))
}

func (s *splitClients) isolateEach(names []string) {
	for _, name := range names {
		s.isolate(name)
	}
}

// Each kind of state leaves in one split, and stays behind in the earlier ones.
func TestSplitKeepsTheStateOfClients(t *testing.T) {
	slow.Skip(t)
	s := startSplitClients(t, 3)
	s.verify(splitStates, s.isolateEach)
}

func TestSplitOnOneNode(t *testing.T) {
	clustertest.RequireNemeses(t)
	s := startSplitClients(t, 1)
	s.verify(splitStates, s.isolateEach)
}

// The leader is killed at a random point of each split.
func TestSplitWithLeaderKill(t *testing.T) {
	clustertest.RequireNemeses(t)
	for states := range slices.Chunk(splitStates, 7) {
		t.Run(states[0].name, func(t *testing.T) {
			s := startSplitClients(t, 3)
			victim := s.Cluster.Nodes[2]
			s.verify(states, func(names []string) {
				for _, name := range names {
					harness.Must(t, victim.LeadGroup(harness.HomeGroup))
					s.isolateDuring(name, victim.Kill)
					s.isolate(name)
					harness.Must(t, victim.Run())
					harness.Must(t, s.Cluster.WaitHealthy(clustertest.RecoveryTimeout))
				}
			})
		})
	}
}

// isolateDuring requests a split, and calls fault at a random time while the leader carries it out.
func (s *splitClients) isolateDuring(name string, fault func()) {
	const logLine = "splitting a data group"
	leader, err := s.Cluster.GroupLeader(harness.HomeGroup, clustertest.RecoveryTimeout)
	harness.Must(s.T, err)
	before := strings.Count(leader.Output(), logLine)
	answered := make(chan struct{})
	go func() {
		defer close(answered)
		_, _ = s.near.Isolate(name) // the caller repeats it
	}()

	for !clustertest.IsClosed(answered) && strings.Count(leader.Output(), logLine) == before {
		wakeup.Sleep(s.Context, time.Millisecond)
	}
	delay := rand.N(time.Millisecond << rand.N(9))
	s.T.Logf("fault %v after the split of %s began", delay, name)
	wakeup.Sleep(s.Context, delay)
	fault()
	<-answered
}

// All nodes are killed at a random point of each split, and once more after the last.
func TestSplitWithCrashOfAllNodes(t *testing.T) {
	clustertest.RequireNemeses(t)
	s := startSplitClients(t, 3)

	crash := func() {
		for _, n := range s.Cluster.Nodes {
			n.Kill()
		}
		harness.Must(t, s.Cluster.RunAll(s.Cluster.Nodes...))
		harness.Must(t, s.Cluster.WaitHealthy(clustertest.RecoveryTimeout))
	}

	stored := slices.DeleteFunc(slices.Clone(splitStates), func(state splitState) bool { return !state.stored })
	s.verify(stored, func(names []string) {
		for _, name := range names {
			s.isolateDuring(name, crash)
			s.isolate(name)
		}
		crash()
	})
}

// A replica is down during the splits. It then leads all groups, so the checks read what it has.
func TestReplicaThatMissesSplits(t *testing.T) {
	clustertest.RequireNemeses(t)
	for name, fillerMiB := range map[string]int{"replays the log": 0, "gets a checkpoint": 320} {
		t.Run(name, func(t *testing.T) {
			s := startSplitClients(t, 3)
			absent := s.Cluster.Nodes[2]
			s.verify(splitStates, func(names []string) {
				absent.Kill()
				s.isolateEach(names)
				s.declarePair("filler", nil)
				s.fill(fillerMiB, "filler")
				harness.Must(t, absent.Run())
				harness.Must(t, s.Cluster.WaitHealthy(2*clustertest.RecoveryTimeout))
				harness.Must(t, absent.Lead())
			})
		})
	}
}

// fill publishes a number of MiB to each queue, interleaved.
func (s *splitClients) fill(mib int, queues ...string) {
	ch := s.channel(s.near)
	harness.Must(s.T, ch.Confirm(false))
	body := harness.Incompressible(256 << 10)
	for range 4 * mib {
		for _, queue := range queues {
			harness.PublishConfirmed(s.T, ch, "", queue, amqp.Publishing{Body: body})
		}
	}
}

// The halves share their segments at first. Each then frees the other's records.
func TestSplitFreesDiskSpace(t *testing.T) {
	clustertest.RequireNemeses(t)
	const mib = 100
	s := startSplitClients(t, 1)
	s.declarePair("large", nil)
	s.fill(mib, "large", "large.stays")
	s.isolate("large")
	s.waitGroupBytes(2*mib, "the records are stored once")
	s.near.API().Must(t, "DELETE", "/api/queues/%2F/large/contents", nil)
	s.near.API().Must(t, "DELETE", "/api/topics/%2F/large", nil)
	s.waitGroupBytes(mib, "the records of the deleted half are freed")
	deliveries := s.consume(s.channel(s.near), "large.stays", 10, nil)
	for range 4 * mib {
		harness.Must(t, harness.Receive(t, deliveries).Ack(false))
	}
}

// waitGroupBytes waits until the data groups of the first node take at most a third more than mib.
func (s *splitClients) waitGroupBytes(mib int64, what string) {
	s.T.Helper()
	var size int64
	defer func() { s.T.Logf("%s: %d MiB", what, size>>20) }()
	wait.AtMost(wait.Within(s.T, 3*clustertest.RecoveryTimeout), what, mib<<20*4/3, func() int64 {
		size = 0
		var seen []fs.FileInfo
		names, err := filepath.Glob(filepath.Join(s.near.Dir, "group-*", "segments", "*"))
		harness.Must(s.T, err)
		for _, name := range names {
			info, err := os.Stat(name)
			if err == nil && !slices.ContainsFunc(seen, func(other fs.FileInfo) bool { return os.SameFile(info, other) }) {
				seen = append(seen, info)
				size += info.Size()
			}
		}
		return size
	})
}

// Every queue and topic of the ledger leaves its group while its clients work.
func TestLedgerOverSplits(t *testing.T) {
	clustertest.RequireNemeses(t)
	a := clustertest.NewIdleCluster(t, harness.ClusterConfig{Nodes: 3})

	first := a.Cluster.Nodes[0]
	l := a.StartLedger(nil)
	splits := 0
	for _, topic := range clustertest.Listed[[]struct{ Name string }](t, first, "/api/topics/%2F") {
		if strings.HasPrefix(topic.Name, "ledger") {
			if _, err := first.Isolate(topic.Name); err == nil { // some are exclusive, or deleted by now
				splits++
			}
		}
	}

	if splits < 15 {
		t.Errorf("got %d splits, want at least 15", splits)
	}
	a.CheckLedger(l)
}

// A topic is spread while a paused queue has a backlog on it and a route reads it. The queue keeps one
// depth, and search, rewind, purge and dead letters cover all partitions.
func TestQueueOnTopicThatIsSpreadInUse(t *testing.T) {
	clustertest.RequireNemeses(t)
	const topic, queue, queuePath, count = "orders", "$share/g/orders", "/api/queues/%2F/$share%2Fg%2Forders", 60
	k := clustertest.StartKafkaNodes(t, harness.ClusterConfig{Nodes: 3})
	s := &splitClients{KafkaNodes: k, near: k.Cluster.Nodes[0], far: k.Cluster.Nodes[1]}
	api := s.near.API()
	s.Topic(s.near, topic, 12)
	s.declarePair("routed", nil)
	s.declarePair("dead", nil)
	ch := s.channel(s.far)
	_, err := ch.QueueDeclare(queue, true, false, false, false, amqp.Table{
		"x-dead-letter-exchange":    "",
		"x-dead-letter-routing-key": "dead",
	})
	harness.Must(t, err)
	api.Must(t, "PUT", "/api/routes/%2F/r", map[string]string{"topic": topic, "template": "to.routed", "exchange": "amq.topic"})
	api.Must(t, "POST", queuePath+"/pause", nil)
	deliveries := s.consume(ch, queue, 5, nil)
	produce := func() {
		for i := range count / 2 {
			harness.Must(t, s.Kafka.ProduceSync(s.Context, &kgo.Record{
				Topic: topic,
				Key:   fmt.Append(nil, i),
				Value: []byte(`{"kind":"order"}`),
			}).FirstErr())
		}
	}

	produce()
	api.Must(t, "PUT", "/api/topics/%2F/"+topic+"/config", map[string]any{"config": map[string]string{"placement": "spread"}})
	wait.Equal(wait.Within(t, 2*clustertest.RecoveryTimeout), "each node leads partitions", 3, func() int {
		return len(clustertest.PartitionLeaders(t, s.near, topic))
	})

	harness.Must(t, s.Cluster.WaitHealthy(clustertest.RecoveryTimeout))
	produce()
	s.waitDepth(queue, count)
	s.waitDepth("routed", count)
	found := 0
	for cursor, more := "", true; more; more = cursor != "" {
		page := clustertest.Listed[struct {
			Messages []any
			Cursor   string
		}](t, s.far, "/api/logs/%2F/"+topic+"/search?field=kind=order&cursor="+url.QueryEscape(cursor))
		found += len(page.Messages)
		cursor = page.Cursor
	}

	if found != count {
		t.Errorf("search: got %d messages, want %d", found, count)
	}

	api.Must(t, "POST", queuePath+"/resume", nil)
	for range count {
		harness.Must(t, harness.Receive(t, deliveries).Reject(false))
	}
	s.waitDepth("dead", count)
	harness.Must(t, ch.Close())
	api.Must(t, "POST", "/api/groups/%2F/$share%2Fg%2Forders/rewind", map[string]string{"to": "start"})
	refusal := api.Expect(t, 400, "POST", "/api/groups/%2F/$share%2Fg%2Forders/rewind", map[string]int{"to": count})
	if want := fmt.Sprintf("would discard %d messages", count); !strings.Contains(refusal, want) {
		t.Errorf("rewind past the backlog: got %s, want %q", refusal, want)
	}

	if purged, err := s.channel(s.near).QueuePurge(queue, false); purged != count || err != nil {
		t.Errorf("purge after the rewind: got %d messages and error %v, want %d", purged, err, count)
	}
}
