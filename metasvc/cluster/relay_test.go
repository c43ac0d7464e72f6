package cluster

import (
	"context"
	"errors"
	"net"
	"testing"

	"github.com/trivium-mq/trivium/storage/raftgroup/transport"
)

// startRelayedNodes opens the nodes 1 to 3. Only node 3 knows the address of node 2.
func startRelayedNodes(t *testing.T, change func(*Config)) (from, to, relay *Manager, via peer) {
	from, to, relay = startNode(t, "1", change), startNode(t, "2", change), startNode(t, "3", change)
	via = peer{Node: "3", Raft: "3", Address: relay.Self().Address}
	err := errors.Join(from.peerCache.set("c", []peer{via}),
		relay.peerCache.set("c", []peer{{Node: "2", Raft: "2", Address: to.Self().Address}}))
	if err != nil {
		t.Fatal(err)
	}
	return from, to, relay, via
}

func TestTunnelReachesTheTarget(t *testing.T) {
	for name, change := range map[string]func(*Config){"plain": nil, "TLS": newAuthority(t).change} {
		t.Run(name, func(t *testing.T) {
			from, to, _, via := startRelayedNodes(t, change)
			path, err := from.dialRelayed(t.Context(), "2", via)

			if err != nil || path.who != to.Self() {
				t.Fatalf("dial through node 3 reached %+v with error %v, want node 2", path.who, err)
			}

			_ = path.conn.Close()
			if got := to.peers.get("1").id; got != from.Self() {
				t.Errorf("node 2 saw the caller %+v, want node 1", got)
			}
		})
	}
}

// A tunnel gives its dialer and its relay no way around the check of certificates.
func TestTunnelAuthenticatesBothEnds(t *testing.T) {
	from, _, relay, via := startRelayedNodes(t, newAuthority(t).change)
	dial := func(target string, secure *keys) error {
		conn, _, err := from.mux.DialWith(t.Context(), func(ctx context.Context, address string) (net.Conn, error) {
			conn, _, err := from.mux.Dial(ctx, address, transport.Hello{Kind: transport.KindTunnel, To: "3", Target: target})
			if err != nil || secure == nil {
				return conn, err
			}
			return secure.client(ctx, conn)
		}, via.Address, transport.Hello{Kind: transport.KindBroker, To: "2"})
		if err == nil {
			_ = conn.Close()
		}
		return err
	}

	if dial("2", nil) == nil {
		t.Error("node 2 accepted a hello without TLS inside a tunnel")
	}
	if r, ok := errors.AsType[*Refusal](dial("2", relay.keys)); !ok || r.Code != transport.CodeCertificate {
		t.Errorf("hello of node 1 with the relay's certificate: got %v, want a certificate refusal", r)
	}
	if dial("3", from.keys) == nil {
		t.Error("node 1 accepted the relay in place of node 2")
	}
}
