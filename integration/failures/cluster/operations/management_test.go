package operations

import (
	"fmt"
	"maps"
	"net/url"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/failures/cluster/clustertest"
	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// listedQueue is an element of GET /api/queues.
type listedQueue struct {
	Name, State, Leader string
	Members, Online     []string
	DataGroup           int `json:"data_group"`
	Messages, Consumers *int
}

// listedOverview is the response of GET /api/overview.
type listedOverview struct {
	Stats         struct{ Publish int }                        `json:"message_stats"`
	Depth         struct{ Messages int }                       `json:"queue_totals"`
	Objects       struct{ Connections, Consumers, Queues int } `json:"object_totals"`
	MissingNodes  []string                                     `json:"missing_nodes"`
	MissingGroups []int                                        `json:"missing_data_groups"`
}

func apiName(n *harness.Node) string { return "trivium@" + strconv.Itoa(n.ID) }

// declareInEachGroup declares the queues group-1 and so on, each with one message. Every node
// publishes one of them.
func declareInEachGroup(t *testing.T, c *harness.Cluster) (channels []*amqp.Channel) {
	for _, n := range c.Nodes {
		_, ch := n.DialAMQP(t)
		name := fmt.Sprint("group-", n.ID)
		harness.Must(t, ch.Confirm(false))
		_, err := ch.QueueDeclare(name, true, false, false, false, amqp.Table{"x-data-group": int32(n.ID)})
		harness.Must(t, err)
		harness.PublishConfirmed(t, ch, "", name, amqp.Publishing{Body: []byte("x")})
		channels = append(channels, ch)
	}
	return channels
}

// startWithGroups starts a cluster in which every node leads one data group.
func startWithGroups(t *testing.T, nodes int) *harness.Cluster {
	c := harness.StartCluster(t, harness.ClusterConfig{Nodes: nodes, Guest: true})
	harness.Must(t, c.WaitHealthy(clustertest.RecoveryTimeout))
	wait.For(wait.Within(t, clustertest.RecoveryTimeout), "every node to lead a data group", func() bool {
		return !slices.ContainsFunc(c.Nodes, func(n *harness.Node) bool { return n.Metric(t, "trivium_data_groups_led") != 1 })
	})
	return c
}

// TestEveryNodeReportsTheCluster checks that all nodes list the same queues, leaders, consumers and
// connections, that their metrics add up, that one closes another's connection, and that a dead
// node's parts are marked without changing the totals.
func TestEveryNodeReportsTheCluster(t *testing.T) {
	slow.Skip(t)
	c := startWithGroups(t, 3)

	first, last := c.Nodes[0], c.Nodes[2]
	channels := declareInEachGroup(t, c)
	_, err := channels[2].QueueDeclare("private", false, false, true, false, nil)
	harness.Must(t, err)
	for i := range c.Nodes { // at least two of the queues are led by another node
		deliveries, err := channels[1].Consume(fmt.Sprint("group-", i+1),
			fmt.Sprint("tag-", i+1), false, false, false, false, nil)
		harness.Must(t, err)
		harness.Receive(t, deliveries)
	}

	type connection struct{ Name, Node string }
	type consumer struct {
		Tag      string `json:"consumer_tag"`
		Activity string `json:"activity_status"`
	}

	queues, conns := clustertest.Listed[[]listedQueue](
		t,
		first,
		"/api/queues",
	), clustertest.Listed[[]connection](
		t,
		first,
		"/api/connections",
	)
	if len(queues) != 4 || len(conns) != 3 {
		t.Fatalf("got queues %+v and connections %+v, want 4 and 3", queues, conns)
	}

	leaders := map[string]bool{}
	for i, q := range queues[:3] {
		leaders[q.Leader] = true
		if q.State != "running" || q.DataGroup != i+1 || *q.Messages != 1 ||
			*q.Consumers != 1 || len(q.Members) != 3 || len(q.Online) != 3 {
			t.Errorf("got %+v, want a running queue in group %d with 1 message, 1 consumer and 3 members online", q, i+1)
		}
	}

	if got := slices.Sorted(maps.Keys(leaders)); len(got) != 3 || queues[3].Leader != apiName(last) {
		t.Errorf("got the leaders %v and the exclusive queue %+v, want all nodes and node 3", got, queues[3])
	}

	var queueSum, unackedSum float64
	for _, n := range c.Nodes {
		if got := clustertest.Listed[[]listedQueue](t, n, "/api/queues"); !reflect.DeepEqual(got, queues) {
			t.Errorf("queues on node %d: got %+v, want %+v", n.ID, got, queues)
		}
		if got := clustertest.Listed[[]connection](t, n, "/api/connections"); !slices.Equal(got, conns) {
			t.Errorf("connections on node %d: got %+v, want %+v", n.ID, got, conns)
		}
		if got, want := clustertest.Listed[[]consumer](t, n, "/api/consumers"), []consumer{
			{"tag-1", "up"}, {"tag-2", "up"}, {"tag-3", "up"},
		}; !slices.Equal(got, want) {
			t.Errorf("consumers on node %d: got %+v, want %+v", n.ID, got, want)
		}
		if got := clustertest.Listed[struct{ Messages []any }](t, n, "/api/logs/%2F/group-1/messages"); len(got.Messages) != 1 {
			t.Errorf("browsing on node %d: got %v, want 1 message", n.ID, got)
		}

		o := clustertest.Listed[listedOverview](t, n, "/api/overview")
		if o.Stats.Publish != 3 || o.Depth.Messages != 3 || o.Objects.Connections != 3 ||
			o.Objects.Consumers != 3 || o.Objects.Queues != 4 || o.MissingNodes != nil {
			t.Errorf("overview on node %d: got %+v, want 3 publishes, messages, connections and consumers, and 4 queues", n.ID, o)
		}
		queueSum, unackedSum = queueSum+n.Metric(t, "trivium_queues"), unackedSum+n.Metric(t, "trivium_queue_messages_unacked")
	}

	if queueSum != 4 || unackedSum != 3 {
		t.Errorf("sums of the nodes' metrics: got %v queues and %v unacknowledged messages, want 4 and 3", queueSum, unackedSum)
	}

	closed := channels[1].NotifyClose(make(chan *amqp.Error, 1))
	victim := conns[slices.IndexFunc(conns, func(x connection) bool { return x.Node == apiName(c.Nodes[1]) })]
	harness.Must(t, first.Delete("/api/connections/"+url.PathEscape(victim.Name)))
	if reason := harness.Receive(t, closed); reason == nil || !strings.Contains(reason.Reason, "Closed via management plugin") {
		t.Errorf("closing node 2's connection through node 1: got %v, want the operator's reason", reason)
	}

	harness.WaitToken(t, first.DialMQTT(t, "device").Subscribe("commands/#", 1, nil))
	for _, n := range c.Nodes {
		got := clustertest.Listed[[]struct {
			Subscriptions int
			Connection    string `json:"connection_name"`
		}](t, n, "/api/mqtt/sessions")
		if len(got) != 1 || got[0].Subscriptions != 1 || !strings.HasSuffix(got[0].Connection, first.MQTT) {
			t.Errorf("MQTT sessions on node %d: got %+v, want one with 1 subscription, connected to node 1", n.ID, got)
		}
	}

	// The exclusive queues of a killed node are deleted within milliseconds, whereas those of a silent node stay for a while.
	harness.Must(t, last.Pause())
	queues = clustertest.Listed[[]listedQueue](t, first, "/api/queues")
	if q := queues[len(queues)-1]; q.Name != "private" || q.State != "down" || q.Leader != "" || q.Messages != nil {
		t.Errorf("the silent node's exclusive queue: got %+v, want it down, without a leader and counts", q)
	}

	last.Kill()
	wait.For(wait.Within(t, clustertest.RecoveryTimeout), "the other queues to run again", func() bool {
		if o := clustertest.Listed[listedOverview](t, first, "/api/overview"); o.Stats.Publish != 3 || o.Depth.Messages != 3 {
			t.Fatalf("overview during the failover: got %+v, want 3 publishes and 3 messages", o)
		}
		return !slices.ContainsFunc(clustertest.Listed[[]listedQueue](t, first, "/api/queues")[:3], func(q listedQueue) bool {
			return q.State != "running" || len(q.Online) != 2
		})
	})
}

// TestDeadGroupIsMarked checks that the queue of a data group without a quorum is listed as down,
// promptly, and that the totals keep its last known messages.
func TestDeadGroupIsMarked(t *testing.T) {
	clustertest.RequireNemeses(t)
	c := startWithGroups(t, 5)

	declareInEachGroup(t, c)
	doomed := clustertest.Listed[listedQueue](t, c.Nodes[0], "/api/queues/%2F/group-1").Members[:2]
	survivor := c.Nodes[slices.IndexFunc(c.Nodes, func(n *harness.Node) bool { return !slices.Contains(doomed, apiName(n)) })]
	clustertest.Listed[listedOverview](t, survivor, "/api/overview")
	for _, n := range c.Nodes {
		if slices.Contains(doomed, apiName(n)) {
			n.Kill()
		}
	}

	wait.For(wait.Within(t, clustertest.RecoveryTimeout), "a prompt listing with the queue down", func() bool {
		var queues []listedQueue
		start := time.Now()
		err := survivor.Get("/api/queues", &queues)
		return err == nil && time.Since(start) < time.Second && len(queues) == 5 &&
			queues[0].State == "down" && queues[0].Messages == nil &&
			len(queues[0].Online) == 1 && slices.ContainsFunc(queues, func(q listedQueue) bool { return q.State == "running" })
	})
	if o := clustertest.Listed[listedOverview](t, survivor, "/api/overview"); o.Stats.Publish != 5 ||
		o.Depth.Messages != 5 || !slices.Contains(o.MissingGroups, 1) {
		t.Errorf("overview: got %+v, want 5 publishes, 5 messages and group 1 missing", o)
	}
}
