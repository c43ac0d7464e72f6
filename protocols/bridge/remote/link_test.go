package remote

import (
	"bytes"
	"errors"
	"io"
	"net"
	"net/url"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// pipeLink returns a link and its peer. A byte counts as acknowledged once the peer has read it.
func pipeLink(t *testing.T) (*link, net.Conn) {
	near, far := net.Pipe()
	counted := &countedConn{Conn: near}
	l := newLink(counted, counted.written.Load, new(traffic))
	t.Cleanup(func() { _ = l.Close() })
	return l, far
}

// crawl copies n bytes at 128 kbit/s.
func crawl(to io.Writer, from io.Reader, n int) {
	const rate = 16_000
	for ; n > 0; n -= rate {
		_, _ = io.CopyN(to, from, int64(min(n, rate)))
		time.Sleep(time.Second)
	}
}

func TestLinkIsAliveWhileBytesMoveInOneDirection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const size = 1_000_000
		l, peer := pipeLink(t)
		if err := l.SetDeadline(time.Now().Add(heartbeat)); err != nil {
			t.Fatal(err)
		}

		go func() { _, _ = l.Write(make([]byte, size)) }()
		go func() {
			crawl(io.Discard, peer, size)
			crawl(peer, bytes.NewReader(make([]byte, size)), size)
		}()

		if _, err := io.ReadFull(l, make([]byte, size)); err != nil {
			t.Errorf("read the answer to a large request: %v", err)
		}
		time.Sleep(time.Second)
	})
}

func TestLinkIsDeadIfOnlyPingsAreTaken(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, peer := pipeLink(t)
		go func() { _, _ = io.Copy(io.Discard, peer) }()
		go func() {
			const pingWithTLS = 40
			for _, err := l.Write(make([]byte, pingWithTLS)); err == nil; _, err = l.Write(make([]byte, pingWithTLS)) {
				time.Sleep(heartbeat / 2)
			}
		}()

		begin := time.Now()
		_, err := l.Read(make([]byte, 1))

		if took := time.Since(begin); err != errSilent || took > silenceLimit+linkInterval {
			t.Errorf("got %v after %v, want %v after %v", err, took, errSilent, silenceLimit)
		}
		time.Sleep(heartbeat)
	})
}

func TestLinkThatNobodyWaitsForStaysOpenAndCanBeInterrupted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, _ := pipeLink(t)
		time.Sleep(time.Hour)

		time.AfterFunc(time.Second, func() { _ = l.SetReadDeadline(time.Now()) })
		_, err := l.Read(make([]byte, 1))

		if !errors.Is(err, os.ErrDeadlineExceeded) {
			t.Errorf("got %v, want the end of the deadline", err)
		}
	})
}

func TestURICannotMakeAnIdleAMQPLinkSilent(t *testing.T) {
	for query, want := range map[string]string{
		"heartbeat=60":         "",
		"heartbeat=0&verify=x": "verify=x",
		"heartbeat=5":          "heartbeat=5",
	} {
		_, got, _ := strings.Cut(withShortHeartbeat(url.URL{Scheme: "amqp", Host: "host", RawQuery: query}), "?")
		if got != want {
			t.Errorf("query %s: got %q, want %q", query, got, want)
		}
	}
}
