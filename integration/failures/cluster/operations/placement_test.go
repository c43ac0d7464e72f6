package operations

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	mqtt311 "github.com/eclipse/paho.mqtt.golang"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl/plain"

	"github.com/trivium-mq/trivium/integration/failures/cluster/clustertest"
	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// The queues of a new cluster's definitions file, and of an import over HTTP, are spread over the data groups.
func TestImportedQueuesAreSpread(t *testing.T) {
	definitions := func(prefix string) string {
		var queues []string
		for i := range 30 {
			queues = append(queues, fmt.Sprintf(`{"name":"%s%d","vhost":"/","durable":true}`, prefix, i))
		}
		file := filepath.Join(t.TempDir(), "definitions.json")
		harness.Must(t, os.WriteFile(file, []byte(`{"queues":[`+strings.Join(queues, ",")+`]}`), 0o600))
		return file
	}

	c := harness.StartCluster(t, harness.ClusterConfig{
		Nodes:  3,
		Seeded: true,
		Args:   []string{"--definitions-file", definitions("file")},
	})

	check := func(prefix string) {
		counts := map[uint32]int{}
		for i := range 30 {
			group, err := c.Nodes[1].QueueGroup(fmt.Sprint(prefix, i))
			harness.Must(t, err)
			counts[group]++
		}
		if len(counts) != 3 || max(counts[1], counts[2], counts[3]) > 15 {
			t.Errorf("%s queues per data group = %v, want about 10 in each of 3", prefix, counts)
		}
	}

	check("file")
	clustertest.WantCommand(t, c.Nodes[1], "definitions import "+definitions("http"), 0, "")
	check("http")
}

// spreadOver reports whether no zone has a majority of any group's voters, and no replica is moving.
func spreadOver(s harness.Status) bool {
	zones := map[string]string{}
	for _, n := range s.Nodes {
		zones[n.Name] = n.Zone
	}
	for _, g := range s.Groups {
		voters := map[string]int{}
		for _, name := range g.Voters {
			voters[zones[name]]++
			if 2*voters[zones[name]] >= len(g.Voters) {
				return false
			}
		}
		if g.Group != harness.CatalogGroup && (!g.Ready || !slices.Equal(g.Voters, slices.Sorted(slices.Values(g.Replicas)))) {
			return false
		}
	}
	return true
}

func TestStatusWarnsOfTwoZones(t *testing.T) {
	a := clustertest.NewIdleCluster(t, harness.ClusterConfig{Nodes: 3, Zones: []string{"east", "east", "west"}})

	wait.NoError(t, "the warning of the larger zone", func() error {
		out, _ := clustertest.Command(t, a.Cluster.Nodes[2], "status")
		out = strings.Join(strings.Fields(out), " ")
		if !strings.Contains(out, "loss of zone east") || strings.Contains(out, "zone west") {
			return fmt.Errorf("got %q, want a warning of only the zone east", out)
		}
		return nil
	})
}

// Six nodes in three zones lose one zone and keep serving every queue and session. The nodes of a
// zone join together, so that the first replicas and voters share a zone.
func TestLossOfAZone(t *testing.T) {
	clustertest.RequireNemeses(t)
	zones := []string{"a", "a", "b", "b", "c", "c"}
	a := clustertest.NewIdleCluster(t, harness.ClusterConfig{Nodes: 2, Zones: zones})
	for range 4 {
		a.Cluster.Add()
	}
	near, far := a.Cluster.Nodes[2], a.Cluster.Nodes[5]

	wait.For(wait.Within(t, clustertest.RecoveryTimeout), "the voters of every group are spread over the zones", func() bool {
		s, err := far.Status()
		return err == nil && len(s.Groups) == 7 && spreadOver(s)
	})
	clustertest.WantCommand(t, far, "cluster status --wait", 0, "ZONE")

	kafka := far.DialKafka(t, kgo.SASL(plain.Auth{User: harness.ClusterUser, Pass: harness.ClusterPassword}.AsMechanism()))
	metadata, err := kmsg.NewPtrMetadataRequest().RequestWith(t.Context(), kafka)
	harness.Must(t, err)
	var racks []string
	for _, b := range metadata.Brokers {
		if b.Rack != nil {
			racks = append(racks, *b.Rack)
		}
	}

	if !slices.Equal(racks, zones) {
		t.Errorf("racks in Kafka metadata = %q, want %q", racks, zones)
	}

	var queues []string
	byGroup := a.DeclareSpread(near, "q", 12)
	for _, names := range byGroup {
		queues = append(queues, names...)
	}
	if len(byGroup) != 6 {
		t.Fatalf("the queues are in %d data groups, want 6", len(byGroup))
	}

	clustertest.PublishBody(t, near, "before", queues...)
	session := func(n *harness.Node, id int, received chan<- string) mqtt311.Client {
		options := clustertest.Options311(n, "session"+strconv.Itoa(id)).SetCleanSession(false)
		c := mqtt311.NewClient(options.SetDefaultPublishHandler(func(_ mqtt311.Client, m mqtt311.Message) {
			received <- string(m.Payload())
		}))
		clustertest.Done(t, c.Connect())
		t.Cleanup(func() { c.Disconnect(0) })
		return c
	}

	for _, n := range a.Cluster.Nodes {
		c := session(n, n.ID, nil)
		clustertest.Done(t, c.Subscribe("news", 1, nil))
		c.Disconnect(100)
	}
	clustertest.Done(t, session(near, 0, nil).Publish("news", 1, false, "before"))

	a.Cluster.Nodes[0].Kill()
	a.Cluster.Nodes[1].Kill()
	a.AwaitLeaders(far, a.Cluster.Nodes[0], a.Cluster.Nodes[1])

	a.WaitAvailable(a.Cluster.Nodes[2:]...)
	clustertest.PublishBody(t, far, "after", queues...)
	clustertest.Done(t, session(far, 7, nil).Publish("news", 1, false, "after"))
	for _, queue := range queues {
		clustertest.WantBodies(t, near, queue, "before", "after")
	}
	for _, n := range a.Cluster.Nodes {
		received := make(chan string, 8)
		session(near, n.ID, received)
		for _, want := range []string{"before", "after"} {
			select {
			case got := <-received:
				if got != want {
					t.Errorf("session %d received %q, want %q", n.ID, got, want)
				}
			case <-time.After(clustertest.RecoveryTimeout):
				t.Fatalf("session %d did not receive %q", n.ID, want)
			}
		}
	}
}
