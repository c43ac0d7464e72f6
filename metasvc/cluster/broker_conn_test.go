package cluster

import (
	"bytes"
	"net"
	"testing"

	"github.com/rs/zerolog"
	"google.golang.org/grpc"

	"github.com/trivium-mq/trivium/metasvc/cluster/clusterpb"
)

// echo answers a call with its request.
func echo(_ any, s grpc.ServerStream) error {
	var c clusterpb.Chunk
	if err := s.RecvMsg(&c); err != nil {
		return err
	}
	return s.SendMsg(&c)
}

// startNode opens a cluster member on a loopback address.
func startNode(t *testing.T, id string, change func(*Config)) *Manager {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	cfg := Config{Identity: Identity{Cluster: "c", Node: id, Raft: id, Incarnation: id}, Listener: l, Logger: zerolog.Nop()}
	if change != nil {
		change(&cfg)
	}
	n, err := Open(cfg)
	if err != nil {
		t.Fatal(err)
	}
	n.ServeBroker(echo)
	t.Cleanup(func() { _ = n.Close() })
	return n
}

// TestBrokerConn checks that large calls pass, with and without TLS, and that a broken
// connection is replaced.
func TestBrokerConn(t *testing.T) {
	for name, change := range map[string]func(*Config){"plain": nil, "TLS": newAuthority(t).change} {
		t.Run(name, func(t *testing.T) {
			a, b := startNode(t, "1", change), startNode(t, "2", change)
			if err := a.peerCache.set("c", []peer{{Node: "2", Raft: "2", Address: b.Self().Address}}); err != nil {
				t.Fatal(err)
			}
			sent := &clusterpb.Chunk{Data: bytes.Repeat([]byte("x"), 5<<20)}
			for range 2 {
				conn, err := a.BrokerConn(t.Context(), "2")
				if err != nil {
					t.Fatal(err)
				}
				var got clusterpb.Chunk
				if err := conn.Invoke(t.Context(), "/any.Service/Method", sent, &got); err != nil ||
					!bytes.Equal(got.Data, sent.Data) {
					t.Fatalf("echo returned %d bytes and error %v, want the request", len(got.Data), err)
				}
				_ = conn.(*grpc.ClientConn).Close()
			}
		})
	}
}
