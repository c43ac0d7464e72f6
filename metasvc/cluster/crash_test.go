package cluster

import (
	"net"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/storage/raftgroup/transport"
)

// watchedPeer is a node to which an observer holds an idle connection.
type watchedPeer struct {
	t        *testing.T
	observer *Manager
	node     *Manager
	port     *resettableListener
}

// addressChanger shows its connections with another source port, as a proxy does.
type addressChanger struct{ net.Listener }

func (l addressChanger) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	return proxiedConn{conn}, err
}

type proxiedConn struct{ net.Conn }

func (proxiedConn) RemoteAddr() net.Addr { return &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1), Port: 1} }

func TestVerdictNeedsEveryCondition(t *testing.T) {
	for _, c := range []struct {
		name                    string
		reset, proxy, turnedOff bool
		connect                 func(*watchedPeer, func(*Config)) // opens a connection from the peer
		want                    bool
	}{
		{name: "crash", want: true},
		{name: "reset", reset: true},
		{name: "proxy", proxy: true},
		{name: "turned off", turnedOff: true},
		{name: "open connection", connect: func(w *watchedPeer, _ func(*Config)) { w.dialObserver() }},
		{name: "ended connection", connect: func(w *watchedPeer, _ func(*Config)) { closeSocket(w.dialObserver()) }, want: true},
		{name: "relayed connection", connect: (*watchedPeer).dialThroughRelay},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			secure := newAuthority(t).change
			w := startWatchedPeer(t, secure, c.proxy, c.turnedOff)
			if c.connect != nil {
				c.connect(w, secure)
			}

			if got := w.endPort(c.reset); got != c.want {
				t.Errorf("verdict = %v, want %v", got, c.want)
			}
		})
	}
}

func TestVerdictNamesOneProcessAndANewConnectionWithdrawsIt(t *testing.T) {
	w := startWatchedPeer(t, func(*Config) {}, false, false)
	if !w.endPort(false) {
		t.Fatal("got no verdict after a crash, want one")
	}
	if w.observer.Crashed("2", w.node.Self().Boot+1) {
		t.Error("got a verdict on another process of the node, want none")
	}

	w.dialObserver()
	if w.observer.Crashed("2", w.node.Self().Boot) {
		t.Error("got a verdict after a new connection, want it withdrawn")
	}
}

// A stopping node calls Detach, closes its Raft groups, and then calls Close.
func TestStoppingNodeKeepsAcceptedIdleConnectionsUntilClose(t *testing.T) {
	w := startWatchedPeer(t, func(*Config) {}, false, false)

	w.node.Detach()
	if err := w.observer.exchange(t.Context(), "2", w.node.Self().Address); err != nil || !w.holdsIdle() {
		t.Errorf("after Detach: got error %v and an idle connection = %v, want none and true", err, w.holdsIdle())
	}

	_ = w.node.Close()
	until(t, "the end of the idle connection", func() bool { return !w.holdsIdle() })
}

func startWatchedPeer(t *testing.T, secure func(*Config), proxy, turnedOff bool) *watchedPeer {
	w := &watchedPeer{t: t}
	w.observer = startNode(t, "1", func(cfg *Config) {
		secure(cfg)
		cfg.NoCrashVerdicts = turnedOff
	})
	w.node = startNode(t, "2", func(cfg *Config) {
		secure(cfg)
		w.port = &resettableListener{Listener: cfg.Listener}
		cfg.Listener = w.port
		if proxy {
			cfg.Listener = addressChanger{w.port}
		}
	})

	if err := w.observer.exchange(t.Context(), "2", w.node.Self().Address); err != nil {
		t.Fatal(err)
	}
	w.observer.idle.update("2", func(s *idleState) { s.closer = w.node.Self().Boot }) // an established connection clears it
	w.observer.peers.note("2", func(s *peerStatus) { s.at = time.Now() })
	w.observer.idle.keep([]peer{{Node: "2", Raft: "2"}})
	until(t, "an idle connection", func() bool { return !w.observer.idle.closedInOrder("2") })
	return w
}

func (w *watchedPeer) holdsIdle() bool {
	w.observer.idle.mu.Lock()
	defer w.observer.idle.mu.Unlock()
	return w.observer.idle.peers["2"].open
}

// endPort closes the peer's port and what it has accepted, and reports whether the observer reaches a verdict.
func (w *watchedPeer) endPort(reset bool) bool {
	w.port.end(reset)
	until(w.t, "the end of the idle connection", func() bool { return !w.holdsIdle() })
	return w.observer.Crashed("2", w.node.Self().Boot)
}

func (w *watchedPeer) dialObserver() net.Conn {
	conn, _, err := w.node.mux.Dial(w.t.Context(), w.observer.Self().Address, transport.Hello{Kind: transport.KindIdle, To: "1"})
	if err != nil {
		w.t.Fatal(err)
	}
	w.t.Cleanup(func() { closeSocket(conn) })
	return conn
}

func (w *watchedPeer) dialThroughRelay(secure func(*Config)) {
	relay := startNode(w.t, "3", secure)
	via := peer{Node: "3", Raft: "3", Address: relay.Self().Address}
	_ = w.node.peerCache.set("c", []peer{via}) // without a directory it cannot fail
	_ = relay.peerCache.set("c", []peer{{Node: "1", Raft: "1", Address: w.observer.Self().Address}})

	path, err := w.node.dialRelayed(w.t.Context(), "1", via)
	if err != nil {
		w.t.Fatal(err)
	}
	w.t.Cleanup(func() { closeSocket(path.conn) })
}
