package mqtt

import (
	"fmt"
	"net/url"
	"testing"

	"github.com/trivium-mq/trivium/integration/failures/cluster/clustertest"
	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/kernel/rules/metacache"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire/wiretest"
)

// storeSession leaves an offline persistent session, and returns its data group.
func storeSession(t *testing.T, n *harness.Node, id string) uint32 {
	t.Helper()
	conn := clustertest.ConnectRaw(t, n, id)
	defer conn.Close()

	conn.WantRaw(wiretest.Packet(0x20, "\x00\x00"))
	var session struct {
		DataGroup uint32 `json:"data_group"`
	}
	harness.Must(t, n.Get("/api/mqtt/sessions/%2F/"+url.PathEscape(id), &session))
	conn.SendRaw(wiretest.Packet(0xe0, ""))
	return session.DataGroup
}

// homeClientID returns a client ID that begins with prefix and whose session will be in
// harness.HomeGroup, so that a fault of that group's leader affects it.
func homeClientID(t *testing.T, n *harness.Node, prefix string) string {
	t.Helper()
	for {
		probe := harness.Name("probe")
		if storeSession(t, n, probe) != harness.HomeGroup {
			continue
		}
		for j := 0; ; j++ {
			if id := fmt.Sprint(prefix, "-", j); metacache.SlotOf(id) == metacache.SlotOf(probe) {
				return id
			}
		}
	}
}

func TestEachDataGroupGetsAThirdOfTheSessions(t *testing.T) {
	slow.Skip(t)
	const sessions = 450
	c := harness.StartCluster(t, harness.ClusterConfig{Nodes: 3})
	harness.Must(t, c.WaitHealthy(clustertest.RecoveryTimeout))
	groups := make(map[uint32]int)
	for i := range sessions {
		groups[storeSession(t, c.Nodes[i%3], fmt.Sprint("dev-", i))]++
	}
	leaders := make(map[*harness.Node]bool)
	for group := uint32(1); group <= 3; group++ {
		if n := groups[group]; n < sessions/4 || n > sessions*5/12 {
			t.Errorf("sessions in data group %d: got %d, want about %d", group, n, sessions/3)
		}
		leader, err := c.GroupLeader(group, clustertest.RecoveryTimeout)
		harness.Must(t, err)
		leaders[leader] = true
	}

	if len(leaders) != 3 {
		t.Errorf("nodes that lead sessions: got %d, want 3", len(leaders))
	}
}
