package cluster

import (
	"context"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/connectivity"

	"github.com/trivium-mq/trivium/kernel/kernelpb"
	"github.com/trivium-mq/trivium/metasvc/rpc"
	"github.com/trivium-mq/trivium/storage/raftgroup/beat"
)

// gRPC's own keepalive is off, because it compares wall-clock times and closes every connection when the clock is
// set back. Instead the dialing side pings at an interval, and each side counts the intervals without input.
const (
	pingInterval = 5 * time.Second
	// pingMethod belongs to no service. Any answer will do.
	pingMethod = "/trivium.Keepalive/Ping"

	// The dialing side closes a connection after this many silent intervals, and then dials again. The accepting side
	// closes only to free its resources, and waits longer than the longest node timeout.
	dialerPatience   = 3
	listenerPatience = 5
)

// watchedConn is a connection that is closed when its peer is silent.
type watchedConn struct {
	net.Conn
	heard     atomic.Bool // since the last interval
	closed    chan struct{}
	closeOnce sync.Once
}

func newWatchedConn(c net.Conn) *watchedConn {
	return &watchedConn{Conn: c, closed: make(chan struct{})}
}

// Read implements net.Conn.
func (c *watchedConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	c.heard.Store(true)
	return n, err
}

// Delivered implements rpc.Meter. It stays 0 unless the connection is a resumable stream.
func (c *watchedConn) Delivered() uint64 {
	if meter, ok := c.Conn.(rpc.Meter); ok {
		return meter.Delivered()
	}
	return 0
}

// Close implements net.Conn.
func (c *watchedConn) Close() error {
	c.closeOnce.Do(func() { close(c.closed) })
	return c.Conn.Close()
}

// watch calls the function each once per pingInterval. It closes the connection after patience consecutive silent
// intervals, or when each returns false.
func (c *watchedConn) watch(patience int, each func() bool) {
	tick := beat.NewTicker(pingInterval)
	defer tick.Stop()

	var delivered uint64
	for silent := 0; silent < patience; {
		select {
		case <-tick.C:
		case <-c.closed:
			return
		}

		silent++
		before := delivered
		delivered = c.Delivered()
		if c.heard.Swap(false) || delivered > before { // on a narrow link, a ping waits behind other output
			silent = 0
		}
		if !each() {
			break
		}
	}
	_ = c.Close()
}

// ping makes the peer send something, and reports whether the client is still open.
func ping(conn *grpc.ClientConn) bool {
	go func() {
		ctx, cancel := context.WithTimeout(context.Background(), pingInterval)
		defer cancel()
		_ = conn.Invoke(ctx, pingMethod, &kernelpb.Empty{}, &kernelpb.Empty{})
	}()
	return conn.GetState() != connectivity.Shutdown
}
