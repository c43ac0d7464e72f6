package amqp

import (
	"context"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/protocols/amqp/amqptest"
	"github.com/trivium-mq/trivium/protocols/amqp/wire"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

// startingNode is a node that becomes ready at a given time.
type startingNode struct {
	*fakeNode
	readyAt time.Time
}

func (n startingNode) Anonymous(ctx context.Context, tenant string, remote net.Addr) (kernel.Identity, error) {
	if !wakeup.Sleep(ctx, time.Until(n.readyAt)) {
		return kernel.Identity{}, kernel.NewError(kernel.CodeUnavailable, "not ready")
	}
	return n.fakeNode.Anonymous(ctx, tenant, remote)
}

// pipeListener accepts the connections that are sent to it, until it is closed.
type pipeListener struct {
	conns chan net.Conn
	ctx   context.Context
	close context.CancelFunc
}

func (l pipeListener) Addr() net.Addr { return &net.TCPAddr{} }

func (l pipeListener) Close() error {
	l.close()
	return nil
}

func (l pipeListener) Accept() (net.Conn, error) {
	select {
	case nc := <-l.conns:
		return nc, nil
	case <-l.ctx.Done():
		return nil, net.ErrClosed
	}
}

func TestNodeThatIsNotReadyClosesFourSecondsAfterTheHeader(t *testing.T) {
	const (
		headerAt = 2 * time.Second
		never    = time.Minute
	)

	for _, c := range []struct {
		name           string
		opens, isReady time.Duration
		wantStart      bool
	}{
		{"opening its data", never, never, false},
		{"without a majority", 0, never, false},
		{"opening, and then without a majority", 5 * time.Second, never, false},
		{"opened in time", 5 * time.Second, 5 * time.Second, true},
		{"ready in time", 0, 5 * time.Second, true},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				began := time.Now()
				pipes := pipeListener{conns: make(chan net.Conn)}
				pipes.ctx, pipes.close = context.WithCancel(t.Context())
				l := NewEarlyListener(pipes, DefaultHandshakeTimeout)
				go l.Run()
				s := newServer(Config{}, startingNode{newFakeNode(), began.Add(c.isReady)})
				defer time.AfterFunc(c.opens, func() { _ = s.Serve(l) }).Stop()
				synctest.Wait()

				near, far := net.Pipe()
				defer near.Close()
				pipes.conns <- far
				time.Sleep(headerAt)
				client := newRaw(t, near)
				client.Write([]byte(wire.ProtocolHeader))

				if c.wantStart {
					amqptest.Want[wire.ConnectionStart](client)
					client.Send(0, rawStartOk("guest"))
					amqptest.Want[wire.ConnectionTune](client)
					return
				}
				client.WantClosed()
				if got := time.Since(began) - headerAt; got != 4*time.Second {
					t.Errorf("silence after the header: got %v, want 4s", got)
				}
			})
		})
	}
}
