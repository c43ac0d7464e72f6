package applications

import (
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

func (s *site) startTrivium(e event) {
	t := s.t
	config := harness.ClusterConfig{Nodes: e.nodes, Network: e.needs == network, Growing: e.needs == standby, STOMP: true}
	var fill func(*testing.T, *harness.Node) (free func())
	switch e.needs {
	case diskAlarm:
		config.Dirs = []string{t.TempDir()}
		harness.MountVolume(t, config.Dirs[0], "1g")
		fill = fillDisk
	case memoryAlarm:
		config.Args = []string{"--memory-limit", "192MiB", "--memory-volatile", "4GiB"}
		fill = fillMemory
	case loginService:
		_, config.Args = s.startLoginService()
	}

	c := harness.StartCluster(t, config)
	for _, n := range c.Nodes {
		s.nodes = append(s.nodes, node{n.Addresses, &n.Process, n.Run})
	}
	s.network = c.Net
	s.maxQoS = 2
	s.waitHealthy = func() { harness.Must(t, c.WaitHealthy(recoveryTimeout)) }

	s.switchToStandby = func() { switchToStandby(t, c) }
	s.raiseAlarm = func() func() {
		n := c.Nodes[0]
		free := fill(t, n)
		wait.For(t, "the alarm", func() bool { return hasAlarm(t, n) })

		return func() {
			if !hasAlarm(t, n) {
				t.Error("got no alarm at the end of the outage, want it to last")
			}
			free()
		}
	}
}

// switchToStandby makes a planned switch from a single node. A restart on that node's ports stands for the change of an
// address.
func switchToStandby(t *testing.T, c *harness.Cluster) {
	old, promoted := c.Nodes[0], c.NewStandby()
	harness.Must(t, promoted.Run())
	harness.Must(t, old.WaitStandby(recoveryTimeout))

	old.ExpectExit()
	if out, code := harness.Command(t, recoveryTimeout, "promote", "--data", promoted.Dir); code != 0 {
		t.Fatalf("promote = %d, want 0:\n%s", code, out)
	}
	<-old.Ended()

	_, err := promoted.Stop()
	harness.Must(t, err)
	promoted.Addresses = old.Addresses
	harness.Must(t, promoted.Run())
}

// wantNoDeliveryLimitReached finds jobs that have failed too often and do not count as missing, because an application has
// printed them. The default delivery limit keeps such a job, and a limit that was set discards it.
func (s *site) wantNoDeliveryLimitReached() {
	for i, n := range s.nodes {
		problems, err := n.API().As(harness.ClusterUser, harness.ClusterPassword).Problems()
		harness.Must(s.t, err)
		for _, p := range problems {
			if p.Kind == "failing_messages" {
				s.t.Errorf("node %d has the problem %+v, want no failing messages", i+1, p)
			}
		}

		for line := range strings.SplitSeq(n.Metrics(s.t), "\n") {
			if strings.Contains(line, `reason="delivery_limit"`) && !strings.HasSuffix(line, " 0") {
				s.t.Errorf("node %d has the metric %s, want 0", i+1, line)
			}
		}
	}
}

func hasAlarm(t *testing.T, n *harness.Node) bool {
	return n.API().Status(t, http.MethodGet, "health/checks/alarms") == http.StatusServiceUnavailable
}

func fillDisk(t *testing.T, n *harness.Node) (free func()) {
	filler := filepath.Join(n.Dir, "filler")
	harness.FillVolume(t, filler, 120<<20)
	return func() { harness.Must(t, os.Remove(filler)) }
}

// fillMemory publishes to a queue that lives in memory, for as long as the node lets it.
func fillMemory(t *testing.T, n *harness.Node) (free func()) {
	ch, disconnect, err := openAMQP(t.Context(), n.AMQP)
	harness.Must(t, err)
	_, err = ch.QueueDeclare("filler", false, true, false, false, nil)
	harness.Must(t, err)
	harness.Must(t, ch.QueueBind("filler", "filler", "amq.topic", false, nil))

	background(t, func() {
		message := amqp.Publishing{Body: harness.Incompressible(1 << 20)}
		for publish(t.Context(), ch, "filler", message) == nil {
		}
	})
	return func() {
		disconnect()
		harness.Must(t, n.Delete("/api/queues/%2F/filler"))
	}
}
