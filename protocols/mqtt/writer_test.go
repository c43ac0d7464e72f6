package mqtt

import (
	"net"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"

	"github.com/trivium-mq/trivium/protocols/mqtt/wire"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire/wiretest"
)

// resettableConn fails writes once reset is set, but can still be read.
type resettableConn struct {
	net.Conn
	reset atomic.Bool
}

func (c *resettableConn) Write(b []byte) (int, error) {
	if c.reset.Load() {
		return 0, syscall.ECONNRESET
	}
	return c.Conn.Write(b)
}

func TestInputBeforeResetIsProcessed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, Limits{})
		client, server := net.Pipe()
		conn := &resettableConn{Conn: server}
		go r.srv.handle(conn, func() {})
		p := &peer{t: t, c: client, rd: wire.NewReader(client, 1<<20), version: wire.V5}
		req := v5("c")
		p.send(req.Append(nil))
		p.want(wire.Connack)

		conn.reset.Store(true)
		p.send(wiretest.AppendPingreq(nil))
		synctest.Wait() // writing PINGRESP has failed
		p.send(publishPacket(wire.V5, 0, 0, "a/b", "last"))
		_ = client.Close()
		synctest.Wait()

		if got := len(r.node.messages()); got != 1 {
			t.Errorf("publishes processed after the failed write: got %d, want 1", got)
		}
	})
}
