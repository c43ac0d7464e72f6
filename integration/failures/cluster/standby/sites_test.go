// Package standby tests a cluster with a standby at a second site, and its promotion.
package standby

import (
	"errors"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/harness/link"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

const patience = 3 * time.Minute

// sites is a cluster and its standby.
type sites struct {
	*harness.Cluster
	t       *testing.T
	patient testing.TB
	first   *harness.Node
	standby *harness.Node
	// link carries the connections that the cluster opens to the standby. Each Raft group has its own, so a limited rate
	// makes a busy group lag behind the others.
	link *link.Link
}

// startCluster returns sites whose standby has not been started.
func startCluster(t *testing.T, config harness.ClusterConfig) *sites {
	config.Guest = true
	config.Growing = true
	s := &sites{Cluster: harness.StartCluster(t, config), t: t, patient: wait.Within(t, patience), link: link.Start(t)}
	harness.Must(t, s.WaitHealthy(patience))
	s.first = s.Nodes[0]
	s.standby = s.NewStandby("--advertise", s.link.Address)
	s.link.ForwardTo(s.standby.Peers)
	return s
}

func startSites(t *testing.T, config harness.ClusterConfig) *sites {
	s := startCluster(t, config)
	harness.Must(t, s.standby.Run())
	s.catchUp()
	return s
}

func (s *sites) catchUp() {
	s.t.Helper()
	harness.Must(s.t, s.first.WaitStandby(patience))
}

// loseFirstSite ends the cluster, and drops what is on the link.
func (s *sites) loseFirstSite() {
	s.link.Cut(true)
	for _, n := range s.Nodes {
		n.Kill()
	}
}

func promote(t *testing.T, n *harness.Node, flags ...string) (out string, code int) {
	return harness.Command(t, patience, append([]string{"promote", "--data", n.Dir}, flags...)...)
}

func mustPromote(t *testing.T, n *harness.Node, flags ...string) string {
	t.Helper()
	out, code := promote(t, n, flags...)
	if code != 0 {
		t.Fatalf("promote %v = %d, want 0:\n%s", flags, code, out)
	}
	return out
}

// switchTo repeats a planned switch until it succeeds, and waits for the old nodes to stop.
func switchTo(t *testing.T, n *harness.Node, old ...*harness.Node) {
	t.Helper()
	wait.NoError(wait.Within(t, patience), "the planned switch", func() error {
		if out, code := promote(t, n); code != 0 {
			t.Log(out)
			return errors.New(out)
		}
		return nil
	})
	wantStopped(t, old...)
}

// wantStopped waits until nodes have stopped because their cluster was replaced.
func wantStopped(t *testing.T, nodes ...*harness.Node) {
	t.Helper()
	for _, n := range nodes {
		n.ExpectExit()
		wait.Contains(wait.Within(t, patience), "the log of an old node", "has replaced this cluster", n.Output)
		<-n.Ended()
	}
}

func wantRefusedStart(t *testing.T, n *harness.Node, reason string) {
	t.Helper()
	if err := n.Run(); err == nil || !strings.Contains(err.Error(), reason) {
		t.Fatalf("start of node %d = %v, want an error with %q", n.ID, err, reason)
	}
}

// message returns a persistent message with a number, and a body of the given size.
func message(number, size int) amqp.Publishing {
	return amqp.Publishing{DeliveryMode: amqp.Persistent, MessageId: strconv.Itoa(number), Body: harness.Incompressible(size)}
}

// fill declares a queue, and publishes the numbers below count to it.
func fill(t *testing.T, at harness.Addresses, queue string, count, size int, arguments amqp.Table) {
	t.Helper()
	conn, ch := at.DialAMQP(t)
	defer conn.Close()
	_, err := ch.QueueDeclare(queue, true, false, false, false, arguments)
	harness.Must(t, errors.Join(err, ch.Confirm(false)))
	for number := range count {
		harness.PublishConfirmed(t, ch, "", queue, message(number, size))
	}
}

// drain takes the messages of a queue, and returns their numbers.
func drain(t *testing.T, at harness.Addresses, queue string) (numbers []int) {
	t.Helper()
	conn, ch := at.DialAMQP(t)
	defer conn.Close()
	for {
		d, ok, err := ch.Get(queue, true)
		harness.Must(t, err)
		if !ok {
			return numbers
		}
		number, _ := strconv.Atoi(d.MessageId)
		numbers = append(numbers, number)
	}
}

func wantMessages(t *testing.T, at harness.Addresses, queue string, want int) {
	t.Helper()
	if got := len(drain(t, at, queue)); got != want {
		t.Errorf("queue %s has %d messages, want %d", queue, got, want)
	}
}

// status returns the output of `trivium status`.
func (s *sites) status() string {
	out, _ := harness.Command(s.t, patience, "status", "--url", "http://"+s.first.HTTP)
	return out
}

var drillCommand = regexp.MustCompile(`(?m)^  trivium (serve .+)$`)

// startDrill runs the command in the output of a drill, with the standby's variables, and returns the node's addresses.
func (s *sites) startDrill(output string) harness.Addresses {
	find := func(pattern *regexp.Regexp) string {
		match := pattern.FindStringSubmatch(output)
		if match == nil {
			s.t.Fatalf("output of the drill = %q, want a match of %v", output, pattern)
		}
		return match[1]
	}

	p := &harness.Process{Argv: []string{"sh", "-c", `exec "$0" ` + find(drillCommand), harness.Binary(s.t)}, Env: s.standby.Env}
	p.KillOnCleanup(s.t)
	harness.Must(s.t, p.Start())
	return harness.Addresses{AMQP: find(regexp.MustCompile(`--amqp=(\S+)`)), HTTP: find(regexp.MustCompile(`--http=(\S+)`))}
}
