package transport

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"os"
	"reflect"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
	"github.com/rs/zerolog"

	"github.com/trivium-mq/trivium/storage/raftgroup/transport/memnet"
)

func startMux(t *testing.T, change func(*MuxConfig)) *Mux {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	cfg := MuxConfig{Listener: l, Timeout: 5 * time.Second, Logger: zerolog.Nop()}
	if change != nil {
		change(&cfg)
	}
	m := NewMux(cfg)
	t.Cleanup(func() {
		if err := m.Close(); err != nil {
			t.Error(err)
		}
		if err := m.Close(); !errors.Is(err, ErrClosed) {
			t.Errorf("second Close: got %v, want ErrClosed", err)
		}
	})
	return m
}

// answer responds to the next call that reaches the transport.
func answer(t *testing.T, trans raft.Transport, resp any) {
	t.Helper()
	select {
	case rpc := <-trans.Consumer():
		rpc.Respond(resp, nil)
	case <-time.After(30 * time.Second):
		t.Error("timed out waiting for an RPC")
	}
}

func TestMuxGroups(t *testing.T) {
	a, b := startMux(t, nil), startMux(t, nil)
	to := raft.ServerAddress(b.cfg.Advertise)
	for _, id := range []uint32{1, 2} {
		client, err := a.Group(id, 0)
		if err != nil {
			t.Fatal(err)
		}
		server, err := b.Group(id, 0)
		if err != nil {
			t.Fatal(err)
		}

		if _, err := b.Group(id, 0); err == nil {
			t.Error("opening a second transport for the same group succeeded")
		}
		if _, ok := client.(raft.WithPreVote); !ok {
			t.Error("the transport does not implement raft.WithPreVote")
		}

		done := make(chan struct{})
		go func() {
			defer close(done)
			answer(t, server, &raft.RequestVoteResponse{Term: uint64(id), Granted: true})
		}()

		var resp raft.RequestVoteResponse
		if err := client.RequestVote("b", to, &raft.RequestVoteRequest{}, &resp); err != nil || resp.Term != uint64(id) {
			t.Errorf("group %d: RequestVote() = %+v, %v; want the response of that group", id, resp, err)
		}
		<-done
	}
}

func TestMuxSeparatesEpochs(t *testing.T) {
	a, b := startMux(t, nil), startMux(t, nil)
	call := func(client raft.Transport) error {
		return client.RequestVote("b", raft.ServerAddress(b.cfg.Advertise),
			&raft.RequestVoteRequest{}, &raft.RequestVoteResponse{})
	}

	stale, _ := a.Group(1, 0)
	_, _ = b.Group(1, 1)
	if r, ok := errors.AsType[*Refusal](call(stale)); !ok || r.Code != CodeNoGroup {
		t.Errorf("call to a later epoch: got refusal %v, want CodeNoGroup", r)
	}

	client, _ := a.Group(2, 0)
	server, _ := b.Group(2, 0)
	go answer(t, server, &raft.RequestVoteResponse{})
	if err := call(client); err != nil {
		t.Fatalf("call within an epoch: %v", err)
	}
	a.Fence(2, 1)

	if err := call(client); err == nil {
		t.Error("a call on a pooled connection succeeded after Fence")
	}
	if err := call(client); !errors.Is(err, errFenced) {
		t.Errorf("call on a new connection after Fence: got %v, want errFenced", err)
	}
}

// TestMuxHeartbeat checks that heartbeats go through the Raft main loop rather than the
// fast path.
func TestMuxHeartbeat(t *testing.T) {
	a, b := startMux(t, nil), startMux(t, nil)
	client, _ := a.Group(1, 0)
	server, _ := b.Group(1, 0)
	server.SetHeartbeatHandler(func(raft.RPC) { t.Error("the heartbeat fast-path handler was called") })
	go answer(t, server, &raft.AppendEntriesResponse{Success: true})
	req := raft.AppendEntriesRequest{RPCHeader: raft.RPCHeader{Addr: []byte("a")}, Term: 3}
	var resp raft.AppendEntriesResponse

	if err := client.AppendEntries("b", raft.ServerAddress(b.cfg.Advertise), &req, &resp); err != nil || !resp.Success {
		t.Errorf("heartbeat response = %+v, %v; want success", resp, err)
	}
}

// TestMuxCloseGroup checks that closing a group's transport closes its active
// connections and allows the group to be reopened.
func TestMuxCloseGroup(t *testing.T) {
	a, b := startMux(t, nil), startMux(t, nil)
	client, _ := a.Group(1, 0)
	server, _ := b.Group(1, 0)
	result := make(chan error, 1)
	go func() {
		result <- client.RequestVote("b", raft.ServerAddress(b.cfg.Advertise),
			&raft.RequestVoteRequest{}, &raft.RequestVoteResponse{})
	}()

	<-server.Consumer() // never answered
	if err := client.(raft.WithClose).Close(); err != nil {
		t.Error(err)
	}
	if err := <-result; err == nil {
		t.Error("an in-flight RPC succeeded after its transport closed")
	}

	if _, err := a.Group(1, 0); err != nil {
		t.Error(err)
	}
}

// TestMuxKinds checks that a non-Raft connection is accepted with its hello and that the
// mux consumes none of its payload.
func TestMuxKinds(t *testing.T) {
	a := startMux(t, func(c *MuxConfig) { c.Self = func() Identity { return Identity{Node: "1", Raft: "1-aa", Boot: 7} } })
	b := startMux(t, func(c *MuxConfig) { c.Self = func() Identity { return Identity{Node: "2", Address: "there"} } })
	c, who, err := a.Dial(t.Context(), b.cfg.Advertise, Hello{Kind: KindBroker, To: "2"})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()

	if who.Node != "2" || who.Address != "there" {
		t.Errorf("peer identity = %+v, want node 2 and its address", who)
	}

	if _, err := c.Write([]byte("bytes")); err != nil {
		t.Fatal(err)
	}
	nc, err := b.Listener(KindBroker).Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer nc.Close()
	h := nc.(*Conn).Hello

	if h.From.Raft != "1-aa" || h.From.Boot != 7 || h.To != "2" {
		t.Errorf("received hello = %+v, want the one sent", h)
	}

	got := make([]byte, 5)
	if _, err := io.ReadFull(nc, got); err != nil || string(got) != "bytes" {
		t.Errorf("read %q, %v; want the payload sent", got, err)
	}
}

// TestMuxRefuses checks that a refused hello is answered with a reason and that a
// malformed hello closes the connection.
func TestMuxRefuses(t *testing.T) {
	var refuse atomic.Bool
	m := startMux(t, func(c *MuxConfig) {
		c.Admit = func(context.Context, net.Conn, Hello) error {
			if refuse.Load() {
				return &Refusal{Code: CodeRemoved, Reason: "it is gone"}
			}
			return nil
		}
	})

	other := startMux(t, nil)
	if _, err := m.Group(1, 0); err != nil {
		t.Fatal(err)
	}
	for _, tt := range []struct {
		name   string
		hello  Hello
		refuse bool
		code   Code
	}{
		{"unknown group", Hello{Kind: KindGroup, Group: 2}, false, CodeNoGroup},
		{"unknown kind", Hello{Kind: 99}, false, CodeOther},
		{"not admitted", Hello{Kind: KindGroup, Group: 1}, true, CodeRemoved},
	} {
		refuse.Store(tt.refuse)
		_, _, err := other.Dial(t.Context(), m.cfg.Advertise, tt.hello)
		if r, ok := errors.AsType[*Refusal](err); !ok || r.Code != tt.code || r.Reason == "" {
			t.Errorf("%s: got %v, want a refusal with code %d and a reason", tt.name, err, tt.code)
		}
	}

	for _, bytes := range []string{
		"RFT1\x00\x00\x00\x01",
		"PRI * HTTP/2.0\r\n",
		helloMagic + "\xff\xff",
		helloMagic + "\x00\x02\x01\x01",
	} {
		c, err := net.Dial("tcp", m.cfg.Advertise)
		if err != nil {
			t.Fatal(err)
		}

		if _, err := c.Write([]byte(bytes)); err != nil {
			t.Fatal(err)
		}
		_ = c.SetReadDeadline(time.Now().Add(10 * time.Second))
		if _, err := c.Read(make([]byte, 1)); err == nil || errors.Is(err, os.ErrDeadlineExceeded) {
			t.Errorf("Read after sending %q: got %v, want a closed connection", bytes, err)
		}
		c.Close()
	}
}

// TestMuxVerifiesPeer checks that Dial fails if Verify rejects the peer's response.
func TestMuxVerifiesPeer(t *testing.T) {
	impostor := errors.New("impostor")
	a := startMux(t, func(c *MuxConfig) {
		c.Verify = func(context.Context, net.Conn, Hello, Identity, *Refusal) error { return impostor }
	})
	b := startMux(t, nil)
	if _, _, err := a.Dial(t.Context(), b.cfg.Advertise, Hello{Kind: KindRPC}); !errors.Is(err, impostor) {
		t.Error(err)
	}
}

// FuzzHello checks that every hello that decodes is unchanged by another round trip.
func FuzzHello(f *testing.F) {
	var seed bytes.Buffer
	_ = writeHello(&seed, Hello{Kind: KindBroker, Group: 3, From: Identity{Cluster: "c", Node: "1", Raft: "1", Boot: 9}, To: "2"})
	f.Add(seed.Bytes())
	f.Fuzz(func(t *testing.T, data []byte) {
		h, err := readHello(bytes.NewReader(data))
		if err != nil {
			return
		}
		var again bytes.Buffer
		if err := writeHello(&again, h); err != nil {
			t.Fatal(err)
		}

		if h2, err := readHello(&again); err != nil || !reflect.DeepEqual(h, h2) {
			t.Errorf("hello %+v became %+v after a round trip (error: %v)", h, h2, err)
		}
	})
}

func TestMemoryCut(t *testing.T) { synctest.Test(t, testMemoryCut) }

func testMemoryCut(t *testing.T) {
	net := memnet.NewMemory(100 * time.Millisecond)
	a, b := net.Join("a"), net.Join("b")
	call := func() error {
		over := make(chan struct{})
		var answering sync.WaitGroup
		answering.Go(func() {
			select {
			case rpc := <-b.Consumer():
				rpc.Respond(&raft.RequestVoteResponse{}, nil)
			case <-over:
			}
		})
		defer answering.Wait()
		defer close(over)
		return a.RequestVote("b", "b", &raft.RequestVoteRequest{}, &raft.RequestVoteResponse{})
	}

	if err := call(); err != nil {
		t.Error(err)
	}
	net.Cut("a", "b")
	if err := call(); err == nil {
		t.Error("an RPC succeeded across a partition")
	}

	net.Heal("a", "b")
	if err := call(); err != nil {
		t.Error(err)
	}
}
