package clustertest

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// WantCommand runs a CLI command on n and checks its exit code and a part of its output.
func WantCommand(t *testing.T, n *harness.Node, line string, code int, texts ...string) {
	t.Helper()
	out, got := Command(t, n, line)
	missing := slices.ContainsFunc(texts, func(text string) bool { return !strings.Contains(out, text) })
	if got != code || missing {
		t.Fatalf("%s: got exit code %d and output %q, want %d and %q", line, got, out, code, texts)
	}
}

// PublishBody publishes one confirmed message to each queue through n.
func PublishBody(t *testing.T, n *harness.Node, body string, queues ...string) {
	t.Helper()
	c := OpenAMQP(t, n, true)
	for _, queue := range queues {
		harness.PublishConfirmed(t, c.Channel, "", queue, amqp.Publishing{DeliveryMode: amqp.Persistent, Body: []byte(body)})
	}
}

// WantBodies takes all messages of a queue through n and compares their bodies.
func WantBodies(t *testing.T, n *harness.Node, queue string, want ...string) {
	t.Helper()
	c := OpenAMQP(t, n, false)

	var got []string
	for {
		d, ok, err := c.Channel.Get(queue, true)
		harness.Must(t, err)
		if !ok {
			break
		}
		got = append(got, string(d.Body))
	}

	if !slices.Equal(got, want) {
		t.Errorf("messages of queue %s = %q, want %q", queue, got, want)
	}
}

// AwaitLeaders waits until n knows a leader of every group that is not one of the dead nodes.
func (a *Fixture) AwaitLeaders(n *harness.Node, dead ...*harness.Node) {
	a.T.Helper()
	wait.For(wait.Within(a.T, RecoveryTimeout), "every group has a live leader", func() bool {
		s, err := n.Status()
		return err == nil && !slices.ContainsFunc(s.Groups, func(g harness.StatusGroup) bool {
			return g.Leader == "" || slices.ContainsFunc(dead, func(d *harness.Node) bool {
				return g.Leader == strconv.Itoa(d.ID)
			})
		})
	})
}

// DeclareSpread declares count queues through n and returns their names by data group.
func (a *Fixture) DeclareSpread(n *harness.Node, prefix string, count int) map[uint32][]string {
	a.T.Helper()
	c := OpenAMQP(a.T, n, false)

	queues := map[uint32][]string{}
	for i := range count {
		name := fmt.Sprint(prefix, i)
		harness.Declare(a.T, c.Channel, name)
		group := a.QueueGroup(name)
		queues[group] = append(queues[group], name)
	}
	return queues
}
