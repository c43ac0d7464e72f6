package standby

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	mqtt "github.com/eclipse/paho.mqtt.golang"

	"github.com/trivium-mq/trivium/integration/failures/cluster/clustertest"
	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

const (
	// deviceCount is large enough for the cluster to split its data groups.
	deviceCount = 900
	// commandedEvery selects the devices that get commands.
	commandedEvery = 9
	// lastCommand is the payload that ends the commands of a device.
	lastCommand = "last"
)

// watchedDevices maps the client IDs of other sessions to the device whose commands they subscribe to.
var watchedDevices = map[string]int{"+": 0, "#": commandedEvery, "+id": 2 * commandedEvery}

// subscribeAll leaves the offline sessions of all devices, and those of watchedDevices.
func subscribeAll(t *testing.T, nodes []*harness.Node) {
	clustertest.SubscribeDevices(t, nodes, deviceCount)
	for id, number := range watchedDevices {
		clustertest.SubscribeOffline(t, nodes[0].Addresses, id, clustertest.CommandTopic(clustertest.DeviceID(number)))
	}
}

// sendRound publishes a command to each of the selected devices, and waits until all are confirmed.
func sendRound(backend mqtt.Client, payload string) error {
	var tokens []mqtt.Token
	for number := 0; number < deviceCount; number += commandedEvery {
		tokens = append(tokens, backend.Publish(clustertest.CommandTopic(clustertest.DeviceID(number)), 1, false, payload))
	}
	for _, token := range tokens {
		if !token.WaitTimeout(patience) || token.Error() != nil {
			return fmt.Errorf("command %s: got no PUBACK: %w", payload, cmp.Or(token.Error(), context.DeadlineExceeded))
		}
	}
	return nil
}

// wantCommands sends lastCommand. It checks that each session has the rounds before that once and in order, and at least
// the confirmed ones.
func wantCommands(t *testing.T, at harness.Addresses, confirmed int64) {
	t.Helper()
	harness.Must(t, sendRound(at.DialMQTT(t, ""), lastCommand))

	ids := slices.Sorted(maps.Keys(watchedDevices))
	for number := 0; number < deviceCount; number += commandedEvery {
		ids = append(ids, clustertest.DeviceID(number))
	}

	for _, id := range ids {
		session := clustertest.ResumeSession(t, at, id)
		for round := int64(0); ; round++ {
			m := session.Message()
			session.Puback(m, wire.Success)
			if string(m.Payload) == lastCommand && round >= confirmed {
				break
			}
			if string(m.Payload) != strconv.FormatInt(round, 10) {
				t.Fatalf("session %s: got command %s, want %d of %d", id, m.Payload, round, confirmed)
			}
		}
	}
}

// backUp returns a function that restores a backup which is taken now, and starts a node on it.
func backUp(t *testing.T, n *harness.Node) (restore func() *harness.Broker) {
	run := func(args ...string) {
		if out, code := harness.Command(t, patience, args...); code != 0 {
			t.Fatalf("%v = %d, want 0:\n%s", args, code, out)
		}
	}

	backup, data := filepath.Join(t.TempDir(), "backup"), filepath.Join(t.TempDir(), "data")
	run("backup", "--url", "http://"+n.HTTP, "--to", backup, "--rate", "0")
	return func() *harness.Broker {
		run("restore", "--from", backup, "--data", data)
		return harness.Start(t, "--data", data)
	}
}

// A backend sends commands to offline devices while three nodes grow to seven. A backup from the time of the splits and
// the promoted standby both have every confirmed command, and route new ones.
func TestCommandsSurviveGrowthRestoreAndPromotion(t *testing.T) {
	clustertest.RequireNemeses(t)
	s := startCluster(t, harness.ClusterConfig{Nodes: 3, Args: []string{"--cluster-heartbeat", "2s"}})
	s.standby.ID = 8 // the default is that of a node which is added below
	harness.Must(t, s.standby.Run())
	subscribeAll(t, s.Nodes)

	var confirmed atomic.Int64
	backends := []mqtt.Client{s.Nodes[0].DialMQTT(t, ""), s.Nodes[1].DialMQTT(t, ""), s.Nodes[2].DialMQTT(t, "")}
	ctx, stop := context.WithCancel(t.Context())
	var sending sync.WaitGroup
	t.Cleanup(sending.Wait)
	sending.Go(func() {
		for round := 0; ctx.Err() == nil && round < 900; round++ { // an offline session keeps 1,000
			if err := sendRound(backends[round%len(backends)], strconv.Itoa(round)); err != nil {
				t.Error(err)
				return
			}
			confirmed.Add(1)
			wakeup.Sleep(ctx, 100*time.Millisecond)
		}
	})

	harness.Must(t, s.RunAll(s.AddStopped(), s.AddStopped(), s.AddStopped(), s.AddStopped()))
	wait.Contains(s.patient, "the status", `"kind":"split"`, func() string { return s.first.API().Must(t, "GET", "/api/cluster", nil) })
	confirmedAtBackup := confirmed.Load()
	restore := backUp(t, s.first)
	if out, code := harness.Command(t, 3*patience, "cluster", "rebalance", "--wait", "--url", "http://"+s.first.HTTP); code != 0 {
		t.Fatalf("cluster rebalance --wait = %d, want 0:\n%s", code, out)
	}
	stop()
	sending.Wait()

	groups := map[uint32]bool{}
	for number := 0; number < deviceCount; number += commandedEvery {
		groups[clustertest.SessionGroup(t, s.first, clustertest.DeviceID(number))] = true
	}
	t.Logf("%d rounds are confirmed, %d of them before the backup; %d data groups have devices",
		confirmed.Load(), confirmedAtBackup, len(groups))
	if len(groups) <= 3 {
		t.Fatalf("data groups with devices = %v, want more than three", groups)
	}

	s.catchUp()
	s.loseFirstSite()
	mustPromote(t, s.standby, "--accept-loss")
	wantCommands(t, s.standby.Addresses, confirmed.Load())
	wantCommands(t, restore().Addresses, confirmedAtBackup)
}

func TestCommandsSurviveAForcedRecovery(t *testing.T) {
	clustertest.RequireNemeses(t)
	c := harness.StartCluster(t, harness.ClusterConfig{Nodes: 3, Guest: true})
	harness.Must(t, c.WaitHealthy(patience))
	subscribeAll(t, c.Nodes)
	harness.Must(t, sendRound(c.Nodes[0].DialMQTT(t, ""), "0"))
	harness.Must(t, c.SameChecksums(patience))

	for _, n := range c.Nodes {
		n.Kill()
	}
	survivor := c.Nodes[2]
	harness.ExpectOutput(t, 0, []string{"recover", "--data", survivor.Dir, "--force-new-cluster", "--yes"}, "only member")
	harness.Must(t, survivor.Run())

	wantCommands(t, survivor.Addresses, 1)
}
