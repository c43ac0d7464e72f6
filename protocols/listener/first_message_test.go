package listener

import (
	"crypto/tls"
	"errors"
	"io"
	"net"
	"slices"
	"testing"
	"time"
)

// clientHello returns the first record of a TLS client.
func clientHello(t *testing.T) []byte {
	client, server := net.Pipe()
	defer server.Close()
	go func() { _ = tls.Client(client, &tls.Config{ServerName: "example.com"}).Handshake() }() // fails at Close

	hello := make([]byte, freeInput)
	n, err := server.Read(hello)
	if err != nil {
		t.Fatal(err)
	}
	return hello[:n]
}

// inRecordsOf splits the payload of a TLS record into records of a size.
func inRecordsOf(size int, record []byte) (records []byte) {
	for part := range slices.Chunk(record[5:], size) {
		records = append(records, record[0], record[1], record[2], byte(len(part)>>8), byte(len(part)))
		records = append(records, part...)
	}
	return records
}

func TestFirstMessageIsCompleteWithItsLastByte(t *testing.T) {
	hello := clientHello(t)
	for name, c := range map[string]struct {
		first   FirstMessage
		message []byte
	}{
		"TLS":                  {tlsHello, hello},
		"TLS in small records": {tlsHello, inRecordsOf(512, hello)},
		"TLS in tiny records":  {tlsHello, inRecordsOf(3, hello)},
		"HTTP":                 {HTTPRequest, []byte("GET / HTTP/1.1\r\nHost: a\r\n\r\n")},
		"HTTP with bare LF":    {HTTPRequest, []byte("GET / HTTP/1.0\n\n")},
		"not HTTP":             {HTTPRequest, []byte("HELO there\r\n")},
		"TLS to HTTP":          {HTTPRequest, hello[:1]},
		"HTTP to TLS":          {tlsHello, []byte("G")},
	} {
		for n := 1; n <= len(c.message); n++ {
			wants := c.first(c.message[:n])
			if complete := n == len(c.message); (wants <= n) != complete || wants > len(c.message) {
				t.Fatalf("%s: after %d of %d bytes it wants %d", name, n, len(c.message), wants)
			}
		}
	}
}

func TestIncompleteFirstMessagesTakeNoPlace(t *testing.T) {
	const request = "GET / HTTP/1.1\r\nHost: a\r\n\r\n"
	for name, proxy := range map[string]*Proxy{"direct": nil, "optional PROXY header": {Trusted: loopback}} {
		l := listenWithRoom(t, 1, Options{FirstMessage: HTTPRequest, Proxy: proxy, HandshakeTimeout: time.Hour})
		var stalled []net.Conn
		for n := 1; n < len(request); n++ {
			c := dial(t, l.Listener)
			_, _ = io.WriteString(c, request[:n]) // a failure shows below
			stalled = append(stalled, c)
		}

		expect := func(c net.Conn, rest string) {
			t.Helper()
			_, _ = io.WriteString(c, rest+"a")
			nc := l.next()
			got := make([]byte, len(request)+1)
			if _, err := io.ReadFull(nc, got); err != nil || string(got) != request+"a" {
				t.Fatalf("%s: got %q and error %v, want the whole request", name, got, err)
			}

			go func() { _, _ = io.WriteString(c, "b") }()
			if _, err := nc.Read(got[:1]); err != nil {
				t.Fatalf("%s: a single further byte: got %v, want it read", name, err)
			}
			Authenticated(nc)
		}

		expect(dial(t, l.Listener), request)
		for i, c := range stalled {
			expect(c, request[i+1:])
		}
	}
}

func TestIncompleteFirstMessageEndsWithItsInputOrItsTimeout(t *testing.T) {
	l := listenWithRoom(t, 1, Options{FirstMessage: func([]byte) int { return 8 }, HandshakeTimeout: time.Hour})
	c := dial(t, l.Listener)
	_, _ = io.WriteString(c, "AMQ")
	_ = c.Close()
	if got, err := io.ReadAll(l.next()); err != nil || string(got) != "AMQ" {
		t.Errorf("after the client has closed: got %q and error %v, want what it sent", got, err)
	}

	failed := make(chan error, 1)
	l = listenWithRoom(t, 1, Options{
		FirstMessage:     HTTPRequest,
		HandshakeTimeout: 50 * time.Millisecond,
		OnError:          func(err error) { failed <- err },
	})

	_, _ = io.WriteString(dial(t, l.Listener), "GET")
	if err := <-failed; !errors.Is(err, ErrNoHandshake) {
		t.Errorf("after the timeout: got %v, want ErrNoHandshake", err)
	}
}
