package cluster

import (
	"context"
	"net"
	"sync"
	"time"

	"github.com/trivium-mq/trivium/metasvc/cluster/resume"
	"github.com/trivium-mq/trivium/storage/raftgroup/beat"
	"github.com/trivium-mq/trivium/storage/raftgroup/transport"
)

const (
	// pathCheckInterval is how often a connection between brokers is checked. The connection leaves a path that is
	// silent for four to seven intervals.
	pathCheckInterval = 200 * time.Millisecond
	// pathDialTimeout limits one search for another path.
	pathDialTimeout = 2 * time.Second
	// directRetry is the pause between attempts to return to the direct link.
	directRetry = 2 * time.Second
	// maxStall is how long a connection may stay without a working path.
	maxStall = 20 * time.Second
)

// pathKeeper keeps this node's connection to another broker on a working path, and on the direct link when that works.
// A path is either the direct link or a tunnel through a third node (relay.go). The calls and streams on the connection
// do not notice a move.
type pathKeeper struct {
	node    *Manager
	conn    *resume.Conn
	who     Identity
	address string
	via     string // see brokerPath
}

// connect opens the byte stream to a member's broker. It runs on a goroutine of b.work.
func (b *brokerConns) connect(ctx context.Context, raftID, address string) (net.Conn, Identity, error) {
	path, err := b.node.dialAnyPath(ctx, raftID, address)
	if err != nil {
		return nil, Identity{}, err
	}
	limitUnsent(path.conn)
	k := &pathKeeper{node: b.node, conn: resume.Dial(path.conn), who: path.who, address: address}
	k.setRelay(path.via)
	b.work.Go(func() { k.run(b.open) })
	return k.conn, k.who, nil
}

// run returns when the connection or ctx ends.
func (k *pathKeeper) run(ctx context.Context) {
	defer k.node.brokers.relayed.Delete(k)
	defer func() { _ = k.conn.Close() }()

	tick := beat.NewTicker(pathCheckInterval)
	defer tick.Stop()

	var stalledSince time.Time
	for tried := time.Now(); ; {
		select {
		case <-tick.C:
		case <-k.conn.Done():
			return
		case <-ctx.Done():
			return
		}

		if !k.conn.Check() {
			stalledSince = time.Time{}
			if k.via != "" && time.Since(tried) >= directRetry {
				k.move(ctx, k.node.dialDirect, func() bool { return true })
				tried = time.Now()
			}
			continue
		}

		if stalledSince.IsZero() {
			stalledSince = time.Now()
		} else if time.Since(stalledSince) > maxStall {
			return
		}
		k.move(ctx, k.node.dialAnyPath, k.conn.Stalled) // a peer that was only slow answers on the old path too
		tried = time.Now()
	}
}

// move dials a path, and moves the connection there if that is still needed.
func (k *pathKeeper) move(
	ctx context.Context,
	dial func(ctx context.Context, raftID, address string) (brokerPath, error),
	needed func() bool,
) {
	ctx, cancel := context.WithTimeout(ctx, pathDialTimeout)
	defer cancel()
	path, err := dial(ctx, k.who.Raft, k.address)
	switch {
	case err != nil:
	case needed():
		limitUnsent(path.conn)
		k.conn.Move(path.conn)
		k.setRelay(path.via)
	default:
		closeSocket(path.conn)
	}
}

// setRelay records and logs a change of the relay.
func (k *pathKeeper) setRelay(via string) {
	switch {
	case via == k.via:
	case via == "":
		k.node.brokers.relayed.Delete(k)
		k.node.log.Info().Str("peer", k.who.Node).Msg("the direct link to the peer works again; calls are no longer relayed")
	default:
		k.node.brokers.relayed.Store(k, nil)
		k.node.log.Warn().Str("peer", k.who.Node).Str("relay", via).
			Msg("failed to reach the peer directly; calls are relayed through another node")
	}
	k.via = via
}

// RelayedPeers returns the number of members that this node calls through a relay.
func (mgr *Manager) RelayedPeers() (n int) {
	for range mgr.brokers.relayed.Range {
		n++
	}
	return n
}

// streamListener yields the byte streams that other brokers open, as [*transport.Conn] values.
type streamListener struct {
	net.Listener // yields their paths
	streams      chan net.Conn
	closed       chan struct{}
	closeOnce    sync.Once
	table        resume.Table
}

func newStreamListener(paths net.Listener) *streamListener {
	return &streamListener{Listener: paths, streams: make(chan net.Conn), closed: make(chan struct{})}
}

// take handles one path.
func (l *streamListener) take(path *transport.Conn) {
	limitUnsent(path)
	stream := l.table.Accept(path.Hello.From.Raft, path)
	if stream == nil {
		return
	}
	select {
	case l.streams <- &transport.Conn{Conn: stream, Hello: path.Hello}:
	case <-l.closed:
		_ = stream.Close()
	}
}

// Accept implements net.Listener.
func (l *streamListener) Accept() (net.Conn, error) {
	select {
	case stream := <-l.streams:
		return stream, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

// Close implements net.Listener.
func (l *streamListener) Close() error {
	l.closeOnce.Do(func() { close(l.closed) })
	return l.Listener.Close()
}
