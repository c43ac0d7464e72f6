package cluster

import (
	"net"
	"sync"
	"testing"
	"time"
)

// resettableListener can close its port and reset its connections, as a rejecting firewall appears to.
type resettableListener struct {
	net.Listener
	mu    sync.Mutex
	conns []*net.TCPConn
}

func (l *resettableListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err == nil {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.conns = append(l.conns, c.(*net.TCPConn))
	}
	return c, err
}

// end closes the port and the sockets. Without reset, it does what the death of the process would.
func (l *resettableListener) end(reset bool) {
	_ = l.Close()
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, c := range l.conns {
		if reset {
			_ = c.SetLinger(0)
		}
		_ = c.Close()
	}
}

func TestClosedPortCountsOnlyAfterAnOrderlyEnd(t *testing.T) {
	for name, secure := range map[string]func(*Config){"plain": func(*Config) {}, "TLS": newAuthority(t).change} {
		for _, reset := range []bool{false, true} {
			var port *resettableListener
			a := startNode(t, "1", secure)
			b := startNode(t, "2", func(cfg *Config) {
				secure(cfg)
				port = &resettableListener{Listener: cfg.Listener}
				cfg.Listener = port
			})

			if err := a.exchange(t.Context(), "2", b.Self().Address); err != nil {
				t.Fatal(err)
			}

			// An earlier end in order, as after the restart of a sidecar, must be forgotten.
			a.idle.update("2", func(s *idleState) { s.closer = b.Self().Boot })
			a.peers.note("2", func(s *peerStatus) { s.at = time.Now() })
			a.idle.keep([]peer{{Node: "2", Raft: "2"}})
			until(t, "an idle connection", func() bool { return !a.idle.closedInOrder("2") })

			port.end(reset)
			until(t, "its end", func() bool {
				a.idle.mu.Lock()
				defer a.idle.mu.Unlock()
				return !a.idle.peers["2"].open
			})

			if got := a.refuses(t.Context(), "2"); got == reset {
				t.Errorf("%s, reset %v: the port counts as closed = %v, want %v", name, reset, got, !reset)
			}
		}
	}
}
