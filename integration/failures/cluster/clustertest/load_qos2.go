package clustertest

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"math"
	"net"
	"slices"
	"time"

	"github.com/eclipse/paho.golang/packets"

	"github.com/trivium-mq/trivium/integration/failures/cluster/history"
	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

const (
	// exactTopic is the MQTT topic of the QoS 2 publishers.
	exactTopic = "exact"
	// silence is how long a client waits for a packet before it fails over to another node. It
	// is shorter than most pauses.
	silence = 2 * time.Second
	// qos2Window is the number of packet IDs of a publisher. Each is reused right after PUBCOMP.
	qos2Window = 4
)

// roamer is an MQTT 5 client with a persistent session. When its node stops answering it
// resumes the session on another node and leaves the old connection open meanwhile, so a paused
// node finds stale packets when it continues.
type roamer struct {
	*client
	at      *harness.Node
	conn    net.Conn
	in      *bufio.Reader
	until   time.Time // when it moves on although the node answers
	resumes bool      // the session exists
}

// connect attaches the session on another node.
func (r *roamer) connect() error {
	nodes := r.load.nodes()
	if len(nodes) > 1 {
		nodes = slices.DeleteFunc(nodes, func(n *harness.Node) bool { return n == r.at })
	}
	r.at = nodes[r.rng.IntN(len(nodes))]
	conn, err := net.DialTimeout("tcp", r.at.MQTT, 3*time.Second)
	if err != nil {
		return err
	}
	if old := r.conn; old != nil {
		defer old.Close()
	}
	r.epoch++
	r.conn = conn
	r.in = bufio.NewReader(conn)
	r.until = time.Now().Add(r.lifetime())
	expiry, window := uint32(math.MaxUint32), uint16(20)
	if err := r.write(&packets.Connect{
		ProtocolName:    "MQTT",
		ProtocolVersion: 5,
		ClientID:        r.name,
		Properties:      &packets.Properties{SessionExpiryInterval: &expiry, ReceiveMaximum: &window},
		UsernameFlag:    true,
		Username:        harness.ClusterUser,
		PasswordFlag:    true,
		Password:        []byte(harness.ClusterPassword),
	}); err != nil {
		return err
	}

	p, err := r.read(4 * silence)
	if err != nil {
		return err
	}
	ack, ok := p.(*packets.Connack)
	switch {
	case !ok || ack.ReasonCode != 0:
		return fmt.Errorf("CONNECT was answered with %v", p)
	case r.resumes && !ack.SessionPresent:
		r.load.t.Errorf("%s: node %d has lost the session", r.name, r.at.ID)
	}

	r.resumes = true
	return nil
}

func (r *roamer) close() {
	if r.conn != nil {
		_ = r.conn.Close()
	}
}

func (r *roamer) write(p packets.Packet) error {
	_ = r.conn.SetWriteDeadline(time.Now().Add(silence))
	_, err := p.WriteTo(r.conn)
	return err
}

func (r *roamer) read(timeout time.Duration) (packets.Packet, error) {
	_ = r.conn.SetReadDeadline(time.Now().Add(timeout))
	p, err := packets.ReadPacket(r.in)
	if err != nil {
		return nil, err
	}
	return p.Content, nil
}

// qos2Publish is a publish that awaits PUBREC or PUBCOMP.
type qos2Publish struct {
	id       uint16
	payload  string
	outcome  func(history.Outcome) // of the last attempt
	received bool
}

// qos2Publisher relies on its session alone to store each message exactly once in every target.
type qos2Publisher struct {
	roamer
	flights []*qos2Publish // oldest first
	sent    int
}

// publishQoS2 publishes until ctx is done, and then completes the publishes in flight.
func (l *load) publishQoS2(ctx context.Context, c *client) {
	p := &qos2Publisher{roamer: roamer{client: c}}
	defer p.close()
	last, cancel := context.WithCancel(context.Background())
	defer cancel()
	context.AfterFunc(ctx, func() { time.AfterFunc(RecoveryTimeout, cancel) })
	for ctx.Err() == nil || len(p.flights) > 0 && last.Err() == nil {
		if p.connect() != nil || p.run(ctx) != nil {
			wakeup.Sleep(last, Retry)
		}
	}

	if len(p.flights) > 0 {
		l.t.Errorf("%s has %d incomplete QoS 2 publishes", c.name, len(p.flights))
	}
}

// run resends what is in flight (MQTT 4.4) and publishes new messages until ctx is done.
func (p *qos2Publisher) run(ctx context.Context) error {
	p.load.qos2Node.Store(p.at)
	for _, f := range p.flights {
		if err := p.send(f); err != nil {
			return err
		}
	}

	for time.Now().Before(p.until) && (ctx.Err() == nil || len(p.flights) > 0) {
		var err error
		if len(p.flights) < qos2Window && ctx.Err() == nil {
			wakeup.Sleep(ctx, 2*p.load.pace)
			err = p.send(p.next())
		} else {
			err = p.receive()
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (p *qos2Publisher) find(id uint16) int {
	return slices.IndexFunc(p.flights, func(f *qos2Publish) bool { return f.id == id })
}

// next adds a publish with the lowest free packet ID. Refused payloads come first.
func (p *qos2Publisher) next() *qos2Publish {
	f := &qos2Publish{id: 1}
	for p.find(f.id) >= 0 {
		f.id++
	}
	if len(p.pending) > 0 {
		f.payload, p.pending = p.pending[0], p.pending[1:]
	} else {
		f.payload = p.payload()
	}

	p.flights = append(p.flights, f)
	return f
}

// send writes the packet that f is due to send.
func (p *qos2Publisher) send(f *qos2Publish) error {
	if f.received {
		return p.write(&packets.Pubrel{PacketID: f.id})
	}
	resent := f.outcome != nil
	if resent {
		f.outcome(history.Unknown)
	}
	p.sent++
	f.outcome = publishTo(p.load.exact, f.payload, p.client, p.sent)
	return p.write(&packets.Publish{
		Topic:      exactTopic,
		QoS:        2,
		PacketID:   f.id,
		Duplicate:  resent,
		Payload:    []byte(f.payload),
		Properties: &packets.Properties{},
	})
}

// receive handles one packet.
func (p *qos2Publisher) receive() error {
	packet, err := p.read(silence)
	if err != nil {
		return err
	}
	switch ack := packet.(type) {
	case *packets.Pubrec:
		if i := p.find(ack.PacketID); i >= 0 && !p.flights[i].received {
			f := p.flights[i]
			if ack.ReasonCode >= 0x80 { // no target may have it, whatever the earlier attempts
				f.outcome(history.Refused)
				p.pending, p.flights = append(p.pending, f.payload), slices.Delete(p.flights, i, i+1)
				return nil
			}

			f.outcome(history.OK)
			f.received = true
			return p.send(f)
		}
	case *packets.Pubcomp:
		if i := p.find(ack.PacketID); i >= 0 && p.flights[i].received {
			p.flights = slices.Delete(p.flights, i, i+1)
			p.done.Add(1)
			return nil
		}
	case *packets.Disconnect:
		return errDisconnected
	}

	p.load.t.Errorf("%s: unexpected packet from node %d: %v", p.name, p.at.ID, packet)
	return errDisconnected
}

var errDisconnected = errors.New("disconnected")

// qos2Subscriber checks that its session receives each message exactly once.
type qos2Subscriber struct {
	roamer
	topic *history.Topic
	group string
	held  map[uint16]string // payloads that await PUBREL, by packet ID
	seen  map[string]bool
}

// subscribeQoS2 creates a session with one subscription and returns the function that consumes
// from it.
func (l *load) subscribeQoS2(c *client, topic *history.Topic, group, filter string) func(context.Context) {
	l.t.Helper()
	s := &qos2Subscriber{
		roamer: roamer{client: c},
		topic:  topic,
		group:  group,
		held:   map[uint16]string{},
		seen:   map[string]bool{},
	}

	harness.Must(l.t, s.connect())
	harness.Must(l.t, s.write(&packets.Subscribe{
		PacketID:      1,
		Subscriptions: []packets.SubOptions{{Topic: filter, QoS: 2}},
		Properties:    &packets.Properties{},
	}))

	p, err := s.read(RecoveryTimeout)
	if ack, ok := p.(*packets.Suback); !ok || !slices.Equal(ack.Reasons, []byte{2}) {
		l.t.Fatalf("subscribe to %s: got %v, %v; want QoS 2", filter, p, err)
	}

	return func(ctx context.Context) {
		defer s.close()
		for ctx.Err() == nil {
			err := s.connect()
			for err == nil && ctx.Err() == nil && time.Now().Before(s.until) {
				err = s.receive()
			}
			wakeup.Sleep(ctx, Retry)
		}
	}
}

// receive handles one packet.
func (s *qos2Subscriber) receive() error {
	packet, err := s.read(silence)
	if err != nil {
		return err
	}
	switch p := packet.(type) {
	case *packets.Publish:
		payload := string(p.Payload)
		switch held, ok := s.held[p.PacketID]; {
		case p.QoS != 2:
			s.load.t.Errorf("%s: got %s with QoS %d, want 2", s.name, idOf(payload), p.QoS)
		case ok && held != payload:
			s.load.t.Errorf("%s: got %s with packet ID %d, which %s has until PUBREL",
				s.name, idOf(payload), p.PacketID, idOf(held))
		case !ok && s.seen[payload]:
			s.load.t.Errorf("%s: got %s again at %s, from node %d with packet ID %d",
				s.name, idOf(payload), time.Now().Format(time.StampMilli), s.at.ID, p.PacketID)
		case !ok:
			d := s.topic.Deliver(payload, s.group, s.name, true)
			d.Settle()
			d.End()
			s.done.Add(1)
		}
		s.held[p.PacketID], s.seen[payload] = payload, true
		return s.write(&packets.Pubrec{PacketID: p.PacketID})
	case *packets.Pubrel:
		delete(s.held, p.PacketID)
		return s.write(&packets.Pubcomp{PacketID: p.PacketID})
	}
	return errDisconnected
}
