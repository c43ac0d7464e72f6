package mqtt

import (
	"net"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire/wiretest"
)

// rig is a server on a fake kernel.
type rig struct {
	t    testing.TB
	node *fakeNode
	srv  *Server
	wg   sync.WaitGroup
	ends []net.Conn

	version byte // of the clients that request and durable describe
}

func newRig(t testing.TB, l Limits) *rig { return newRigFor(t, wire.V5, l) }

// newRigFor returns a rig for a test that runs in both versions. Such a test describes its clients in the terms of MQTT 5,
// and connect translates them.
func newRigFor(t testing.TB, version byte, l Limits) *rig {
	if version == wire.V311 {
		l.InFlight311 = l.withDefaults().InFlight
	}

	n := &fakeNode{sessions: map[string]*fakeSession{}}
	n.counters.Discards = kernel.NewDiscards(zerolog.Nop())

	r := &rig{t: t, node: n, srv: newServer(n, l, zerolog.Nop()), version: version}
	t.Cleanup(func() {
		for _, c := range r.ends {
			_ = c.Close()
		}
		r.wg.Wait()
	})
	return r
}

func (r *rig) session(id string) *fakeSession {
	r.node.mu.Lock()
	defer r.node.mu.Unlock()
	return r.node.sessions[id]
}

func (r *rig) consumer(id, filter string) *fakeConsumer {
	s := r.session(id)
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.subscribers[filter]
}

// peer is the client side of a connection, at the packet level.
type peer struct {
	t       testing.TB
	c       net.Conn
	rd      *wire.Reader
	version byte
}

func (r *rig) dial() *peer {
	a, b := net.Pipe()
	r.wg.Go(func() {
		defer func() { _ = b.Close() }()
		r.srv.handle(b, func() {})
	})
	r.ends = append(r.ends, a)
	return &peer{t: r.t, c: a, rd: wire.NewReader(a, 16<<20)}
}

// request returns the CONNECT of a session that ends with its connection.
func (r *rig) request(id string) wiretest.ConnectRequest {
	return wiretest.ConnectRequest{Version: r.version, ClientID: id}
}

// connect dials and connects; it returns the CONNACK.
func (r *rig) connect(req wiretest.ConnectRequest) (*peer, *wire.ConnectAnswer) {
	r.t.Helper()
	if r.version == wire.V311 {
		req.Clean = req.SessionExpiry == 0

		// The window is a setting of the server, so all clients of such a test must ask for the same.
		if window := int(req.ReceiveMaximum); window != 0 && window != r.srv.limits.InFlight311 {
			r.srv.limits.InFlight311 = window
		}
	}

	p := r.dial()
	p.version = req.Version
	p.send(req.Append(nil))
	a, err := wiretest.ParseConnack(req.Version, p.want(wire.Connack))
	if err != nil {
		r.t.Fatal(err)
	}
	return p, a
}

func (p *peer) send(b []byte) {
	p.t.Helper()
	_ = p.c.SetWriteDeadline(time.Now().Add(30 * time.Second))
	if _, err := p.c.Write(b); err != nil {
		p.t.Fatalf("write % x: %v", b, err)
	}
}

// next returns the next packet, or first 0 at the end of the connection.
func (p *peer) next() (first byte, body []byte) {
	p.t.Helper()
	for {
		first, body, ok, err := p.rd.Take()
		if err != nil {
			p.t.Fatal(err)
		}
		if ok {
			return first, slices.Clone(body)
		}
		if _, err := p.rd.Fill(); err != nil {
			return 0, nil
		}
	}
}

func (p *peer) want(pt byte) []byte {
	p.t.Helper()
	first, body := p.next()
	if first>>4 != pt {
		p.t.Fatalf("got packet %d (% x), want %d", first>>4, body, pt)
	}
	return body
}

// wantEnd checks that the connection closes, in MQTT 5 after a DISCONNECT with the code.
func (p *peer) wantEnd(code wire.Code) {
	p.t.Helper()
	first, body := p.next()
	if p.version == wire.V5 && code != wire.Success {
		if first>>4 != wire.Disconnect {
			p.t.Fatalf("got packet %d (% x), want DISCONNECT", first>>4, body)
		}
		d, err := wire.ParseDisconnect(wire.V5, body)
		if err != nil || d.Code != code {
			p.t.Fatalf("got DISCONNECT 0x%02x (%s), %v, want 0x%02x", d.Code, d.Reason, err, code)
		}
		first, body = p.next()
	}

	if first != 0 {
		p.t.Fatalf("got packet %d (% x), want the end", first>>4, body)
	}
}

func (p *peer) subscribe(filters ...wire.Filter) []byte {
	p.t.Helper()
	p.send((&wiretest.SubscribeRequest{ID: 7, Filters: filters}).Append(nil, p.version))
	_, codes, err := wiretest.ParseSuback(wire.Suback, p.version, p.want(wire.Suback))
	if err != nil {
		p.t.Fatal(err)
	}
	return codes
}

func (p *peer) wantMessage() wire.Message {
	p.t.Helper()
	first, body := p.next()
	if first>>4 != wire.Publish {
		p.t.Fatalf("got packet %d (% x), want PUBLISH", first>>4, body)
	}

	var m wire.Message
	if err := m.Parse(p.version, first, body); err != nil {
		p.t.Fatal(err)
	}
	return m
}

func publishPacket(version, qos byte, id uint16, topic, payload string, props ...byte) []byte {
	f := wire.Frame{Version: version, QoS: qos, ID: id, Topic: []byte(topic), Payload: []byte(payload), Properties: props}
	b, _, _ := f.Append(nil)
	return b
}
