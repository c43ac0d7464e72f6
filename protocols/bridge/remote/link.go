package remote

import (
	"context"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// silenceLimit is the longest time that a read or write on a link may wait without any bytes moving. The brokers
	// are pinged more often than that, and Kafka answers each request sooner.
	silenceLimit = 30 * time.Second
	// linkInterval is how often a link is checked.
	linkInterval = 2 * time.Second
	// minSentBytes is how many bytes the peer must acknowledge for that to count as movement. It exceeds the size of
	// the pings sent within silenceLimit, which a proxy acknowledges even if the broker behind it is dead.
	minSentBytes = 1024
)

var errSilent = fmt.Errorf("the link is dead: no bytes have moved for %v", silenceLimit)

// traffic records when bytes last moved on some links, to within linkInterval. It is safe for concurrent use.
type traffic struct {
	sent, received atomic.Int64 // in Unix nanoseconds
}

// since returns the time that has passed since a value of time.Time.UnixNano.
func since(at int64) time.Duration { return time.Since(time.Unix(0, at)) }

// link is a TCP connection to another broker that is alive for as long as bytes move on it, however slowly.
//
// The client libraries give up on an answer after a fixed time, although it may be waiting behind a large message in
// either direction. A link ignores the deadlines that the libraries set. Instead, the link closes itself once a read or
// a write has waited for silenceLimit, during which it has received nothing and the peer has acknowledged fewer than
// minSentBytes.
type link struct {
	net.Conn
	acknowledged func() int64 // the bytes that the peer has taken
	traffic      *traffic

	received atomic.Int64 // bytes
	waiting  atomic.Int32 // calls of Read and Write
	dead     atomic.Bool

	mu                     sync.Mutex
	timer                  *time.Timer   // nil after Close
	lastSent, lastReceived int64         // the byte counts when they last moved
	silence                time.Duration // counted in checks, so that a pause of this process adds little
}

// dialLink connects to an address, and notes the movement of bytes in t.
func dialLink(ctx context.Context, address string, t *traffic) (*link, error) {
	socket, err := new(net.Dialer).DialContext(ctx, "tcp", address)
	if err != nil {
		return nil, err
	}
	conn, acknowledged := meter(socket.(*net.TCPConn))
	return newLink(conn, acknowledged, t), nil
}

func newLink(conn net.Conn, acknowledged func() int64, t *traffic) *link {
	l := &link{Conn: conn, acknowledged: acknowledged, traffic: t}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.timer = time.AfterFunc(linkInterval, l.check)
	return l
}

// check closes a link that has been silent for too long.
func (l *link) check() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.timer == nil {
		return
	}

	now := time.Now()
	l.silence += linkInterval
	if sent := l.acknowledged(); sent-l.lastSent >= minSentBytes {
		l.lastSent, l.silence = sent, 0
		l.traffic.sent.Store(now.UnixNano())
	}
	if received := l.received.Load(); received != l.lastReceived {
		l.lastReceived, l.silence = received, 0
		l.lastSent = l.acknowledged() // so that pings do not add up
		l.traffic.received.Store(now.UnixNano())
	}
	if l.waiting.Load() == 0 {
		l.silence = 0
	}

	if l.silence < silenceLimit {
		l.timer.Reset(linkInterval)
		return
	}
	l.dead.Store(true)
	_ = l.Conn.Close() // the waiting calls report errSilent
}

// Read implements net.Conn.
func (l *link) Read(b []byte) (int, error) {
	l.waiting.Add(1)
	defer l.waiting.Add(-1)

	n, err := l.Conn.Read(b)
	l.received.Add(int64(n))
	return n, l.explain(err)
}

// Write implements net.Conn.
func (l *link) Write(b []byte) (int, error) {
	l.waiting.Add(1)
	defer l.waiting.Add(-1)

	n, err := l.Conn.Write(b)
	return n, l.explain(err)
}

func (l *link) explain(err error) error {
	if err != nil && l.dead.Load() {
		return errSilent
	}
	return err
}

// Close implements net.Conn.
func (l *link) Close() error {
	l.mu.Lock()
	if l.timer != nil {
		l.timer.Stop()
		l.timer = nil
	}
	l.mu.Unlock()
	return l.Conn.Close()
}

// SetDeadline implements net.Conn.
func (l *link) SetDeadline(at time.Time) error { return l.Conn.SetDeadline(onlyPast(at)) }

// SetReadDeadline implements net.Conn.
func (l *link) SetReadDeadline(at time.Time) error { return l.Conn.SetReadDeadline(onlyPast(at)) }

// SetWriteDeadline implements net.Conn.
func (l *link) SetWriteDeadline(at time.Time) error { return l.Conn.SetWriteDeadline(onlyPast(at)) }

// onlyPast turns a future deadline into no deadline. It keeps a past deadline, because libraries use that to interrupt
// a call.
func onlyPast(at time.Time) time.Time {
	if at.After(time.Now()) {
		return time.Time{}
	}
	return at
}
