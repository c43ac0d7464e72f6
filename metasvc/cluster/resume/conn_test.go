package resume

import (
	"bytes"
	"errors"
	"io"
	"math/rand/v2"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

// lossyConn discards what is written to it once it is cut.
type lossyConn struct {
	net.Conn
	cut *atomic.Bool
}

func (c lossyConn) Write(b []byte) (int, error) {
	if c.cut.Load() {
		return len(b), nil
	}
	return c.Conn.Write(b)
}

func (c lossyConn) Close() error {
	if c.cut.Load() {
		return c.SetDeadline(time.Unix(1, 0)) // only this end notices
	}
	return c.Conn.Close()
}

// testPath returns the two ends of a path and the switch that cuts it.
func testPath(t *testing.T) (near, far net.Conn, cut *atomic.Bool) {
	a, b := net.Pipe()
	t.Cleanup(func() { _ = errors.Join(a.Close(), b.Close()) })
	cut = new(atomic.Bool)
	return lossyConn{a, cut}, lossyConn{b, cut}, cut
}

// connect returns the two ends of a stream.
func connect(t *testing.T, table *Table) (dialer, listener *Conn, cut *atomic.Bool) {
	near, far, cut := testPath(t)
	dialer = Dial(near)
	listener = table.Accept("a", far)
	if listener == nil {
		t.Fatal("Accept returned nil for a new stream")
	}
	t.Cleanup(func() { _ = errors.Join(dialer.Close(), listener.Close()) })
	return dialer, listener, cut
}

func TestMovesLoseAndRepeatNothing(t *testing.T) {
	var table Table
	dialer, listener, cut := connect(t, &table)

	want := make([]byte, 4<<20)
	_, _ = rand.NewChaCha8([32]byte{}).Read(want)
	var wg sync.WaitGroup
	wg.Go(func() { _, _ = io.Copy(listener, listener) })
	written := make(chan struct{})
	wg.Go(func() {
		defer close(written)
		for rest := want; len(rest) > 0; {
			n, err := dialer.Write(rest[:min(len(rest), 1+rand.IntN(2*maxPayload))])
			if err != nil {
				t.Errorf("Write: %v", err)
				return
			}
			rest = rest[n:]
		}
	})

	got := make([]byte, len(want))
	for i, step := 0, len(want)/64; i < 64; i++ {
		if _, err := io.ReadFull(dialer, got[i*step:][:step]); err != nil {
			t.Fatalf("read after %d moves: %v", i, err)
		}
		cut.Store(i%2 == 0) // the others leave a working path
		var near, far net.Conn
		near, far, cut = testPath(t)
		dialer.Move(near)

		if table.Accept("a", far) != nil {
			t.Fatal("Accept returned a new stream for a move")
		}
	}

	if !bytes.Equal(got, want) {
		t.Error("the echo differs from what was written")
	}

	// The last Write may not have returned yet, and it needs a reader for the acknowledgements.
	wg.Go(func() {
		if n, _ := io.Copy(io.Discard, dialer); n != 0 {
			t.Errorf("read %d bytes after the echo, want 0", n)
		}
	})

	<-written
	_ = errors.Join(dialer.Close(), listener.Close())
	wg.Wait()
}

func TestMemoryOfABurstIsFreed(t *testing.T) {
	const burst = 8 << 20
	dialer, listener, _ := connect(t, new(Table))
	go io.Copy(listener, listener) //nolint:errcheck // it ends with the stream

	echo := func(size int) {
		want := make([]byte, size)
		_, _ = rand.NewChaCha8([32]byte{}).Read(want)
		go dialer.Write(want) //nolint:errcheck // the read reports the error

		got := make([]byte, size)
		if _, err := io.ReadFull(dialer, got); err != nil || !bytes.Equal(got, want) {
			t.Fatalf("echo of %d bytes: got other bytes or the error %v, want the same bytes", size, err)
		}
	}

	echo(burst)
	for range 2 * shrinkFrames {
		echo(100)
	}

	dialer.mu.Lock()
	defer dialer.mu.Unlock()
	if got := dialer.unacked.Cap(); got > burst/8 {
		t.Errorf("buffer after a burst and small writes: got %d bytes, want at most %d", got, burst/8)
	}
}

func TestCheckNoticesOnlyACutPath(t *testing.T) {
	dialer, listener, cut := connect(t, new(Table))
	go io.Copy(io.Discard, dialer)   //nolint:errcheck // it ends with the stream
	go io.Copy(io.Discard, listener) //nolint:errcheck // it ends with the stream
	for range idleChecks + answerChecks {
		dialer.Check()
	}
	for deadline := time.Now().Add(20 * time.Second); dialer.Stalled(); <-time.After(time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatal("the ping on a working path got no answer")
		}
	}

	cut.Store(true)
	for deadline := time.Now().Add(20 * time.Second); !dialer.Check(); {
		if time.Now().After(deadline) {
			t.Fatal("Check did not notice the cut")
		}
	}
}

func TestStreamEndsWithItsPath(t *testing.T) {
	dialer, listener, _ := connect(t, new(Table))
	_ = dialer.Close()
	if _, err := listener.Read(make([]byte, 1)); err == nil {
		t.Error("Read after the dialer has closed succeeded, want an error")
	}
	<-listener.Done()
}

func TestOnlyItsPeerMovesAStream(t *testing.T) {
	var table Table
	dialer, listener, _ := connect(t, &table)
	first := listener.current()
	near, far, _ := testPath(t)
	dialer.Move(near)
	if table.Accept("b", far) != nil || listener.current() != first {
		t.Error("a path of another peer was accepted")
	}
}

// The sender's pings wait behind its data, so the receiver must acknowledge long before it has ackBytes.
func TestNarrowPathIsNotStalled(t *testing.T) {
	dialer, listener, _ := connect(t, new(Table))
	go io.Copy(io.Discard, dialer)          //nolint:errcheck // it ends with the stream
	go dialer.Write(make([]byte, ackBytes)) //nolint:errcheck // it ends with the stream

	deadline := time.Now().Add(20 * time.Second)
	for range 2 {
		<-time.After(slowAckDelay)
		if _, err := io.ReadFull(listener, make([]byte, slowAckBytes)); err != nil {
			t.Fatal(err)
		}
	}

	for ; dialer.Delivered() == 0; <-time.After(time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatal("got no acknowledgement of a slow transfer, want one")
		}
	}
}
