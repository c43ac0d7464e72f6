package mqtt

import (
	"slices"
	"strconv"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/failures/cluster/clustertest"
	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// startDevices returns a cluster with offline devices that have subscribed under their own client IDs.
func startDevices(t *testing.T, nodes, devices int) *harness.Cluster {
	clustertest.RequireNemeses(t)
	c := harness.StartCluster(t, harness.ClusterConfig{Nodes: nodes, Guest: true, Args: []string{"--cluster-heartbeat", "2s"}})
	harness.Must(t, c.WaitHealthy(2*clustertest.RecoveryTimeout))
	clustertest.SubscribeDevices(t, c.Nodes, devices)
	return c
}

// A command crosses the links between nodes once on its way to the leader, and once for each of two followers.
func TestCommandIsSentToOneDataGroup(t *testing.T) {
	harness.NeedProgram(t, "ss")
	const commands, size, mostCopies = 20, 1_000_000, 4.5
	c := startDevices(t, 7, 100)
	sentBytes := func() (sum int64) {
		for _, sent := range c.SentBytes() {
			sum += sent
		}
		return sum
	}
	body := string(harness.Incompressible(size))
	backend := clustertest.ResumeSession(t, c.Nodes[0].Addresses, "backend")

	before := sentBytes()
	for number := range commands {
		backend.Publish(clustertest.CommandTopic(clustertest.DeviceID(number)), body)
	}
	harness.Must(t, c.WaitHealthy(clustertest.RecoveryTimeout))
	copies := float64(sentBytes()-before) / (commands * size)

	t.Logf("the nodes have sent %.1f copies of each command", copies)
	if skipped := clustertest.SkippedMessages(t, c.Nodes); copies > mostCopies || skipped > 0 {
		t.Errorf("got %.1f copies of each command, and %v in other data groups; want at most %v, and none", copies, skipped, mostCopies)
	}
	for number := range commands {
		m := clustertest.ResumeSession(t, c.Nodes[0].Addresses, clustertest.DeviceID(number)).Message()
		if string(m.Payload) != body {
			t.Errorf("device %d got %d bytes, want its command", number, len(m.Payload))
		}
	}
}

// votersAmong returns how many of the nodes with the given IDs vote in a group.
func votersAmong(g harness.StatusGroup, ids []string) (count int) {
	for _, id := range ids {
		if slices.Contains(g.Voters, id) {
			count++
		}
	}
	return count
}

// majorityOfAnotherGroup returns two nodes that are a majority of some data group, but not of the home group.
func majorityOfAnotherGroup(t *testing.T, groups []harness.StatusGroup) []string {
	home := groups[slices.IndexFunc(groups, func(g harness.StatusGroup) bool { return g.Group == harness.HomeGroup })]
	for _, g := range groups {
		for i := range g.Voters {
			pair := slices.Delete(slices.Clone(g.Voters), i, i+1)
			if g.Group != harness.CatalogGroup && votersAmong(home, pair) < 2 {
				return pair
			}
		}
	}
	t.Fatalf("got the groups %+v, want one with other voters than the home group", groups)
	return nil
}

func TestOutageOfAnotherDataGroupDoesNotHoldACommand(t *testing.T) {
	const devices = 120
	c := startDevices(t, 5, devices)
	status, err := c.Nodes[0].Status()
	harness.Must(t, err)
	failing := majorityOfAnotherGroup(t, status.Groups)

	// A client can connect only while the data group of its client ID has a majority, even with a clean session.
	// The backend therefore takes an ID that is known to belong to the home group, as the device does.
	var idsInHomeGroup []string
	for number := range devices {
		if id := clustertest.DeviceID(number); clustertest.SessionGroup(t, c.Nodes[0], id) == harness.HomeGroup {
			idsInHomeGroup = append(idsInHomeGroup, id)
		}
	}
	if len(idsInHomeGroup) < 2 {
		t.Fatalf("got the sessions %q in the home group, want at least two", idsInHomeGroup)
	}
	device, backend := idsInHomeGroup[0], idsInHomeGroup[1]

	var survivor *harness.Node
	for _, n := range c.Nodes {
		if slices.Contains(failing, strconv.Itoa(n.ID)) {
			n.Kill()
		} else {
			survivor = n
		}
	}
	wait.For(wait.Within(t, clustertest.RecoveryTimeout), "the groups with a majority have live leaders", func() bool {
		s, err := survivor.Status()
		return err == nil && !slices.ContainsFunc(s.Groups, func(g harness.StatusGroup) bool {
			return g.Group <= harness.HomeGroup && (g.Leader == "" || slices.Contains(failing, g.Leader))
		})
	})

	harness.WaitToken(t, survivor.DialMQTT(t, backend).Publish(clustertest.CommandTopic(device), 1, false, "over MQTT"))
	_, ch := survivor.DialAMQP(t)
	harness.Must(t, ch.Confirm(false))
	harness.PublishConfirmed(t, ch, "amq.topic", "dev."+device+".cmd", amqp.Publishing{Body: []byte("over AMQP")})

	clustertest.ResumeSession(t, survivor.Addresses, device).WantMessages(true, "over MQTT", "over AMQP")
}
