package mqtt

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/failures/cluster/clustertest"
	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
	packet "github.com/trivium-mq/trivium/protocols/mqtt/wire"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire/wiretest"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

// windowOf is how many publishes a streamer has in flight.
const windowOf = 20

// streamer is a pipelining MQTT 5 publisher. Like common libraries, it treats any ack as
// success and resends unacked messages after reconnecting.
type streamer struct {
	t     *testing.T
	node  *harness.Node
	id    string // the client ID
	topic string
	qos   byte

	next     int
	under    []streamed // in the order of their numbers
	answered []int
	count    atomic.Int64

	mu      sync.Mutex
	refused map[string]int // answers that are no success
	ended   map[string]int // how connections have ended
}

type streamed struct {
	id       uint16
	n        int
	released bool // PUBREC has come
}

// run publishes until ctx ends, and then until all is answered.
func (s *streamer) run(ctx context.Context) {
	for ctx.Err() == nil || len(s.under) > 0 {
		if err := s.connection(ctx); err != nil {
			s.mu.Lock()
			s.ended[err.Error()]++
			s.mu.Unlock()
			wakeup.Sleep(ctx, clustertest.Retry)
		}
	}
}

// connection is one connection of the session.
func (s *streamer) connection(ctx context.Context) error {
	conn, err := net.DialTimeout("tcp", s.node.MQTT, 3*time.Second)
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close() }()
	rd := packet.NewReader(conn, 1<<20)
	connect := wiretest.ConnectRequest{
		Version:       packet.V5,
		ClientID:      s.id,
		SessionExpiry: 600,
		HasUser:       true,
		User:          harness.ClusterUser,
		HasPassword:   true,
		Password:      []byte(harness.ClusterPassword),
	}

	out := connect.Append(nil)
	for i := range s.under {
		out = s.appendTo(out, &s.under[i], true)
	}
	for {
		for ctx.Err() == nil && len(s.under) < windowOf {
			s.under = append(s.under, streamed{id: uint16(s.next%1000 + 1), n: s.next})
			s.next++
			out = s.appendTo(out, &s.under[len(s.under)-1], false)
		}

		if len(s.under) == 0 {
			_, err = conn.Write(packet.AppendDisconnect(nil, packet.V5, packet.Success, ""))
			return err
		}

		if _, err := conn.Write(out); err != nil {
			return err
		}
		if out, err = s.read(conn, rd); err != nil {
			return err
		}
		wakeup.Sleep(ctx, 10*time.Millisecond)
	}
}

// appendTo appends the PUBLISH or PUBREL for p.
func (s *streamer) appendTo(b []byte, p *streamed, again bool) []byte {
	if p.released {
		return packet.AppendAck(b, packet.Pubrel, packet.V5, p.id, packet.Success)
	}
	f := packet.Frame{
		Version: packet.V5,
		QoS:     s.qos,
		Dup:     again,
		ID:      p.id,
		Topic:   []byte(s.topic),
		Payload: fmt.Appendf(nil, "%s:%d",
			s.topic, p.n),
	}

	whole, _, _ := f.Append(nil)
	return append(b, whole...)
}

// read processes incoming packets and returns the responses to send.
func (s *streamer) read(conn net.Conn, rd *packet.Reader) (out []byte, err error) {
	if err := conn.SetReadDeadline(time.Now().Add(clustertest.RecoveryTimeout)); err != nil {
		return nil, err
	}
	if _, err := rd.Fill(); err != nil {
		return nil, errors.New("cut off")
	}
	for {
		first, body, ok, err := rd.Take()
		if err != nil || !ok {
			return out, err
		}
		switch pt := first >> 4; pt {
		case packet.Connack:
			a, err := wiretest.ParseConnack(packet.V5, body)
			if err != nil {
				return nil, err
			}
			if a.Code != packet.Success {
				return nil, fmt.Errorf("CONNACK 0x%02x", a.Code)
			}
		case packet.Disconnect:
			d, err := packet.ParseDisconnect(packet.V5, body)
			if err != nil {
				return nil, err
			}
			return nil, fmt.Errorf("DISCONNECT 0x%02x", d.Code)
		case packet.Puback, packet.Pubrec, packet.Pubcomp:
			id, code, err := packet.ParseAck(pt, packet.V5, body)
			if err != nil {
				return nil, err
			}
			out = s.answer(out, pt, id, code)
		default:
			return nil, fmt.Errorf("packet %d", pt)
		}
	}
}

// answer takes in an answer to a publish.
func (s *streamer) answer(out []byte, pt byte, id uint16, code packet.Code) []byte {
	i := slices.IndexFunc(s.under, func(p streamed) bool { return p.id == id })
	if i < 0 {
		s.t.Errorf("%s: an answer to no publish", s.topic)
		return out
	}

	if code >= packet.UnspecifiedError && (pt != packet.Pubcomp || code != packet.PacketIDNotFound) {
		s.mu.Lock()
		s.refused[fmt.Sprintf("0x%02x", code)]++
		s.mu.Unlock()
	}

	p := &s.under[i]
	if pt == packet.Pubrec && code < packet.UnspecifiedError {
		p.released = true
		return s.appendTo(out, p, false)
	}

	s.answered = append(s.answered, p.n)
	s.count.Add(1)
	s.under = slices.Delete(s.under, i, i+1)
	return out
}

// WaitProgress waits until more is answered.
func (s *streamer) waitProgress() {
	s.t.Helper()
	from := s.count.Load()
	wait.Above(wait.Within(s.t, clustertest.RecoveryTimeout), s.topic+" goes on", from+2*windowOf, func() int64 { return s.count.Load() })
}

// A step-down neither refuses QoS 1 or 2 publishes nor closes their connections: the next leader
// stores those in flight. Every acked message is stored, exactly once with QoS 2.
func TestStepDownRefusesNoMQTTPublish(t *testing.T) {
	clustertest.RequireNemeses(t)
	c := harness.StartCluster(t, harness.ClusterConfig{Nodes: 3})

	harness.Must(t, c.WaitHealthy(clustertest.RecoveryTimeout))
	leader, err := c.Leader(clustertest.RecoveryTimeout)
	harness.Must(t, err)
	q := clustertest.OpenAMQP(t, leader, false)
	_, err = q.Channel.QueueDeclare("q", true, false, false, false, nil)
	harness.Must(t, err)
	harness.Must(t, q.Channel.QueueBind("q", "down.#", "amq.topic", false, nil))
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	var list []*streamer
	var running sync.WaitGroup
	for _, n := range c.Nodes {
		for qos := byte(1); qos <= 2; qos++ {
			s := &streamer{
				t:       t,
				node:    n,
				topic:   fmt.Sprintf("down/%d/%d", n.ID, qos),
				qos:     qos,
				refused: map[string]int{},
				ended:   map[string]int{},
			}

			s.id = homeClientID(t, n, s.topic)
			list = append(list, s)
			running.Go(func() { s.run(ctx) })
		}
	}

	all := func() {
		t.Helper()
		for _, s := range list {
			s.waitProgress()
		}
	}

	all()
	loseMajority(t, c)
	all()
	harness.Must(t, c.WaitHealthy(clustertest.RecoveryTimeout))
	leader, err = c.Leader(clustertest.RecoveryTimeout)
	harness.Must(t, err)
	harness.Must(t, leader.Pause())
	_, err = c.NextLeader(leader, clustertest.RecoveryTimeout)
	harness.Must(t, err)
	harness.Must(t, leader.Continue())
	all()
	stop()
	running.Wait()
	for _, s := range list {
		t.Logf("%s: %d answered, ended: %v", s.topic, len(s.answered), s.ended)
		if len(s.refused) > 0 {
			t.Errorf("%s was refused: %v", s.topic, s.refused)
		}
		if len(s.ended) > 0 {
			t.Errorf("connections of %s: got %v ended, want none", s.topic, s.ended)
		}
	}
	checkStreams(t, c.Nodes[0], list)
}

// loseMajority pauses the followers until the leader steps down.
func loseMajority(t *testing.T, c *harness.Cluster) {
	t.Helper()
	leader, err := c.Leader(clustertest.RecoveryTimeout)
	harness.Must(t, err)
	others := slices.DeleteFunc(slices.Clone(c.Nodes), func(n *harness.Node) bool { return n == leader })
	for _, n := range others {
		harness.Must(t, n.Pause())
	}

	wait.For(wait.Within(t, clustertest.RecoveryTimeout), "node reports not ready", func() bool { return clustertest.NotReady(leader) })
	for _, n := range others {
		harness.Must(t, n.Continue())
	}
	_, err = c.Leader(clustertest.RecoveryTimeout)
	harness.Must(t, err)
}

// checkStreams verifies that the queue holds every acked message.
func checkStreams(t *testing.T, n *harness.Node, list []*streamer) {
	t.Helper()
	c := clustertest.OpenAMQP(t, n, false)

	stored := map[string]map[int]int{}
	q, err := c.Channel.QueueDeclarePassive("q", true, false, false, false, nil)
	harness.Must(t, err)
	messages, err := c.Channel.Consume("q", "", true, false, false, false, nil)
	harness.Must(t, err)

	for range q.Messages {
		m := harness.Receive(t, messages)
		topic, number, _ := strings.Cut(string(m.Body), ":")
		i, err := strconv.Atoi(number)
		harness.Must(t, err)
		if stored[topic] == nil {
			stored[topic] = map[int]int{}
		}
		stored[topic][i]++
	}

	for _, s := range list {
		for _, i := range s.answered {
			if n := stored[s.topic][i]; n == 0 || n > 1 && s.qos == 2 {
				t.Errorf("%s: acked message %d is stored %d times", s.topic, i, n)
			}
		}
	}
}
