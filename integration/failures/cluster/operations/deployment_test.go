package operations

import (
	"crypto/tls"
	"fmt"
	"net"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl/plain"

	"github.com/trivium-mq/trivium/integration/failures/cluster/clustertest"
	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/ports"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// These tests check, without containers, what the Compose file and the Helm chart rely on.

func TestLogLevelChangesOnOneNodeOrAll(t *testing.T) {
	c := harness.StartCluster(t, harness.ClusterConfig{Nodes: 3})
	asked := c.Nodes[0]
	wantLevels := func(want string) {
		t.Helper()
		if got := fmt.Sprint(harness.Get[[]struct{ Node, Level string }](t, asked.API(), "log-level")); got != want {
			t.Errorf("levels: got %s, want %s", got, want)
		}
	}

	clustertest.WantCommand(t, asked, "log-level debug --node 2", 0, "node 2")
	wantLevels("[{1 info} {2 debug} {3 info}]")
	clustertest.WantCommand(t, asked, "log-level warn", 0, "all nodes")
	wantLevels("[{1 warn} {2 warn} {3 warn}]")

	c.Nodes[2].Kill()
	clustertest.WantCommand(t, asked, "log-level info --node 1", 0, "node 1")
	clustertest.WantCommand(t, asked, "log-level error", 1, "old log level: 3;")
}

func TestKafkaListenersAdvertiseTheirOwnAddresses(t *testing.T) {
	c := harness.StartCluster(t, harness.ClusterConfig{Nodes: 2})
	ca := harness.NewAuthority(t)

	cert, key := ca.Server("broker")
	var inside, outside []string
	var external harness.Addresses
	for _, n := range c.Nodes {
		var err error
		external.Kafka, err = ports.Reserve()
		harness.Must(t, err)
		inside = append(inside, n.Kafka)
		outside = append(outside, "localhost:"+strconv.Itoa(n.ID))
		n.Args = []string{
			"--kafka-external-listen", external.Kafka, "--kafka-external-advertise", outside[n.ID-1],
			"--kafka-external-tls", "--tls-cert", cert, "--tls-key", key,
		}
		n.Kill()
	}

	harness.Must(t, c.RunAll(c.Nodes...))
	await := func(at harness.Addresses, secure *tls.Config, want []string) {
		t.Helper()
		login := plain.Auth{User: harness.ClusterUser, Pass: harness.ClusterPassword}
		seed := at.DialKafka(t, kgo.SASL(login.AsMechanism()), kgo.DialTLSConfig(secure)).SeedBrokers()[0]
		wait.For(wait.Within(t, clustertest.RecoveryTimeout), fmt.Sprintf("%s lists the brokers %v", at.Kafka, want), func() bool {
			resp, err := kmsg.NewPtrMetadataRequest().RequestWith(t.Context(), seed)
			return err == nil && slices.EqualFunc(resp.Brokers, want, func(b kmsg.MetadataResponseBroker, address string) bool {
				return net.JoinHostPort(b.Host, strconv.Itoa(int(b.Port))) == address
			})
		})
	}

	await(c.Nodes[1].Addresses, nil, inside)
	await(external, ca.Trust(), outside)
}

func TestShrinkRemovesNodesThatReturnOnlyAsNewInstances(t *testing.T) {
	c := harness.StartCluster(t, harness.ClusterConfig{Nodes: 4, DataGroups: 1, Args: []string{"--cluster-instance", "first"}})
	stays, surplus := c.Nodes[0], c.Nodes[2:]
	for size, passes := range map[string]bool{"4": true, "3": false} { // a refused login matters only if nodes must go
		cmd := exec.Command(harness.Binary(t), "cluster", "shrink", size,
			"--if-reachable", "--url", "http://"+stays.HTTP, "--user", harness.ClusterUser, "--password", "wrong")
		if out, err := cmd.CombinedOutput(); (err == nil) != passes {
			t.Errorf("shrink to %s with a wrong password: got %q and error %v, want success: %t", size, out, err, passes)
		}
	}

	surplus[0].Kill() // it does not learn of its removal
	surplus[1].ExpectExit()
	clustertest.WantCommand(t, stays, "cluster shrink 2", 0, "node 3 removed", "node 4 removed") // a slow removal also prints its progress
	clustertest.WantCommand(t, stays, "cluster shrink 2", 0, "no node above 2")

	for _, n := range surplus {
		n.Kill()
		if err := n.Run(); err == nil {
			t.Fatalf("removed node %d has started in the same instance, want a refusal", n.ID)
		}

		n.Args = []string{"--cluster-instance", "second"}
		harness.Must(t, n.Run())
		if aside, err := filepath.Glob(n.Dir + "/removed-*/wal"); len(aside) != 1 {
			t.Errorf("former logs of node %d: got %v, %v; want one", n.ID, aside, err)
		}
	}
	harness.Must(t, c.WaitHealthy(clustertest.RecoveryTimeout))
}
