package admin

import (
	"bufio"
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rs/zerolog"

	"github.com/trivium-mq/trivium/protocols/listener"
)

// startGateway runs a gateway on a free port until the test ends.
func startGateway(t *testing.T, cfg GatewayConfig) (g *Gateway, url string) {
	t.Helper()
	cfg.Log = zerolog.Nop()
	g = NewGateway(cfg)
	l, err := listener.Listen("127.0.0.1:0", listener.Options{})
	if err != nil {
		t.Fatal(err)
	}
	served := make(chan error, 1)
	go func() { served <- g.Serve(l) }()
	t.Cleanup(func() {
		if err := g.Shutdown(context.Background()); err != nil {
			t.Error(err)
		}
		if err := <-served; err != nil {
			t.Error(err)
		}
	})
	return g, "http://" + l.Addr().String()
}

// read sends a GET request as guest on a new connection.
func read(t *testing.T, url string) (status int, body string) {
	t.Helper()
	req, err := http.NewRequest(http.MethodGet, url, nil)
	if err != nil {
		t.Fatal(err)
	}
	req.SetBasicAuth("guest", "guest")
	client := http.Client{Transport: &http.Transport{DisableKeepAlives: true}}
	resp, err := client.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	b, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	return resp.StatusCode, string(b)
}

// A follower forwards requests to the leader but handles its own health checks. Without a
// leader it returns 503.
func TestGatewayForwardsToLeader(t *testing.T) {
	away := errors.New("no node leads")
	leader, there := startGateway(t, GatewayConfig{Ready: func() error { return nil }})
	leader.SetServer(NewServer(&fakeNode{}, Config{Log: zerolog.Nop()}))
	host := strings.TrimPrefix(there, "http://")
	var none bool
	_, here := startGateway(t, GatewayConfig{
		Ready: func() error { return away },
		Forward: func(ctx context.Context, client net.Conn) (net.Conn, error) {
			if none {
				return nil, away
			}
			if client == nil || client.RemoteAddr() == nil {
				t.Error("Forward was called without the client connection")
			}
			var d net.Dialer
			return d.DialContext(ctx, "tcp", host)
		},
	})
	for _, path := range []string{"/api/overview", "/api/whoami"} {
		want, text := read(t, there+path)
		if status, body := read(t, here+path); status != want || want != http.StatusOK || len(body) == 0 || len(body)/8 != len(text)/8 {
			t.Errorf("%s: got %d %q from the follower, want %d %q as from the leader", path, status, body, want, text)
		}
	}
	if status, body := read(t, here+"/health/ready"); status != http.StatusServiceUnavailable || !strings.Contains(body, away.Error()) {
		t.Errorf("readiness: got %d %s, want 503 with the reason", status, body)
	}
	if status, _ := read(t, here+"/health/live"); status != http.StatusOK {
		t.Errorf("liveness: got %d, want 200", status)
	}
	none = true
	if status, body := read(t, here+"/api/overview"); status != http.StatusServiceUnavailable || !strings.Contains(body, "no leader is available") {
		t.Errorf("without a leader: got %d %s, want 503", status, body)
	}
}

// A forwarded request authenticates its connection only if the leader checked the
// credentials.
func TestForwardedRequestAuthenticatesConnection(t *testing.T) {
	for _, one := range []struct {
		method, authorization string
		status                int
		known                 bool
	}{
		{http.MethodGet, "Basic x", http.StatusOK, true},
		{http.MethodPut, "Basic x", http.StatusCreated, true},
		{http.MethodGet, "", http.StatusOK, false},
		{http.MethodGet, "Basic x", http.StatusUnauthorized, false},
		{http.MethodGet, "Basic x", http.StatusTemporaryRedirect, false},
		{http.MethodOptions, "Basic x", http.StatusOK, false},
	} {
		here, there := net.Pipe()
		c := &clientConn{Conn: here}
		r, err := http.NewRequestWithContext(withClientConn(t.Context(), c), one.method, "/api/overview", nil)
		if err != nil {
			t.Fatal(err)
		}
		if one.authorization != "" {
			r.Header.Set("Authorization", one.authorization)
		}
		if err := noteForwardedLogin(&http.Response{StatusCode: one.status, Request: r}); err != nil || c.authenticated.Load() != one.known {
			t.Errorf("%+v: got authenticated=%v, error %v", one, c.authenticated.Load(), err)
		}
		_ = errors.Join(here.Close(), there.Close())
	}
}

// A malformed body gets 400 from the leader and from a follower. An unreachable leader
// gets 503.
func TestForwardedMalformedBody(t *testing.T) {
	leader, there := startGateway(t, GatewayConfig{Ready: func() error { return nil }})
	leader.SetServer(NewServer(&fakeNode{}, Config{Log: zerolog.Nop()}))
	forward := func(to string) func(context.Context, net.Conn) (net.Conn, error) {
		return func(ctx context.Context, _ net.Conn) (net.Conn, error) {
			var d net.Dialer
			return d.DialContext(ctx, "tcp", to)
		}
	}
	_, here := startGateway(t, GatewayConfig{Ready: func() error { return nil }, Forward: forward(strings.TrimPrefix(there, "http://"))})
	_, lost := startGateway(t, GatewayConfig{Ready: func() error { return nil }, Forward: forward("127.0.0.1:1")})
	const head = "PUT /api/queues/%2F/q HTTP/1.1\r\nHost: localhost\r\nAuthorization: Basic Z3Vlc3Q6Z3Vlc3Q=\r\nTransfer-Encoding: chunked\r\n\r\n"
	for _, tc := range []struct {
		at, body string
		want     int
	}{
		{there, "ZZZ\r\n{}\r\n", http.StatusBadRequest},
		{here, "ZZZ\r\n{}\r\n", http.StatusBadRequest},
		{here, "2\r\n{}XX0\r\n\r\n", http.StatusBadRequest},
		{lost, "2\r\n{}\r\n0\r\n\r\n", http.StatusServiceUnavailable},
	} {
		conn, err := net.Dial("tcp", strings.TrimPrefix(tc.at, "http://"))
		if err != nil {
			t.Fatal(err)
		}
		if _, err := io.WriteString(conn, head+tc.body); err != nil {
			t.Error(err)
		}
		resp, err := http.ReadResponse(bufio.NewReader(conn), nil)
		if err != nil {
			t.Fatal(err)
		}
		if resp.StatusCode != tc.want {
			t.Errorf("%q: %s, want %d", tc.body, resp.Status, tc.want)
		}
		_ = errors.Join(resp.Body.Close(), conn.Close())
	}
}

// TestSlowForwardedRequest checks that a follower waits for a slow leader, although the
// client counts as unauthenticated until the leader responds.
func TestSlowForwardedRequest(t *testing.T) {
	for path, delay := range map[string]time.Duration{"/api/users/bulk-delete": 2 * preAuthTimeout, "/api/definitions": 2 * writeTimeout} {
		synctest.Test(t, func(t *testing.T) {
			g := NewGateway(GatewayConfig{Forward: func(context.Context, net.Conn) (net.Conn, error) {
				follower, leader := net.Pipe()
				go func() {
					defer leader.Close()
					if r, err := http.ReadRequest(bufio.NewReader(leader)); err == nil {
						_, _ = io.Copy(io.Discard, r.Body)
						time.Sleep(delay)
						_, _ = io.WriteString(leader, "HTTP/1.1 204 No Content\r\n\r\n")
					}
				}()
				return follower, nil
			}})
			client, server := net.Pipe()
			l := &singleConnListener{conn: make(chan net.Conn, 1), closed: make(chan struct{})}
			l.conn <- server
			go func() { _ = g.Serve(l) }()
			_, _ = io.WriteString(client, "POST "+path+" HTTP/1.1\r\nHost: localhost\r\nContent-Length: 2\r\n\r\n{}")
			resp, err := http.ReadResponse(bufio.NewReader(client), nil)
			if err != nil || resp.StatusCode != http.StatusNoContent {
				t.Errorf("%s with a leader that takes %v: got %v, error %v; want 204", path, delay, resp, err)
			}
			_ = client.Close()
			_ = g.Shutdown(t.Context())
			time.Sleep(delay) // lets the leader finish after a failure
		})
	}
}
