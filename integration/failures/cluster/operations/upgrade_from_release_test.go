package operations

import (
	"fmt"
	"net"
	"slices"
	"strings"
	"testing"

	amqp10 "github.com/Azure/go-amqp"
	mqtt "github.com/eclipse/paho.mqtt.golang"

	"github.com/trivium-mq/trivium/integration/failures/cluster/clustertest"
	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/stomptest"
	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/metasvc/version"
)

// releases are the commits that have frozen the earlier cluster versions.
var releases = map[version.Number]string{
	version.V1: "98104231914d133da73aedddd5d886601a530270",
	version.V2: "9221c94282820ac5603602ecd480d1b1a78c0a19",
}

// Three nodes of an earlier release store data of every protocol, and are then upgraded one by one under load. One is rolled
// back before the upgrade is finalized. Each build catches up from a checkpoint of the other. Nothing confirmed is lost.
func TestUpgradeFromRelease(t *testing.T) {
	clustertest.RequireNemeses(t)
	for from := version.Oldest; from < version.Latest; from++ {
		t.Run(fmt.Sprint("version ", from), func(t *testing.T) { testUpgradeFromRelease(t, from) })
	}
}

func testUpgradeFromRelease(t *testing.T, from version.Number) {
	old, present := harness.BinaryOfCommit(t, releases[from]), harness.Binary(t)
	shortLog := []string{"--storage-flush-size", "1MiB"} // so that a node that is behind needs a checkpoint
	a := clustertest.NewLoadedCluster(t, harness.ClusterConfig{Nodes: 3, Binary: old, STOMP: true, Args: shortLog}, 23)
	first := a.Cluster.Nodes[0]
	queue := storeWithEveryProtocol(t, first)

	bulk := 0
	restartBehind := func(n *harness.Node, binary string) {
		halt(a, n)
		clustertest.ProduceBulk(t, a.Others(n), bulk, bulk+behind)
		bulk += behind
		n.Binary = binary
		a.Must(n.Run(), "start node %d with %s", n.ID, binary)
		resume(a, n)
	}

	upgradeStep(a, "upgrade 1", first, func() { restartBehind(first, present) })
	wait.Contains(t, "the log of the upgraded node", "installed a checkpoint", first.Output)
	clustertest.WantCommand(t, first, "cluster finalize", 1, "not all nodes support cluster version")
	for _, n := range a.Others(first) {
		upgradeStep(a, fmt.Sprint("upgrade ", n.ID), n, func() { change(a, n, present) })
	}
	upgradeStep(a, "roll back", first, func() { restartBehind(first, old) })
	upgradeStep(a, "upgrade again", first, func() { change(a, first, present) })

	awaitNotFinalized(t, first, true)
	clustertest.WantCommand(t, first, "queue create replayed", 0, "")
	if from == version.V1 {
		clustertest.WantCommand(t, first, "queue replay "+queue+" replayed --until 0s", 1, "finalize")
		clustertest.WantCommand(t, first, "group rewind "+queue+" start --dry-run", 1, "is unknown")
	}
	clustertest.WantCommand(t, first, "queue search "+queue+" --until 0s", 0, "STOMP")
	upgradeStep(a, "finalize", nil, func() {
		clustertest.WantCommand(t, first, "cluster finalize", 0, fmt.Sprint("the cluster version is ", version.Latest))
	})
	awaitNotFinalized(t, first, false)
	clustertest.WantCommand(t, first, "queue replay "+queue+" replayed --until 0s", 0, "replayed 3 messages")

	halt(a, first)
	first.Binary = old
	refusal := fmt.Sprint("unsupported cluster version ", version.Latest)
	if err := first.Run(); err == nil || !strings.Contains(err.Error(), refusal) {
		t.Errorf("start of the earlier build after finalize: got %v, want %q", err, refusal)
	}
	first.Binary = present
	harness.Must(t, first.Run())
	resume(a, first)

	wantStoredWithEveryProtocol(t, first, queue)
	clustertest.ReadBulk(t, first, bulk)
	a.Verify()
}

// awaitNotFinalized waits until a node warns that the upgrade is not finalized, or does not.
func awaitNotFinalized(t *testing.T, n *harness.Node, want bool) {
	t.Helper()
	wait.Equal(wait.Within(t, clustertest.RecoveryTimeout), "the problem not_finalized is listed", want, func() bool {
		list, err := n.API().Problems()
		harness.Must(t, err)
		return slices.ContainsFunc(list, func(p harness.Problem) bool { return p.Kind == "not_finalized" })
	})
}

// storeWithEveryProtocol stores what the load does not: a backlog from AMQP 0-9-1, AMQP 1.0 and STOMP in the returned
// queue, a retained MQTT message, and the backlog of an offline MQTT session.
func storeWithEveryProtocol(t *testing.T, n *harness.Node) (queue string) {
	t.Helper()
	queue = clustertest.NewHoldingClient(t, n, clustertest.QuorumQueue, "AMQP 0-9-1").Queue

	_, session, err := n.OpenAMQP10(t, harness.ClusterUser, harness.ClusterPassword)
	harness.Must(t, err)
	sender, err := session.NewSender(t.Context(), "/queues/"+queue, nil)
	harness.Must(t, err)
	message := amqp10.NewMessage([]byte("AMQP 1.0"))
	message.Header = &amqp10.MessageHeader{Durable: true}
	harness.Must(t, harness.SendAccepted(t.Context(), sender, message))

	socket, err := net.Dial("tcp", n.STOMP)
	harness.Must(t, err)
	defer socket.Close()
	stomp := stomptest.NewClient(socket)
	_, err = stomp.Connect(t.Context(), "login", harness.ClusterUser, "passcode", harness.ClusterPassword)
	harness.Must(t, err)
	harness.Must(t, stomp.Call(t.Context(), "SEND", "STOMP", "destination", "/amq/queue/"+queue, "persistent", "true"))

	device := connectDevice(t, n, "offline", nil)
	clustertest.Done(t, device.Subscribe("upgrade/command", 1, nil))
	device.Disconnect(0)
	backend := connectDevice(t, n, "backend", nil)
	defer backend.Disconnect(0)
	clustertest.Done(t, backend.Publish("upgrade/command", 1, false, "waiting"))
	clustertest.Done(t, backend.Publish("upgrade/state", 1, true, "retained"))
	return queue
}

// wantStoredWithEveryProtocol reads what storeWithEveryProtocol has stored.
func wantStoredWithEveryProtocol(t *testing.T, n *harness.Node, queue string) {
	t.Helper()
	channel := clustertest.OpenAMQP(t, n, false).Channel
	for _, want := range []string{"AMQP 0-9-1", "AMQP 1.0", "STOMP"} {
		if d, _, err := channel.Get(queue, true); err != nil || string(d.Body) != want {
			t.Errorf("got %q, %v from the queue, want %q", d.Body, err, want)
		}
	}

	payloads := make(chan string, 2)
	device := connectDevice(t, n, "offline", func(_ mqtt.Client, m mqtt.Message) { payloads <- string(m.Payload()) })
	defer device.Disconnect(0)
	if got := harness.Receive(t, payloads); got != "waiting" {
		t.Errorf("got %q from the session's backlog, want %q", got, "waiting")
	}

	clustertest.Done(t, device.Subscribe("upgrade/state", 1, nil))
	if got := harness.Receive(t, payloads); got != "retained" {
		t.Errorf("got the retained message %q, want %q", got, "retained")
	}
}

// connectDevice connects an MQTT client with a persistent session. receive may be nil.
func connectDevice(t *testing.T, n *harness.Node, id string, receive mqtt.MessageHandler) mqtt.Client {
	t.Helper()
	c := mqtt.NewClient(clustertest.Options311(n, id).SetCleanSession(false).SetDefaultPublishHandler(receive))
	clustertest.Done(t, c.Connect())
	return c
}
