// Package retention tests that an unacknowledged message keeps only itself on disk, and what each kind of reader sees
// of the gaps behind it.
package retention

import (
	"bytes"
	"fmt"
	"io/fs"
	"path/filepath"
	"strings"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

const (
	mib = 1 << 20
	// A test settles traffic bytes under a limit of 4 MiB or less, and allows that the segments take allowed bytes.
	traffic     = 64 * mib
	allowed     = 20 * mib
	messageSize = 128 << 10
	patience    = 3 * time.Minute
)

var (
	smallLimits = []string{"--retention-budget", "4MiB", "--storage-flush-size", "4MiB"}
	stuckBody   = append([]byte("the stuck job "), harness.Incompressible(3000)...)
)

// site is a cluster with small limits, and a client of its first node.
type site struct {
	*harness.Cluster
	harness.Addresses
	t  *testing.T
	ch *amqp.Channel
}

func startSite(t *testing.T, nodes int) *site {
	t.Helper()
	c := harness.StartCluster(t, harness.ClusterConfig{Nodes: nodes, Guest: true, DataGroups: 1, Args: smallLimits})
	s := &site{Cluster: c, Addresses: c.Nodes[0].Addresses, t: t}
	s.ch = s.channel()
	return s
}

// onOneAndThreeNodes runs a test on both sizes of a cluster.
func onOneAndThreeNodes(t *testing.T, test func(*testing.T, *site)) {
	for _, nodes := range []int{1, 3} {
		t.Run(fmt.Sprint(nodes, " nodes"), func(t *testing.T) {
			t.Parallel()
			test(t, startSite(t, nodes))
		})
	}
}

// channel opens a new connection, and returns a channel in confirm mode.
func (s *site) channel() *amqp.Channel {
	s.t.Helper()
	_, ch := s.DialAMQP(s.t)
	harness.Must(s.t, ch.Confirm(false))
	return ch
}

func (s *site) declare(queue string, args amqp.Table) {
	s.t.Helper()
	_, err := s.ch.QueueDeclare(queue, true, false, false, false, args)
	harness.Must(s.t, err)
}

func (s *site) publish(exchange string, p amqp.Publishing) {
	s.t.Helper()
	p.DeliveryMode = amqp.Persistent
	harness.PublishConfirmed(s.t, s.ch, exchange, "jobs", p)
}

// get waits for a message.
func (s *site) get(ch *amqp.Channel, queue string) (d amqp.Delivery) {
	s.t.Helper()
	wait.For(wait.Within(s.t, patience), "a message in "+queue, func() (ok bool) {
		var err error
		d, ok, err = ch.Get(queue, false)
		harness.Must(s.t, err)
		return ok
	})
	return d
}

// hold publishes the stuck message, and takes it from the queue "jobs" on a new connection.
func (s *site) hold(exchange string) amqp.Delivery {
	s.t.Helper()
	s.publish(exchange, amqp.Publishing{Body: stuckBody})
	return s.get(s.channel(), "jobs")
}

// work publishes messages like p, and acknowledges them in each queue. The default is the queue "jobs".
func (s *site) work(total int, exchange string, p amqp.Publishing, queues ...string) {
	s.t.Helper()
	if len(queues) == 0 {
		queues = []string{"jobs"}
	}

	for range total / messageSize {
		p.Body = harness.Incompressible(messageSize)
		s.publish(exchange, p)
		for _, queue := range queues {
			d := s.get(s.ch, queue)
			if !bytes.Equal(d.Body, p.Body) {
				s.t.Fatalf("queue %s delivered a message of %d bytes, want the one just published", queue, len(d.Body))
			}
			harness.Must(s.t, d.Ack(false))
		}
	}
}

// segmentBytes returns the size of the segment files in a data directory.
func segmentBytes(dir string) (size int64) {
	_ = filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error { // files may be deleted meanwhile
		if err != nil || !strings.Contains(entry.Name(), ".seg") {
			return nil
		}
		if info, err := entry.Info(); err == nil {
			size += info.Size()
		}
		return nil
	})
	return size
}

// awaitSmall waits until the segments of every node are within the allowed size.
func (s *site) awaitSmall() {
	s.t.Helper()
	for _, n := range s.Nodes {
		what := fmt.Sprint("the bytes in the segments of node ", n.ID)
		wait.AtMost(wait.Within(s.t, patience), what, allowed, func() int64 { return segmentBytes(n.Dir) })
	}
}

// restart kills all nodes and starts them again.
func (s *site) restart() {
	s.t.Helper()

	// Closing a channel does not wait for the commit of its acks, but a later publish follows them in the only data group's log.
	harness.Must(s.t, s.ch.Close())
	barrier := s.channel()
	harness.Declare(s.t, barrier, "barrier")
	harness.PublishConfirmed(s.t, barrier, "", "barrier", amqp.Publishing{})

	for _, n := range s.Nodes {
		n.Kill()
	}

	started := make(chan error)
	for _, n := range s.Nodes {
		go func() { started <- n.Run() }()
	}
	for range s.Nodes {
		harness.Must(s.t, <-started)
	}

	wait.NoError(wait.Within(s.t, patience), "an AMQP connection", func() error {
		conn, _, _, err := s.OpenAMQP()
		if err == nil {
			_ = conn.Close()
		}
		return err
	})
	s.ch = s.channel()
}

// wantOnly checks that a queue has these messages and no others, and acknowledges them.
func (s *site) wantOnly(queue string, bodies ...[]byte) {
	s.t.Helper()
	for i, want := range bodies {
		d := s.get(s.ch, queue)
		if !bytes.Equal(d.Body, want) {
			s.t.Fatalf("message %d of %s has %d bytes, want the %d published ones", i, queue, len(d.Body), len(want))
		}
		harness.Must(s.t, d.Ack(false))
	}

	if d, ok, err := s.ch.Get(queue, false); ok || err != nil {
		s.t.Fatalf("a further get from %s = %d bytes, %v, want no message", queue, len(d.Body), err)
	}
}

func (s *site) command(args ...string) string {
	s.t.Helper()
	return harness.ExpectOutput(s.t, 0, append(args, "--url", "http://"+s.HTTP))
}

// awaitProblem waits until the status has a problem of a kind, and returns it.
func (s *site) awaitProblem(kind string) (found harness.Problem) {
	s.t.Helper()
	wait.For(wait.Within(s.t, patience), "a problem of the kind "+kind, func() bool {
		found = s.problem(kind)
		return found.Kind != ""
	})
	return found
}

func (s *site) problem(kind string) harness.Problem {
	s.t.Helper()
	list, err := s.API().Problems()
	harness.Must(s.t, err)
	for _, p := range list {
		if p.Kind == kind {
			return p
		}
	}
	return harness.Problem{}
}
