// Package ordinary runs an ordinary installation, and fails if a valid client meets a refusal, a discard
// or a disconnect that the scenario did not ask for.
package ordinary

import (
	"crypto/tls"
	"flag"
	"path/filepath"
	"strings"
	"testing"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/ports"
	"github.com/trivium-mq/trivium/integration/support/slow"
)

var (
	deviceCount = flag.Int("devices", 60, "valid devices; every tenth has a slow handshake")
	cameraCount = flag.Int("cameras", 30, "devices that send 1 MiB at once")
)

const password = "correct horse"

// node is one process of an installation.
type node struct {
	harness.Addresses
	secure  harness.Secure
	restart func()
	dir     string // of its data
	log     string // the file with its output
}

// installation is the nodes and what their clients trust.
type installation struct {
	nodes []node
	tls   *tls.Config
}

func TestOneSmallNode(t *testing.T) {
	slow.Skip(t)
	ca := harness.NewAuthority(t)
	b, secure := harness.StartSecure(t, ca, "--memory-limit", "192MiB")
	restart := func() {
		b.Stop()
		b.Run()
	}

	b.Logs = filepath.Join(t.TempDir(), "log")
	restart()

	in := installation{nodes: []node{{b.Addresses, secure, restart, b.Dir, b.Logs}}, tls: ca.Trust()}
	in.run(t)
}

func TestThreeNodes(t *testing.T) {
	ca := harness.NewAuthority(t)
	cert, key := ca.Server("cluster")
	c := harness.StartCluster(t, harness.ClusterConfig{Nodes: 3, Guest: true})

	in := installation{tls: ca.Trust()}
	for _, n := range c.Nodes {
		restart := func() {
			_, err := n.Stop()
			harness.Must(t, err)
			harness.Must(t, n.Run())
			harness.Must(t, c.WaitHealthy(2*harness.Timeout))
		}

		secure := harness.Secure{AMQP: ports.Address(t), MQTT: ports.Address(t), Kafka: ports.Address(t)}
		n.Args = append(n.Args, "--tls-cert", cert, "--tls-key", key,
			"--amqp-tls-listen", secure.AMQP, "--mqtt-tls-listen", secure.MQTT, "--kafka-tls-listen", secure.Kafka)
		restart()
		in.nodes = append(in.nodes, node{n.Addresses, secure, restart, n.Dir, n.Logs})
	}
	in.run(t)
}

// define creates the queues, and users that may do only what the scenario needs.
func (in *installation) define(t *testing.T) {
	api := in.nodes[0].API()
	for _, line := range []string{
		"rule allow --role device write mqtt telemetry/{client_id} image/{client_id}",
		"rule allow --role device read mqtt firmware",
		"rule deny --role device mqtt --others",
		"rule allow --role backend read queue telemetry images jobs failed latest orders",
		"rule allow --role backend write queue jobs latest orders",
		"rule allow --role backend write mqtt firmware",
		"rule allow --role analyst read topic telemetry",
		"rule allow --role analyst read group analytics",
	} {
		harness.ExpectOutput(t, 0, append(strings.Fields(line), "--url", "http://"+in.nodes[0].HTTP))
	}

	for _, user := range []string{"device", "backend", "analyst"} {
		api.Must(t, "PUT", "users/"+user, map[string]any{"password": password, "tags": []string{}, "roles": []string{user}})
	}

	for queue, arguments := range map[string]map[string]any{
		"telemetry": {},
		"images":    {},
		"failed":    {},
		"orders":    {},
		"latest":    {"x-max-length": 10},
		"jobs": {
			"x-queue-type":              "quorum",
			"x-delivery-limit":          3,
			"x-dead-letter-exchange":    "",
			"x-dead-letter-routing-key": "failed",
		},
	} {
		api.Must(t, "PUT", "queues/%2F/"+queue, map[string]any{"durable": true, "arguments": arguments})
	}

	api.Must(t, "POST", "bindings/%2F/e/amq.topic/q/telemetry", `{"routing_key":"telemetry.*"}`)
	api.Must(t, "POST", "bindings/%2F/e/amq.topic/q/images", `{"routing_key":"image.*"}`)
}

func (in *installation) run(t *testing.T) {
	if *duration > 0 {
		stopProbe := startDiskProbe(t)
		defer func() { in.wantNoUnexplainedWarnings(t, stopProbe()) }()
	}

	in.define(t)
	defer in.retryOldPasswords()()
	status := in.watchStatus(t)
	defer status.stop()

	f := newFleet(t, in)
	f.connect(func(*device) bool { return true })
	f.report()
	f.upload()
	in.drain(t, "images", len(f.cameras()))
	in.broadcast(t, largeMessage)
	f.receiveBroadcast(largeMessage)
	t.Run("backend", func(t *testing.T) { // its consumers end before the restarts
		in.workOnJobs(t)
		in.receiveBurst(t)
		in.exchangeOrders(t)
	})
	in.wantNoDiscards(t)

	for i, n := range in.nodes {
		onNode := func(d *device) bool { return d.node == i }
		f.expectDisconnect(onNode)
		status.allowErrorsDuring(n.restart)
		f.connect(onNode)
		f.report()
	}

	in.readTelemetry(t, f.reports)
	in.wantNoDiscards(t)

	if *duration > 0 {
		in.keepWorking(t, f)
	}
}

func (in *installation) wantNoDiscards(t *testing.T) {
	t.Helper()
	for i, n := range in.nodes {
		if got := n.Discards(t); len(got) > 0 {
			t.Errorf("node %d has discarded %v, want nothing", i+1, got)
		}
	}
}
