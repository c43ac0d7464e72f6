package cluster

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"math/rand/v2"
	"net"
	"slices"
	"time"

	"github.com/trivium-mq/trivium/storage/raftgroup/transport"
)

// A node that cannot reach a member asks a third one for a tunnel. The two ends then run the TLS
// handshake and the hello of a direct connection inside it, so the relay can neither read their
// traffic nor impersonate one of them.
const (
	// directHeadStart is how long a direct dial may take before relays are tried as well.
	directHeadStart = 200 * time.Millisecond
	// maxRelays is how many relays one dial tries.
	maxRelays = 2
)

// brokerPath is a connection of transport.KindBroker after its hello.
type brokerPath struct {
	conn net.Conn
	who  Identity
	via  string // node ID of the relay, or "" for the direct link
}

// reaches returns the Raft IDs of the members that answer this node's heartbeats.
func (mgr *Manager) reaches() (ids []string) {
	for _, p := range mgr.reachable() {
		if time.Since(mgr.peers.get(p.Raft).answered) < reachTime {
			ids = append(ids, p.Raft)
		}
	}
	return ids
}

// relaysTo returns a few random members that have reported reaching a node.
func (mgr *Manager) relaysTo(raftID string) []peer {
	list := slices.DeleteFunc(mgr.others(), func(p peer) bool { return !slices.Contains(mgr.fresh(p.Raft).GetReaches(), raftID) })
	rand.Shuffle(len(list), func(i, j int) { list[i], list[j] = list[j], list[i] })
	return list[:min(len(list), maxRelays)]
}

// dialDirect connects to a member's broker without a relay.
func (mgr *Manager) dialDirect(ctx context.Context, raftID, address string) (brokerPath, error) {
	conn, who, err := mgr.mux.Dial(ctx, address, transport.Hello{Kind: transport.KindBroker, To: raftID})
	return brokerPath{conn: conn, who: who}, err
}

// dialRelayed connects to a member's broker through a relay.
func (mgr *Manager) dialRelayed(ctx context.Context, raftID string, relay peer) (brokerPath, error) {
	address, err := mgr.resolve(relay.Raft)
	if err != nil {
		return brokerPath{}, err
	}
	tunnel := func(ctx context.Context, address string) (net.Conn, error) {
		conn, _, err := mgr.mux.Dial(ctx, address, transport.Hello{Kind: transport.KindTunnel, To: relay.Raft, Target: raftID})
		if err != nil || mgr.keys == nil {
			return conn, err
		}
		return mgr.keys.client(ctx, conn)
	}
	conn, who, err := mgr.mux.DialWith(ctx, tunnel, address, transport.Hello{Kind: transport.KindBroker, To: raftID})
	return brokerPath{conn: conn, who: who, via: relay.Node}, err
}

// dialAnyPath returns the first path to a member's broker that works, or the error of the direct
// link.
func (mgr *Manager) dialAnyPath(ctx context.Context, raftID, address string) (brokerPath, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	type outcome struct {
		path brokerPath
		err  error
	}
	outcomes, returned := make(chan outcome), make(chan struct{})
	defer close(returned)

	report := func(path brokerPath, err error) {
		select {
		case outcomes <- outcome{path, err}:
		case <-returned:
			if err == nil {
				_ = path.conn.Close()
			}
		}
	}

	go func() { report(mgr.dialDirect(ctx, raftID, address)) }()
	headStart := time.NewTimer(directHeadStart)
	defer headStart.Stop()

	var directErr error
	for running, relaying := 1, false; running > 0; {
		select {
		case <-headStart.C:
		case o := <-outcomes:
			running--
			if o.err == nil {
				return o.path, nil
			}
			if directErr == nil || o.path.via == "" {
				directErr = o.err
			}
			if _, refused := errors.AsType[*Refusal](o.err); refused && o.path.via == "" { // the link works
				return brokerPath{}, o.err
			}
		}

		if relaying {
			continue
		}
		relaying = true
		for _, relay := range mgr.relaysTo(raftID) {
			running++
			go func() { report(mgr.dialRelayed(ctx, raftID, relay)) }()
		}
	}
	return brokerPath{}, directErr
}

// serveTunnel serves a member's tunnel, as its target or as its relay.
func (mgr *Manager) serveTunnel(near *transport.Conn) {
	target := near.Hello.Target
	if target == mgr.Self().Raft {
		if mgr.keys == nil {
			mgr.mux.Serve(near)
		} else {
			mgr.mux.Serve(tls.Server(&handshakeConn{Conn: near, slots: mgr.keys.incoming}, mgr.keys.config()))
		}
		return
	}

	defer closeSocket(near)
	address, err := mgr.resolve(target)
	if err != nil {
		return
	}

	far, _, err := mgr.mux.Dial(mgr.ctx, address, transport.Hello{Kind: transport.KindTunnel, To: target, Target: target})
	if err != nil {
		return
	}

	defer closeSocket(far)
	ctx, cancel := context.WithCancel(mgr.brokers.open)
	defer cancel()

	forward := func(to, from net.Conn) {
		defer cancel()
		_, _ = io.Copy(to, from) // the two ends see the tunnel close
	}
	mgr.brokers.work.Go(func() { forward(far, near) })
	mgr.brokers.work.Go(func() { forward(near, far) })
	<-ctx.Done()
}
