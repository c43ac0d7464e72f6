package cluster

import (
	"bytes"
	"context"
	"errors"
	"io"
	"sync"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/metasvc/transport"
)

// echo is a client handler that echoes messages until it receives an empty one.
type echo struct{ from chan string }

func (e *echo) ServeClient(from string, s Stream) error {
	e.from <- from
	for {
		b, err := s.Recv()
		if err != nil {
			return err
		}
		if len(b) == 0 {
			return nil
		}
		if err := s.Send(b); err != nil {
			return err
		}
	}
}

func (e *echo) AnswerLogin(_ context.Context, from string, req []byte) ([]byte, error) {
	return append([]byte(from+" asks "), req...), nil
}

func clientNodes(t *testing.T, change func(*Config)) (a, b *Node, e *echo) {
	a, b = startNode(t, "1", change), startNode(t, "2", change)
	know(t, a, b)
	e = &echo{from: make(chan string, 1000)}
	b.OnClients(e)
	return a, b, e
}

// TestClientStream checks that messages up to the size limit pass in both directions and
// that either side can close the stream.
func TestClientStream(t *testing.T) {
	t.Run("plain", func(t *testing.T) { testClientStream(t, nil) })
	t.Run("TLS", func(t *testing.T) { testClientStream(t, newAuthority(t).change) })
}

func testClientStream(t *testing.T, change func(*Config)) {
	a, b, e := clientNodes(t, change)
	s, err := a.OpenClient(t.Context(), "2")
	if err != nil {
		t.Fatal(err)
	}
	sent := bytes.Repeat([]byte("0123456789abcdef"), MaxStreamMessage/16)
	for _, n := range []int{1, 1000, MaxStreamMessage} {
		if err := s.Send(sent[:n]); err != nil {
			t.Fatal(err)
		}
		if got, err := s.Recv(); err != nil || !bytes.Equal(got, sent[:n]) {
			t.Fatalf("echo returned %d bytes, want the %d bytes sent (error: %v)", len(got), n, err)
		}
	}
	if from := <-e.from; from != "1" {
		t.Errorf("stream came from node %q, want 1", from)
	}
	if err := s.Send(nil); err != nil {
		t.Error(err)
	}
	if _, err := s.Recv(); err != io.EOF {
		t.Errorf("Recv after the handler returned: got %v, want EOF", err)
	}
	s.Close()
	if got, err := a.CallLogin(t.Context(), "2", []byte("x")); err != nil || string(got) != "1 asks x" {
		t.Errorf("CallLogin() = %q, %v; want the echoed request", got, err)
	}
	s, err = a.OpenClient(t.Context(), "2")
	if err != nil {
		t.Fatal(err)
	}
	s.Close()
	if _, err := s.Recv(); err == nil || err == io.EOF {
		t.Errorf("Recv after Close: got %v, want an error other than EOF", err)
	}
	if s, err = a.OpenClient(t.Context(), "2"); err != nil {
		t.Fatal(err)
	}
	if err := b.Close(); err != nil {
		t.Error(err)
	}
	if _, err := s.Recv(); err == nil || err == io.EOF {
		t.Errorf("Recv after the peer stopped: got %v, want an error other than EOF", err)
	}
	s.Close()
	if _, err := a.OpenClient(t.Context(), "2"); err == nil {
		t.Error("OpenClient to a stopped node succeeded")
	}
}

// TestClientStreamsAreIndependent checks that streams share one connection and that a
// client that does not read blocks no other stream.
func TestClientStreamsAreIndependent(t *testing.T) {
	a, _, _ := clientNodes(t, nil)
	for range 20 { // enough to exceed the connection's flow-control window
		s, err := a.OpenClient(t.Context(), "2")
		if err != nil {
			t.Fatal(err)
		}
		full := make(chan struct{})
		var work sync.WaitGroup
		work.Go(func() {
			b := make([]byte, 128<<10)
			for i := 0; s.Send(b) == nil; i++ {
				if i == 4 {
					close(full)
				}
			}
		})
		t.Cleanup(func() {
			s.Close()
			work.Wait()
		})
		<-full
	}
	var work sync.WaitGroup
	for range 200 {
		work.Go(func() {
			s, err := a.OpenClient(t.Context(), "2")
			if err != nil {
				t.Error(err)
				return
			}
			defer s.Close()
			if err := s.Send(make([]byte, 10_000)); err != nil {
				t.Error(err)
			}
			if _, err := s.Recv(); err != nil {
				t.Error(err)
			}
		})
	}
	work.Wait()
	if n := len(a.clients.links.list); n != 1 {
		t.Errorf("got %d connections, want 1", n)
	}
}

// TestServerClosesIdleStream checks that the handler can close a stream while it is
// blocked in Recv.
func TestServerClosesIdleStream(t *testing.T) {
	a, b, _ := clientNodes(t, nil)
	b.OnClients(&closer{})
	s, err := a.OpenClient(t.Context(), "2")
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	if err := s.Send([]byte("x")); err != nil {
		t.Fatal(err)
	}
	if _, err := s.Recv(); err == nil || err == io.EOF {
		t.Error(err)
	}
}

type closer struct{ echo }

func (*closer) ServeClient(_ string, s Stream) error {
	if _, err := s.Recv(); err != nil {
		return err
	}
	time.AfterFunc(0, s.Close)
	_, err := s.Recv()
	return err
}

// TestClientStreamRequiresMemberAndHandler checks that only cluster members can open
// client streams, and only to nodes with a client handler.
func TestClientStreamRequiresMemberAndHandler(t *testing.T) {
	a, b, _ := clientNodes(t, nil)
	stranger := startNode(t, "3", func(c *Config) { c.Identity.Cluster = "another" })
	_, _, err := stranger.mux.Dial(t.Context(), b.Self().Address, transport.Hello{Kind: transport.KindClient, To: "2"})
	if r, ok := errors.AsType[*Refusal](err); !ok || r.Code != transport.CodeCluster {
		t.Error(err)
	}
	nobody := startNode(t, "4", nil)
	know(t, a, b, nobody)
	s, err := a.OpenClient(t.Context(), "4")
	if err == nil {
		defer s.Close()
		_, err = s.Recv()
	}
	if err == nil || err == io.EOF {
		t.Error("a node without a client handler accepted a stream")
	}
	if _, err := a.CallLogin(t.Context(), "4", nil); err == nil {
		t.Error("a node without a client handler answered a login")
	}
}

// TestCallToHungNodeHonorsContext checks that a call returns when its context expires,
// even while dialing. A new leader blocks publishes during such calls.
func TestCallToHungNodeHonorsContext(t *testing.T) {
	hung := listen(t, "")
	defer hung.Close()
	a := startNode(t, "1", nil)
	if err := a.peerCache.set("c", []peer{{Node: "2", Raft: "2", Address: hung.Addr().String()}}); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Millisecond)
	defer cancel()
	if _, err := a.CallLogin(ctx, "2", nil); !errors.Is(err, context.DeadlineExceeded) {
		t.Error(err)
	}
	a.clients.mu.Lock()
	defer a.clients.mu.Unlock()
	if len(a.clients.dials) != 1 {
		t.Error("the call waited for the dial to fail instead of returning at its deadline")
	}
}
