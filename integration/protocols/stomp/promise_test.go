package stomp

import (
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/stomptest"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

func TestReceiptsKeepTheOrderOfTheSends(t *testing.T) {
	c, queue, ids := dial(t, shared), harness.Name("ordered"), numbers(300)

	// The messages to the topic have no destination, and so have nothing to wait for.
	var frames strings.Builder
	for i, id := range ids {
		frames.WriteString(stomptest.Encode("SEND", "", "destination", []string{queue, "/topic/" + queue}[i%2], "receipt", id))
	}
	c.write(frames.String() + stomptest.Encode("DISCONNECT", "", "receipt", "last"))

	for _, id := range append(ids, "last") {
		want(t, "receipt", c.expect("RECEIPT").Headers["receipt-id"], id)
	}
	c.expectClosed()
}

func TestReceiptCoversEarlierSendsAndSurvivesAPowerCut(t *testing.T) {
	cluster := harness.StartCluster(t, harness.ClusterConfig{Nodes: 1, Guest: true, STOMP: true, Faults: true, LoseUnsynced: true})
	node := cluster.Nodes[0]
	c := dial(t, node.Addresses)
	c.fill("acked", 1)
	c.subscribe("acked", "ack", "client")
	c.call("BEGIN", "transaction", "t")
	c.send("ACK", "", "id", c.expect("MESSAGE").Headers["ack"], "transaction", "t")
	c.send("SEND", "x", "destination", "committed", "transaction", "t")

	c.call("COMMIT", "transaction", "t")
	c.fill("sent", 1000)
	node.Kill()
	harness.Must(t, node.Run())

	for queue, count := range map[string]int{"acked": 0, "committed": 1, "sent": 1000} {
		want(t, "ready messages of "+queue, ready(t, node.Addresses, queue), count)
	}
}

func TestFailoverIsOnlyADelay(t *testing.T) {
	cluster := harness.StartCluster(t, harness.ClusterConfig{Nodes: 3, Guest: true, STOMP: true, DataGroups: 1})
	harness.Must(t, cluster.WaitHealthy(3*harness.Timeout))
	leader, err := cluster.Leader(harness.Timeout)
	harness.Must(t, err)
	follower := cluster.Nodes[leader.ID%3].Addresses
	sender, worker := dial(t, follower), dial(t, follower)
	worker.subscribe("tasks", "ack", "client-individual", "prefetch-count", "10")

	for i, body := range numbers(60) {
		sender.send("SEND", body, "destination", "tasks", "receipt", body)
		want(t, "receipt", sender.expect("RECEIPT").Headers["receipt-id"], body)
		task := worker.expect("MESSAGE")
		want(t, "task", task.Body, body)

		worker.call("BEGIN", "transaction", "t")
		worker.send("SEND", body, "destination", "results", "transaction", "t")
		worker.send("ACK", "", "id", task.Headers["ack"], "transaction", "t")
		if i == 30 {
			leader.Kill()
		}
		worker.call("COMMIT", "transaction", "t")
	}

	worker.call("DISCONNECT")
	want(t, "results", ready(t, follower, "results"), 60)
	want(t, "tasks", ready(t, follower, "tasks"), 0)
}

func TestDiskAlarmDelaysPublishesAndNothingElse(t *testing.T) {
	slow.Skip(t)
	harness.SingleNode(t, "the alarm is raised by filling its volume")
	dir := t.TempDir()
	harness.MountVolume(t, dir, "400m")
	b := harness.StartSTOMP(t, "--data", filepath.Join(dir, "data"))
	worker, leaving := dial(t, b.Addresses), dial(t, b.Addresses)
	worker.fill("jobs", 4)
	worker.publish("results", "first")
	harness.FillVolume(t, filepath.Join(dir, "filler"), 60<<20)
	wait.For(t, "the alarm", func() bool { return b.HasAlarm(t) })

	// A commit without messages does not wait.
	worker.subscribe("jobs", "ack", "client-individual", "prefetch-count", "1")
	worker.call("BEGIN", "transaction", "ack")
	worker.send("ACK", "", "id", worker.expect("MESSAGE").Headers["ack"], "transaction", "ack")
	worker.call("COMMIT", "transaction", "ack")

	// Acks overtake a held message.
	worker.send("SEND", "x", "destination", "results", "receipt", "send")
	worker.call("ACK", "id", worker.expect("MESSAGE").Headers["ack"])

	// A held commit keeps its job, even after UNSUBSCRIBE.
	worker.call("BEGIN", "transaction", "both")
	worker.send("ACK", "", "id", worker.expect("MESSAGE").Headers["ack"], "transaction", "both")
	worker.send("SEND", "x", "destination", "results", "transaction", "both")
	worker.send("COMMIT", "", "transaction", "both", "receipt", "commit")
	worker.call("UNSUBSCRIBE", "id", "0")
	worker.expectNothing()

	// A client that disconnects without waiting loses nothing.
	leaving.send("SEND", "x", "destination", "results")
	leaving.send("DISCONNECT", "")
	harness.Must(t, leaving.socket.Close())
	want(t, "results during the alarm", ready(t, b.Addresses, "results"), 1)

	harness.Must(t, os.Remove(filepath.Join(dir, "filler")))

	for _, id := range []string{"send", "commit"} {
		want(t, "receipt", worker.expect("RECEIPT").Headers["receipt-id"], id)
	}
	worker.call("DISCONNECT")
	awaitReady(t, b.Addresses, "results", 4)
	want(t, "jobs", ready(t, b.Addresses, "jobs"), 1)
}

func TestRateQuotaDelaysMessagesEvenOfAClientThatHasLeft(t *testing.T) {
	slow.Skip(t)
	const rate, count = 50, 200
	b := harness.StartSTOMP(t)
	subscriber := dial(t, b.Addresses)
	subscriber.subscribe("limited")
	b.API().Must(t, "PUT", "quotas", map[string]any{"vhost": "/", "limits": map[string]int{"max-message-rate": rate}})

	c, begin := dial(t, b.Addresses, "heart-beat", "0,1000"), time.Now()
	for _, body := range numbers(count) {
		c.send("SEND", body, "destination", "limited")
	}
	harness.Must(t, c.socket.Close())

	want(t, "bodies", subscriber.bodies(count), numbers(count))
	if took, least := time.Since(begin), count/rate*time.Second/2; took < least {
		t.Errorf("%d messages at %d a second took %v, want at least %v", count, rate, took, least)
	}
}

func TestOpenTransactionsCountAgainstTheTenantsMemory(t *testing.T) {
	slow.Skip(t)
	b := harness.StartSTOMP(t)
	b.API().Must(t, "PUT", "quotas", `{"vhost": "/", "limits": {"max-memory": 16777216}}`)
	frame := stomptest.Encode("SEND", strings.Repeat("x", 32<<10), "destination", "/topic/a", "transaction", "t")

	// The second client has the memory that the first has held.
	for _, frames := range []int{1000, 200} {
		c := dial(t, b.Addresses)
		c.call("BEGIN", "transaction", "t")
		for range frames {
			_, _ = io.WriteString(c.socket, frame) // the broker may have closed the connection
		}

		if frames == 200 {
			c.call("COMMIT", "transaction", "t")
			return
		}
		if detail := c.expectError("precondition_failed").Body; !strings.Contains(detail, "max-memory") {
			t.Errorf("after %d frames: got the error %q, want it to name max-memory", frames, detail)
		}
		c.expectClosed()
	}
}
