package kafka

import (
	"bytes"
	"context"
	"errors"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rs/zerolog"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/kernel"
)

// loginTimeout is a total: sending bytes slowly does not extend it. A silent client that needs no SASL may idle.
func TestLoginTimeLimit(t *testing.T) {
	for name, drip := range map[string][]byte{
		"silent":              {},
		"silent without SASL": {},
		"half a size field":   {0, 0},
		"half a frame":        {0, 0, 0, 20, 0, 18},
		"a slow frame":        append([]byte{0, 0, 1, 0, 0, 18, 0, 0}, make([]byte, 200)...),
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				fake, want := newFake(), loginTimeout
				fake.closed = name == "silent"
				if name == "silent without SASL" {
					want += idleTimeout
				}

				s, err := newServer(fake.node(), Config{Log: zerolog.Nop()})
				if err != nil {
					t.Fatal(err)
				}
				near, far := net.Pipe()
				begun, ended := time.Now(), make(chan time.Duration, 1)
				go func() {
					s.serve(far)
					ended <- time.Since(begun)
				}()

				for _, b := range drip {
					if _, err := near.Write([]byte{b}); err != nil {
						break
					}
					<-time.After(4 * time.Second)
				}

				if took := <-ended; took != want {
					t.Errorf("closed after %v, want %v", took, want)
				}

				_ = near.Close()
				if err := s.Shutdown(t.Context()); err != nil {
					t.Error(err)
				}
			})
		})
	}
}

// Scanner traffic is not logged at info level, and protocol violations are logged at a
// limited rate.
func TestClientErrorLogsAreLimited(t *testing.T) {
	var log lines
	addr, s := start(t, newFake(), func(cfg *Config) { cfg.Log = zerolog.New(&log).Level(zerolog.InfoLevel) })

	for _, garbage := range []string{
		"GET / HTTP/1.1\r\nHost: a\r\n\r\n",
		"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03",
		"\xff\xff\xff\xff",
	} {
		p := dial(t, addr)
		p.write([]byte(garbage))
		p.wantClosed()
	}

	for range 2 * maxClientLogsPerMinute {
		p := dial(t, addr)
		ask[*kmsg.MetadataResponse](p, kmsg.NewPtrMetadataRequest())
		p.write([]byte{0xff, 0xff, 0xff, 0xff})
		p.wantClosed()

		// The broker logs after it has closed the socket. If several lines start a period at once, zerolog's sampler may
		// reset its count twice and pass a few more, so the first line must be written before the next client fails.
		wait.For(t, "the first log line", func() bool { return log.n.Load() > 0 })
	}

	if err := s.Shutdown(t.Context()); err != nil { // everything that would be logged has been
		t.Error(err)
	}
	if n := log.n.Load(); n != maxClientLogsPerMinute {
		t.Errorf("%d lines, want %d", n, maxClientLogsPerMinute)
	}
}

// lines counts log lines.
type lines struct{ n atomic.Int64 }

func (l *lines) Write(b []byte) (int, error) {
	l.n.Add(1)
	return len(b), nil
}

// failingAuth fails every login with err.
type failingAuth struct {
	*fakeNode
	err error
}

func (n failingAuth) node() node {
	parts := n.fakeNode.node()
	parts.logins = n
	return parts
}

func (n failingAuth) Authenticate(context.Context, string, string, string, net.Addr) (kernel.Identity, error) {
	return kernel.Identity{}, n.err
}

// A transient login failure closes the connection, because clients treat an error code
// as fatal.
func TestTransientLoginFailureClosesConnection(t *testing.T) {
	for _, test := range []struct {
		err   error
		final bool
	}{
		{kernel.NewError(kernel.CodeUnavailable, "no leader is available"), false},
		{kernel.NewError(kernel.CodeUnknown, "leader was lost"), false},
		{kernel.NewError(kernel.CodePressure, "too many requests in flight"), false},
		{errors.New("the stream has ended"), false},
		{kernel.Errorf(kernel.CodeAccessRefused, "user", "guest", "wrong password"), true},
		{kernel.NewError(kernel.CodeLimit, "too many logins"), false},
		{kernel.Errorf(kernel.CodeNotFound, "tenant", "t", "it does not exist"), true},
	} {
		t.Run(test.err.Error(), func(t *testing.T) {
			addr, _ := start(t, failingAuth{newFake(), test.err}, nil)
			p := dial(t, addr)
			handshake := kmsg.NewPtrSASLHandshakeRequest()

			handshake.Version, handshake.Mechanism = 1, mechanismPlain
			ask[*kmsg.SASLHandshakeResponse](p, handshake)
			login := kmsg.NewPtrSASLAuthenticateRequest()
			login.Version, login.SASLAuthBytes = 2, []byte("\x00guest\x00guest")
			if test.final {
				if code := ask[*kmsg.SASLAuthenticateResponse](p, login).ErrorCode; code != kerr.SaslAuthenticationFailed.Code {
					t.Errorf("code %d", code)
				}
			} else {
				p.send(login)
			}
			p.wantClosed()
		})
	}
}

// leaderless is a node in a cluster without a leader.
type leaderless struct{ *fakeNode }

func (leaderless) WaitReady(ctx context.Context) error {
	<-ctx.Done()
	return kernel.NewError(kernel.CodeUnavailable, "no leader is available")
}

// Anonymous waits for a leader, as the broker does.
func (h leaderless) Anonymous(ctx context.Context, _ string, _ net.Addr) (kernel.Identity, error) {
	return kernel.Identity{}, h.WaitReady(ctx)
}

// Without a leader a login waits, and the connection is then closed without a response. With SASL that happens at the
// handshake, because kafkajs does not retry a later failure.
func TestLoginWaitsForLeader(t *testing.T) {
	handshake := &kmsg.SASLHandshakeRequest{Version: 1, Mechanism: "SCRAM-SHA-256"}
	for name, last := range map[string]kmsg.Request{"SASL": handshake, "no SASL": kmsg.NewPtrMetadataRequest()} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				fake := newFake()
				n := fake.node()
				n.logins = leaderless{fake}
				s, err := newServer(n, Config{Log: zerolog.Nop()})
				if err != nil {
					t.Fatal(err)
				}
				near, far := net.Pipe()
				go s.serve(far)
				p := &peer{t: t, nc: near}
				want := readyWaitTimeout
				if last == handshake {
					want = leaderWaitTimeout
				}

				begun := time.Now()
				p.send(last)
				if n, err := near.Read(make([]byte, 1)); n > 0 || err == nil {
					t.Error("got a response, want a closed connection")
				}
				if took := time.Since(begun); took != want {
					t.Errorf("closed after %v, want %v", took, want)
				}

				_ = near.Close()
				if err := s.Shutdown(t.Context()); err != nil {
					t.Error(err)
				}
			})
		})
	}
}

// A refused login is logged with its reason at the default level.
func TestRefusedLoginIsLogged(t *testing.T) {
	var log bytes.Buffer
	n := newFake()

	n.closed = true
	addr, s := start(t, n, func(cfg *Config) { cfg.Log = zerolog.New(zerolog.SyncWriter(&log)).Level(zerolog.InfoLevel) })
	p := dial(t, addr)
	p.send(kmsg.NewPtrMetadataRequest())
	p.wantClosed()

	p = dial(t, addr)
	ask[*kmsg.SASLHandshakeResponse](p, &kmsg.SASLHandshakeRequest{Version: 1, Mechanism: "GSSAPI"})
	ask[*kmsg.SASLHandshakeResponse](p, &kmsg.SASLHandshakeRequest{Version: 1, Mechanism: mechanismPlain})
	ask[*kmsg.SASLAuthenticateResponse](p, &kmsg.SASLAuthenticateRequest{SASLAuthBytes: []byte("\x00guest\x00bad")})
	if err := s.Shutdown(t.Context()); err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{"anonymous access is off", "GSSAPI", "wrong password"} {
		if !bytes.Contains(log.Bytes(), []byte(want)) {
			t.Errorf("log = %s, want it to contain %q", &log, want)
		}
	}
}
