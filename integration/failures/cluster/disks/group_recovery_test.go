package disks

import (
	"fmt"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/failures/cluster/clustertest"
	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// On five nodes, a group that has lost two of its replicas continues from the third while the
// other groups serve. The lost replicas hold a message that the survivor lacks. They return
// together while all other nodes are down, and still neither lead the group nor bring it back.
func TestRecoverOneDataGroup(t *testing.T) {
	clustertest.RequireNemeses(t)
	a := clustertest.NewIdleCluster(t, harness.ClusterConfig{Nodes: 5})

	var before harness.Status
	wait.For(wait.Within(t, clustertest.RecoveryTimeout), "each node has three replicas, and the catalog five voters", func() bool {
		var err error
		before, err = a.Cluster.Nodes[0].Status()
		return err == nil && len(before.Groups) == 6 && len(before.Groups[0].Voters) == 5 &&
			!slices.ContainsFunc(before.Nodes, func(n harness.StatusNode) bool { return len(n.Replicas) != 4 })
	})

	a.WaitHealthy()
	queues := a.DeclareSpread(a.Cluster.Nodes[0], "q", 5)
	const group = 5
	queue := queues[group][0]
	var voters []*harness.Node
	for _, name := range before.Groups[group].Voters {
		id, _ := strconv.Atoi(name)
		voters = append(voters, a.Cluster.Nodes[id-1])
	}

	survivor, lost := voters[0], voters[1:]
	rest := slices.DeleteFunc(slices.Clone(a.Cluster.Nodes), func(n *harness.Node) bool { return slices.Contains(lost, n) })
	other := rest[slices.IndexFunc(rest, func(n *harness.Node) bool { return n != survivor })]
	clustertest.WantCommand(t, other, "cluster force-quorum 5 --accept-loss", 1, "has a quorum")

	holder := clustertest.OpenAMQP(t, other, false)
	_, err := holder.Channel.QueueDeclare("held", true, false, false, false, amqp.Table{"x-data-group": group})
	a.Must(err, "declare a queue")
	deliveries, err := holder.Channel.Consume("held", "", false, false, false, false, nil)
	a.Must(err, "consume")
	receive := func(want string) (d amqp.Delivery) {
		t.Helper()
		select {
		case d = <-deliveries:
		case <-time.After(clustertest.RecoveryTimeout):
		}

		if string(d.Body) != want {
			t.Fatalf("the consumer received %q, want %q", d.Body, want)
		}
		return d
	}

	clustertest.PublishBody(t, other, "before", queue)
	a.Must(a.Cluster.SameChecksums(clustertest.RecoveryTimeout), "wait for the followers")
	survivor.Kill()
	a.AwaitLeaders(other, survivor)

	a.WaitAvailable(other)
	clustertest.PublishBody(t, other, "lost", queue, queue, queue, "held")
	held := receive("lost")
	for _, n := range lost {
		n.Kill()
	}
	a.Must(survivor.Run(), "restart the survivor")

	var stopped []uint32
	var serving []string
	for _, g := range before.Groups[1:] {
		if slices.Contains(g.Voters, strconv.Itoa(lost[0].ID)) && slices.Contains(g.Voters, strconv.Itoa(lost[1].ID)) {
			stopped = append(stopped, g.Group)
		} else {
			serving = append(serving, queues[g.Group]...)
		}
	}

	if len(serving) == 0 {
		t.Fatalf("no group of %+v has kept its quorum", before.Groups)
	}
	wait.For(wait.Within(t, clustertest.RecoveryTimeout), "the command names the survivor", func() bool {
		out, code := clustertest.Command(t, other, "cluster force-quorum 5")
		return code == 1 && strings.Contains(out, fmt.Sprintf("would continue from node %d", survivor.ID))
	})

	clustertest.PublishBody(t, other, "during", serving...)
	for _, id := range stopped {
		clustertest.WantCommand(t, other, fmt.Sprintf("cluster force-quorum %d --accept-loss", id), 0, "continues from node")
	}
	clustertest.PublishBody(t, other, "after", queue, "held")

	// The new message has the offset of the lost one, whose ack must not settle it.
	select {
	case d, open := <-deliveries:
		if open {
			t.Fatalf("the consumer that holds a lost message received %q, want it cancelled", d.Body)
		}
	case <-time.After(clustertest.RecoveryTimeout):
		t.Fatal("the consumer that holds a lost message was not cancelled")
	}

	deliveries, err = holder.Channel.Consume("held", "", false, false, false, false, nil)
	a.Must(err, "consume again")
	reused := receive("after")
	a.Must(held.Ack(false), "ack the lost message")
	a.Must(reused.Nack(false, true), "requeue the new message")
	receive("after")

	wait.For(wait.Within(t, clustertest.RecoveryTimeout), "the group has three voters again", func() bool {
		s, err := other.Status()
		return err == nil && len(s.Groups[group].Voters) == 3 && s.Groups[group].Leader != ""
	})

	for _, n := range rest {
		n.Kill()
	}
	a.Must(a.Cluster.RunAll(lost...), "start the lost nodes")

	// Without the catalog the nodes may not know their users, so only the log shows a leader.
	leads := regexp.MustCompile(`failed to (appendEntries|heartbeat) to.* data_group=5 `)
	wait.For(wait.Within(t, clustertest.RecoveryTimeout), "the lost replicas elect a leader among themselves", func() bool {
		return leads.MatchString(lost[0].Output() + lost[1].Output())
	})

	a.Must(a.Cluster.RunAll(rest...), "start the other nodes")
	a.WaitAvailable(lost[0])
	clustertest.PublishBody(t, lost[0], "returned", queue)
	a.WaitHealthy()
	a.Must(a.Cluster.SameChecksums(clustertest.RecoveryTimeout), "compare the replicas")
	clustertest.WantBodies(t, lost[1], queue, "before", "after", "returned")

	for _, name := range serving {
		clustertest.WantBodies(t, lost[1], name, "during")
	}
	for _, n := range lost {
		wait.For(wait.Within(t, clustertest.RecoveryTimeout), "the node reports its stale replica", func() bool {
			log, err := os.ReadFile(n.Logs)
			return err == nil && strings.Contains(string(log), "recovered from another replica")
		})
	}
}
