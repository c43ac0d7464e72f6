// Package waiting tests that confirmed messages wait instead of being discarded: beyond the default delivery limit, and
// as dead letters or due messages whose target is full. It also tests that order, length limits, moves and deletions take
// account of the messages that wait. Each test runs on one node and on three.
package waiting

import (
	"cmp"
	"fmt"
	"net/http"
	"strconv"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// A site is a broker of one or three nodes, with a channel that has confirms.
type site struct {
	t       *testing.T
	cluster *harness.Cluster
	node    *harness.Node
	ch      *amqp.Channel
}

func onOneNodeAndThree(t *testing.T, test func(t *testing.T, s *site)) {
	slow.Skip(t)
	for _, nodes := range []int{1, 3} {
		t.Run(fmt.Sprint(nodes, " nodes"), func(t *testing.T) {
			cluster := harness.StartCluster(t, harness.ClusterConfig{
				Nodes:      nodes,
				Guest:      true,
				DataGroups: min(nodes, 2),
				Args:       []string{"--cluster-heartbeat", "3s"}, // makes elections rare on a busy machine
			})
			s := &site{t: t, cluster: cluster, node: cluster.Nodes[0]}
			s.pinLeaders()
			s.connect()
			test(t, s)
		})
	}
}

// pinLeaders keeps the balancer from moving the leaders, because a new leader may repeat dead letters.
func (s *site) pinLeaders() {
	if len(s.cluster.Nodes) == 1 {
		return
	}

	status, err := s.node.Status()
	harness.Must(s.t, err)
	for _, g := range status.Groups {
		leader := s.cluster.Nodes[int(g.Group)%len(s.cluster.Nodes)]
		wait.NoError(s.t, "the move of the leader", func() error { return leader.LeadGroup(g.Group) })
	}
}

func (s *site) connect() {
	_, s.ch = s.node.DialAMQP(s.t)
	harness.Must(s.t, s.ch.Confirm(false))
}

// changeLeader restarts a single node. In a cluster, it moves the leader of a queue away and back.
func (s *site) changeLeader(queue string) {
	s.t.Helper()
	if len(s.cluster.Nodes) == 1 {
		_, err := s.node.Stop()
		harness.Must(s.t, cmp.Or(err, s.node.Run(), s.cluster.WaitHealthy(harness.Timeout)))
		s.connect()
		return
	}

	group, err := s.node.QueueGroup(queue)
	harness.Must(s.t, err)
	leader, err := s.cluster.GroupLeader(group, harness.Timeout)
	harness.Must(s.t, err)
	for _, next := range []*harness.Node{s.cluster.Nodes[leader.ID%len(s.cluster.Nodes)], leader} {
		wait.NoError(s.t, "the move of the leader", func() error { return next.LeadGroup(group) })
	}
}

func (s *site) declare(queue string, arguments amqp.Table) {
	s.t.Helper()
	_, err := s.ch.QueueDeclare(queue, true, false, false, false, arguments)
	harness.Must(s.t, err)
}

// publish sends count messages whose bodies are their numbers, and waits for their confirms. headers may be nil.
func (s *site) publish(exchange, key string, count int, headers amqp.Table) {
	s.t.Helper()
	var confirms []*amqp.DeferredConfirmation
	for i := range count {
		confirm, err := s.ch.PublishWithDeferredConfirm(exchange, key, false, false,
			amqp.Publishing{Body: []byte(strconv.Itoa(i)), Headers: headers, DeliveryMode: amqp.Persistent})
		harness.Must(s.t, err)
		confirms = append(confirms, confirm)
	}
	for i, confirm := range confirms {
		if !confirm.Wait() {
			s.t.Fatalf("message %d was refused", i)
		}
	}
}

// work passes the deliveries of a queue to handle until that returns false, and then closes its connection.
func (s *site) work(queue string, prefetch int, handle func(amqp.Delivery) (more bool)) {
	s.t.Helper()
	conn, ch := s.node.DialAMQP(s.t)
	harness.Must(s.t, ch.Qos(prefetch, 0, false))
	deliveries, err := ch.Consume(queue, "", false, false, false, false, nil)
	harness.Must(s.t, err)

	for handle(harness.Receive(s.t, deliveries)) {
	}
	harness.Must(s.t, conn.Close())
}

// drain acknowledges messages until it has had count different ones.
func (s *site) drain(queue string, count int) {
	s.t.Helper()
	seen := map[string]bool{}
	s.work(queue, 100, func(d amqp.Delivery) bool {
		seen[string(d.Body)] = true
		harness.Must(s.t, d.Ack(false))
		return len(seen) < count
	})
}

func (s *site) reject(queue string, count int) {
	s.t.Helper()
	s.work(queue, 100, func(d amqp.Delivery) bool {
		harness.Must(s.t, d.Reject(false))
		count--
		return count > 0
	})
}

type backlog struct {
	Ready   int `json:"messages_ready"`
	Unacked int `json:"messages_unacknowledged"`
	Delayed int `json:"messages_delayed"`
}

func (s *site) backlog(queue string) (b backlog) {
	if s.node.Get("/api/queues/%2F/"+queue, &b) != nil {
		return backlog{Ready: -1}
	}
	return b
}

func (s *site) await(queue string, want backlog) {
	s.t.Helper()
	wait.Equal(s.t, "the backlog of "+queue, want, func() backlog { return s.backlog(queue) })
}

func (s *site) setPolicy(queue string, definition map[string]any) {
	s.t.Helper()
	s.node.API().Must(s.t, http.MethodPut, "policies/%2F/"+queue,
		map[string]any{"pattern": "^" + queue + "$", "apply-to": "queues", "definition": definition})
}

func (s *site) deletePolicy(queue string) {
	s.t.Helper()
	s.node.API().Must(s.t, http.MethodDelete, "policies/%2F/"+queue, nil)
}

// discards returns the discards of all nodes for a reason.
func (s *site) discards(reason string) (n int) {
	for _, node := range s.cluster.Nodes {
		n += node.Discards(s.t)[reason]
	}
	return n
}

// command runs trivium, which must succeed and print the texts in want.
func (s *site) command(args []string, want ...string) {
	s.t.Helper()
	harness.ExpectOutput(s.t, 0, append(args, "--url", "http://"+s.node.HTTP), want...)
}
