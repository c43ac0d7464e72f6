package standby

import (
	"bytes"
	"context"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trivium-mq/trivium/integration/failures/cluster/clustertest"
	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

func TestStandbyDoesNotFillItsDiskWhileAGroupHasNoLeader(t *testing.T) {
	volume := t.TempDir()
	harness.MountVolume(t, volume, "400m")
	s := startCluster(t, harness.ClusterConfig{Nodes: 5, DataGroups: 2, Args: flushesOften.Args})
	s.standby.Dir = filepath.Join(volume, "data")
	harness.Must(t, s.standby.Run())
	keepsLittle := amqp.Table{"x-data-group": 1, "x-max-length": 4, "x-retention": 0}
	fill(t, s.first.Addresses, "busy", 0, 0, keepsLittle)
	fill(t, s.first.Addresses, "jobs", 10, 10, amqp.Table{"x-data-group": 2})
	s.catchUp()

	status, err := s.first.Status()
	harness.Must(t, err)
	var down []*harness.Node
	for _, n := range s.Nodes {
		if slices.Contains(status.Groups[1].Voters, strconv.Itoa(n.ID)) {
			s.first = n
		} else {
			down = append(down, n)
			n.Kill()
		}
	}
	wait.Above(s.patient, "the lag in milliseconds", 10_000, func() int64 { return s.first.Standby().Behind })

	for range 30 { // 480 MiB
		fill(t, s.first.Addresses, "busy", 64, large, keepsLittle)
		wait.AtMost(s.patient, "the segments that retention has left", 8, func() int { return len(clustertest.Files(t, s.first, ".seg")) })
	}
	if warnings := s.first.Standby().Warnings; len(warnings) > 0 {
		t.Errorf("the standby warns %q, want no warning", warnings)
	}

	harness.Must(t, s.RunAll(down...))
	s.catchUp()
	s.loseFirstSite()
	mustPromote(t, s.standby, "--accept-loss")
	wantMessages(t, s.standby.Addresses, "jobs", 10)
	wantMessages(t, s.standby.Addresses, "busy", 4)
}

func TestStandbyFollowsAClusterWithADistantLeader(t *testing.T) {
	c := harness.StartCluster(t, harness.ClusterConfig{Nodes: 3, Network: true, Args: []string{"--cluster-heartbeat", "2s"}})
	harness.Must(t, c.WaitHealthy(patience))
	first, distant := c.Nodes[0], c.Nodes[2]
	harness.Must(t, distant.LeadGroup(harness.HomeGroup))
	harness.Must(t, c.NewStandby().Run())

	for _, n := range c.Nodes[:2] {
		c.Net.Both(n.ID, distant.ID, harness.Link{Delay: 150 * time.Millisecond})
	}

	for range 3 {
		harness.Must(t, first.WaitStandby(patience))
	}
}

func TestConsumerGroupSkipsNothingAfterAPromotionOfTheLatestState(t *testing.T) {
	s := startSites(t, harness.ClusterConfig{Nodes: 3})
	lagging := amqp.Table{"x-data-group": 2}
	fill(t, s.first.Addresses, "orders", 5, 10, lagging)
	s.catchUp()

	s.link.Rate.Store(32 << 10)
	fill(t, s.first.Addresses, "orders", 20, large, lagging)
	for group, offset := range map[string]int64{"ahead": 25, "behind": 3} {
		var offsets kadm.Offsets
		offsets.AddOffset("orders", 0, offset, -1)
		harness.Must(t, kadm.NewClient(s.first.DialKafka(t)).CommitAllOffsets(t.Context(), group, offsets))
	}
	wait.For(s.patient, "the standby has the commits", func() bool {
		return slices.ContainsFunc(clustertest.Files(t, s.standby, ".wal"), func(name string) bool {
			content, _ := os.ReadFile(name) // files come and go
			return bytes.Contains(content, []byte("ahead")) && bytes.Contains(content, []byte("behind"))
		})
	})
	s.loseFirstSite()
	mustPromote(t, s.standby, "--accept-loss", "--latest")

	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	firstNew := &kgo.Record{Topic: "orders"}
	harness.Must(t, s.standby.DialKafka(t).ProduceSync(ctx, firstNew).FirstErr())
	fill(t, s.standby.Addresses, "orders", 30, 10, lagging)
	for group, want := range map[string]int64{"ahead": firstNew.Offset, "behind": 3} {
		records, err := harness.Records(ctx, s.standby.DialKafka(t, kgo.ConsumerGroup(group), kgo.ConsumeTopics("orders")), 1)
		harness.Must(t, err)
		if got := records[0].Offset; got != want {
			t.Errorf("group %q continues at offset %d, want %d", group, got, want)
		}
	}
}
