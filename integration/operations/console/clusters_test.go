package console

import (
	"fmt"
	"strconv"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

// needBrowser skips the test unless Chromium and the packages of the browser scripts are installed.
func needBrowser(t *testing.T) {
	t.Helper()
	harness.NeedProgram(t, "chromium")
	for _, pkg := range []string{"playwright-core", "axe-core", "amqplib", "mqtt", "kafkajs"} {
		harness.NeedNode(t, pkg)
	}
}

// onOneNodeAndWithOneHung runs a browser script of integration/support/clients twice, each time against an empty broker
// with the given flags: on a single node, and on the first of three nodes while the third is suspended.
func onOneNodeAndWithOneHung(t *testing.T, script string, flags ...string) {
	t.Helper()
	needBrowser(t)
	t.Parallel()

	t.Run("one node", func(t *testing.T) {
		b := harness.StartAlone(t, flags...)
		runScript(t, script, b.Addresses, b.PID(), false)
	})
	t.Run("three nodes one hung", func(t *testing.T) {
		c := harness.StartCluster(t, harness.ClusterConfig{Nodes: 3, Guest: true, Args: flags})
		harness.Must(t, c.WaitHealthy(harness.Timeout))
		status, err := c.Nodes[0].Status()
		harness.Must(t, err)

		hung := c.Nodes[2]
		harness.Must(t, hung.Pause())
		for _, g := range status.Groups {
			_, err := c.NextGroupLeader(g.Group, hung, harness.Timeout)
			harness.Must(t, err)
		}
		runScript(t, script, c.Nodes[0].Addresses, c.Nodes[0].PID(), true)
	})
}

// runScript runs a browser script against the node with the process ID pid; see console_session.js for what it gets.
func runScript(t *testing.T, script string, at harness.Addresses, pid int, hasHungNode bool) {
	t.Helper()
	output := harness.Client(t, 10*time.Minute, "env", "CONSOLE_PID="+strconv.Itoa(pid), fmt.Sprint("HAS_HUNG_NODE=", hasHungNode),
		"node", script, at.HTTP, at.AMQP, at.MQTT, at.Kafka)
	if output != "" {
		t.Log(output)
	}
}
